//! Tickets, which record the order of arrival in a [wait queue](crate::queue).
//!
//! The kernel reorders the waiters of a `flock` when a signal interrupts one of them. Each waiter
//! therefore locks one byte of the queue file, beyond the bytes of all earlier waiters. The high
//! bits of the offset are a sequence number, and the low bits are the waiter's process ID.

use std::fs::File;
use std::iter::successors;
use std::time::Duration;

use crate::kind::Mode;
use crate::ofd::{self, FileRegion};
use crate::processes;

/// An upper bound on Linux's process IDs, and the lowest offset of a ticket.
pub(crate) const PID_LIMIT: u64 = 1 << 22;
/// Maximum number of times that a waiter yields to one older waiter, which may be frozen.
const YIELDS_MAX: u32 = 20;
/// The first pause after yielding. The pause doubles while the older waiter does not take its turn.
const PAUSE_MIN: Duration = Duration::from_micros(125);
const PAUSE_MAX: Duration = Duration::from_millis(32);

/// A waiter's position in the order of arrival. Dropping the ticket gives up the position.
pub(crate) struct ArrivalTicket<'a> {
    file: &'a File,
    offset: u64,
    /// The offset below which tickets belong to unresponsive waiters.
    ignored_below: u64,
    /// The ticket that this waiter last yielded to, and how often it did.
    yields: (u64, u32),
}

impl<'a> ArrivalTicket<'a> {
    /// Takes the next ticket of the queue file. Returns `None` if its byte cannot be locked.
    pub(crate) fn take(file: &'a File) -> Option<Self> {
        // Search with a growing stride, because each query returns only one lock.
        let (mut next, mut stride) = (PID_LIMIT, 0_u64);
        loop {
            match find(file, FileRegion::starting_at(next.saturating_add(stride))) {
                Some(found) => {
                    next = (found + 1).next_multiple_of(PID_LIMIT);
                    stride = stride.saturating_mul(2).max(PID_LIMIT);
                }
                None if stride == 0 => break,
                None => stride = 0,
            }
        }
        let offset = next + u64::from(std::process::id());
        ofd::set_byte(file, Some(Mode::Read), offset).ok()?;
        Some(Self {
            file,
            offset,
            ignored_below: PID_LIMIT,
            yields: (0, 0),
        })
    }

    /// Returns how long to yield to an older waiter, or `None` if it is this waiter's turn.
    pub(crate) fn next_pause(&mut self) -> Option<Duration> {
        let mut start = self.ignored_below;
        loop {
            let before = |end: &u64| {
                let length = end.checked_sub(start).filter(|length| *length > 0)?;
                find(self.file, FileRegion { start, length })
            };
            let oldest = successors(before(&self.offset), before).last()?;
            start = oldest + 1;
            let count = if self.yields.0 == oldest {
                self.yields.1
            } else {
                0
            };
            if count == YIELDS_MAX {
                self.ignored_below = start;
            } else if !processes::is_stopped((oldest % PID_LIMIT) as u32) {
                self.yields = (oldest, count + 1);
                return Some(PAUSE_MAX.min(PAUSE_MIN * (1 << count)));
            }
        }
    }
}

impl Drop for ArrivalTicket<'_> {
    fn drop(&mut self) {
        // If this call fails, the byte is unlocked when the waiter leaves the queue.
        let _ = ofd::set_byte(self.file, None, self.offset);
    }
}

/// Returns the offset of any other waiter's ticket in `region`.
fn find(file: &File, region: FileRegion) -> Option<u64> {
    let found = ofd::find_conflict(file, Mode::Write, region).ok()?;
    found.filter(|offset| *offset >= region.start)
}
