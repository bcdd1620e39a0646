//! Scripts of lock calls on one name, and what a program observes when it runs them.

use core::fmt;

use rm_core::testing::random::Random;
use rm_dlm::Mode;
use rm_dlm::manager::{Flags, GrantFlags, Status};

/// The number of processes in a script. Each has one handle and at most one lock.
pub(super) const PROCESSES: usize = 6;
/// The content of a value buffer before a call that cannot write it.
pub(super) const UNREAD: u8 = 255;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Requests, converts or adopts a lock, depending on the flags.
    Lock,
    Unlock,
    EndDeadlock,
    /// Closes the handle and opens a new one.
    Exit,
    Purge,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) process: usize,
    pub(super) action: Action,
    pub(super) mode: Mode,
    pub(super) flags: Flags,
    /// The first byte of the value buffer.
    pub(super) value: u8,
}

/// The format that `kernel/replay.c` reads.
impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mode, flags) = (self.mode as u8, self.flags.bits());
        write!(
            f,
            "{} {:?} {mode} {flags:x} {}",
            self.process, self.action, self.value
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The call failed with this `errno`.
    Rejected(i32),
    /// A completion. A grant with `VALBLK` includes the first byte of the value buffer.
    Completed(Status, GrantFlags, Option<u8>),
    Blocking,
}

pub(super) const ENOENT: i32 = 2;
pub(super) const EAGAIN: i32 = 11;
pub(super) const EBUSY: i32 = 16;
pub(super) const EINVAL: i32 = 22;

/// The events of each process during one step.
pub(super) type Events = [Vec<Event>; PROCESSES];

/// Formats events as `kernel/replay.c` prints them.
pub(super) fn describe(events: &Events) -> String {
    let mut text = String::new();
    for (process, events) in events.iter().enumerate() {
        for event in events {
            text += &match event {
                Event::Rejected(errno) => format!(" {process}:errno{errno}"),
                Event::Blocking => format!(" {process}:Blocking"),
                Event::Completed(status, flags, value) => {
                    let value = value.map_or(-1, i32::from);
                    format!(" {process}:{status:?},{},{value}", flags.bits())
                }
            };
        }
    }
    text
}

/// Returns random flags for a lock call. A few combinations are invalid.
pub(super) fn lock_flags(random: &mut Random, mode: Mode, converts: bool) -> Flags {
    let percent_if = |is_valid, percent| if is_valid { percent } else { 1 };
    let chances = [
        (Flags::NOQUEUE, 20),
        (Flags::CANCEL, 1),
        (Flags::VALBLK, 60),
        (Flags::QUECVT, percent_if(converts, 10)),
        (Flags::IVVALBLK, 7),
        (Flags::CONVDEADLK, percent_if(converts, 25)),
        (Flags::PERSISTENT, 15),
        (Flags::NODLCKWT, 5),
        (Flags::NODLCKBLK, 5),
        (
            Flags::EXPEDITE,
            percent_if(!converts && mode == Mode::Nl, 70),
        ),
        (Flags::NOQUEUEBAST, 25),
        (Flags::HEADQUE, 10),
        (Flags::NOORDER, 7),
        (Flags::ALTPR, 5),
        (Flags::ALTCW, 5),
        (Flags::TIMEOUT, 2),
        (Flags::from_bits_retain(1 << 27), 2),
    ];
    let chosen = chances
        .into_iter()
        .filter(|(_, percent)| random.percent(*percent));
    let mut flags: Flags = chosen.map(|(flag, _)| flag).collect();
    flags.set(Flags::CONVERT, converts);
    flags
}
