//! The file metadata that the standard library provides only on Unix.

use std::fs::Metadata;
use std::time::{Duration, UNIX_EPOCH};

/// The identity and the status of a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Inode {
    pub(crate) device: u64,
    pub(crate) number: u64,
    pub(crate) links: u64,
    /// The time of the last change to the content or the status, since the Unix epoch.
    pub(crate) changed_nanos: i128,
    pub(crate) is_world_readable: bool,
}

impl Inode {
    /// Returns the device and the number, which together identify an existing file.
    pub(crate) const fn id(self) -> (u64, u64) {
        (self.device, self.number)
    }
}

/// Returns the creation time of `file` since the Unix epoch, if the file system records it.
pub(crate) fn created(file: &Metadata) -> Option<Duration> {
    file.created().ok()?.duration_since(UNIX_EPOCH).ok()
}
