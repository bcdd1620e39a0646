//! An in-memory stand-in for a shared disk that checks fencing tokens.

use std::ops::Range;

use rm_net::rwlock::fencing::{HighWaterMark, Refused};
use tokio::sync::Mutex;

pub(crate) struct Disk(Mutex<Vec<Block>>);

/// A block of one byte. The tokens of different ranges are unrelated, so each block has a mark.
struct Block {
    byte: u8,
    mark: HighWaterMark,
}

impl Disk {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        let mark = HighWaterMark::NONE;
        Self(Mutex::new(
            bytes.iter().map(|&byte| Block { byte, mark }).collect(),
        ))
    }

    pub(crate) async fn read(&self, range: Range<u64>) -> Vec<u8> {
        let blocks = &self.0.lock().await[range.start as usize..range.end as usize];
        blocks.iter().map(|block| block.byte).collect()
    }

    /// Writes `bytes`, and stops at the first block that a later holder has written.
    pub(crate) async fn write(&self, start: u64, bytes: &[u8], token: u64) -> Result<(), Refused> {
        let blocks = &mut self.0.lock().await[start as usize..][..bytes.len()];
        for (block, &byte) in blocks.iter_mut().zip(bytes) {
            block.mark = block.mark.admit_write(token)?;
            block.byte = byte;
        }
        Ok(())
    }
}
