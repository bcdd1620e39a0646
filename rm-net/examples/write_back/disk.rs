//! An in-memory stand-in for a shared disk that checks fencing tokens.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use rm_net::rwlock::fencing::HighWaterMark;
use tokio::sync::Mutex;

pub(crate) struct Disk {
    blocks: Mutex<Vec<Block>>,
    // Relaxed ordering suffices because the flag guards no data.
    fails_next_write: AtomicBool,
}

pub(crate) enum DiskError {
    /// A later holder has written, so the write can never succeed.
    Fenced,
    /// The write can be repeated.
    Unavailable,
}

/// A block of one byte. The tokens of different ranges are unrelated, so each block has a mark.
struct Block {
    byte: u8,
    mark: HighWaterMark,
}

impl Disk {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        let mark = HighWaterMark::NONE;
        let blocks = bytes.iter().map(|&byte| Block { byte, mark }).collect();
        Self {
            blocks: Mutex::new(blocks),
            fails_next_write: AtomicBool::new(false),
        }
    }

    /// Simulates a brief outage.
    pub(crate) fn fail_next_write(&self) {
        self.fails_next_write.store(true, Ordering::Relaxed);
    }

    pub(crate) async fn read(&self, range: Range<u64>) -> Vec<u8> {
        let blocks = &self.blocks.lock().await[range.start as usize..range.end as usize];
        blocks.iter().map(|block| block.byte).collect()
    }

    /// Writes `bytes`, and stops at the first block that a later holder has written.
    pub(crate) async fn write(
        &self,
        start: u64,
        bytes: &[u8],
        token: u64,
    ) -> Result<(), DiskError> {
        if self.fails_next_write.swap(false, Ordering::Relaxed) {
            return Err(DiskError::Unavailable);
        }

        let blocks = &mut self.blocks.lock().await[start as usize..][..bytes.len()];
        for (block, &byte) in blocks.iter_mut().zip(bytes) {
            block.mark = block.mark.admit_write(token).or(Err(DiskError::Fenced))?;
            block.byte = byte;
        }
        Ok(())
    }
}
