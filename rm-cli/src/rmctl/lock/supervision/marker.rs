//! A descriptor that the command inherits, and that distinguishes a background job from a daemon.
//!
//! After `su -c 'JOB &'`, the job is an orphan in a session without a leader. So is a daemon that
//! has forked twice. Only the daemon closes its descriptors, which also releases a lock of `flock`.

use std::io::{self, PipeReader};
use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};
use std::path::PathBuf;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::fstat;
use rustix::io::{FdFlags, fcntl_dupfd_cloexec, fcntl_setfd};

use super::process_table::lacks_descriptor;

/// The lowest number of the descriptor. Scripts use the numbers below it for their own files.
const NUMBER_MIN: RawFd = 10;

/// The keeper's end of a pipe that carries no data.
#[derive(Debug)]
pub(super) struct Marker {
    reader: PipeReader,
    /// The number of the other end in the command.
    number: RawFd,
    /// The name of the pipe in `/proc`.
    name: PathBuf,
}

impl Marker {
    /// Also returns the end that the command inherits. Drop that end once the command has started.
    pub(super) fn new() -> io::Result<(Self, OwnedFd)> {
        let (reader, writer) = io::pipe()?;
        let inherited = fcntl_dupfd_cloexec(writer, NUMBER_MIN)?;
        fcntl_setfd(&inherited, FdFlags::empty())?;

        let marker = Self {
            number: inherited.as_raw_fd(),
            name: format!("pipe:[{}]", fstat(&reader)?.st_ino).into(),
            reader,
        };
        Ok((marker, inherited))
    }

    /// Returns `false` if it is certain that the process `id` has closed the descriptor.
    pub(super) fn may_be_open_in(&self, id: i32) -> bool {
        // The descriptors of another user's process may be hidden, so ask the pipe too.
        !self.is_closed_everywhere() && !lacks_descriptor(id, self.number, &self.name)
    }

    fn is_closed_everywhere(&self) -> bool {
        let mut events = [PollFd::new(&self.reader, PollFlags::IN)];
        let polled = poll(&mut events, Some(&Timespec::default()));
        polled.is_ok() && events[0].revents().contains(PollFlags::HUP)
    }
}
