//! The behaviors of a client's tasks: which locks they request, in which mode, and for how long.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{ClientArgs, Role, Worker};
use crate::locks::{ARCHIVES, VOLUMES};
use crate::record::{Interface, Mode};

/// The tasks that every worker process runs, in addition to its `Visitor` tasks.
const TASKS: [Behavior; 5] = [
    Behavior::Busy,
    Behavior::Busy,
    Behavior::Keeper,
    Behavior::Keeper,
    Behavior::Keeper,
];
// The following constants are percentages of a task's lock requests.
const BUSY_WRITES: u32 = 35;
const KEEPER_WRITES: u32 = 60;
pub(super) const CARELESS_HOLDERS: u32 = 50;
const IMPATIENT_REQUESTS: u32 = 10;
/// How long a `Busy` task holds a lock, in milliseconds.
const BUSY_HOLD_MS: std::ops::Range<u64> = 0..30;
/// How long a `Keeper` task holds a lock, as a percentage of the lease duration.
const KEEPER_HOLD_PERCENT: std::ops::Range<u32> = 40..120;
/// How long a task pauses before its next request, in milliseconds.
const REST_MS: std::ops::Range<u64> = 10..80;
/// How long a `Watcher` task holds a lock, as a percentage of the lease duration. This is long
/// enough to span a failover, and shorter than the longest wait that the checker accepts.
const WATCHED_HOLD_PERCENT: std::ops::Range<u32> = 250..450;
/// The longer pause, in milliseconds, for `Visitor` tasks and for tasks that run `rmctl`. These
/// tasks would otherwise saturate the CPU.
const LONG_REST_MS: std::ops::Range<u64> = 300..900;
/// The normal request timeout, in lease periods. It exceeds the longest wait that is allowed after
/// all faults have ended.
const TIMEOUT_LEASES: u32 = 7;

/// The behavior of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Behavior {
    Busy,
    Keeper,
    /// Briefly takes a lock that a `Watcher` task usually holds.
    Visitor(usize),
    /// Holds the given lock for several lease periods and waits for notifications about it.
    Watcher(usize, Interface),
    /// Runs short commands under `rmctl lock`, using the heavily contended volume locks.
    Script,
}

/// The plan of a turn, which is one acquire, hold and release.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    pub(super) op: u64,
    pub(super) lock: usize,
    pub(super) mode: Mode,
    pub(super) timeout: Duration,
    pub(super) hold: Duration,
    pub(super) care: Care,
    pub(super) interface: Interface,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Care {
    Careful,
    Careless,
}

/// Returns the behavior of each task of a process.
pub(super) fn behaviors(args: &ClientArgs) -> Vec<Behavior> {
    use Interface::{Lost, RmctlHold, RmctlLock, Wanted};
    let locks = args.watched.iter().copied();
    let watchers = |interfaces: &'static [Interface]| {
        let pairs = locks.clone().zip(interfaces.iter().cycle());
        pairs.map(|(lock, &interface)| Behavior::Watcher(lock, interface))
    };
    match args.role {
        Role::Worker => TASKS
            .into_iter()
            .chain(locks.map(Behavior::Visitor))
            .collect(),
        Role::Listener => watchers(&[Lost, Wanted]).collect(),
        Role::Shell => {
            let watchers = watchers(&[RmctlHold, RmctlHold, RmctlLock, RmctlHold]);
            watchers.chain([Behavior::Script]).collect()
        }
    }
}

impl Worker {
    /// Returns the length of the pause before the task's next request.
    pub(super) fn draw_rest(&mut self) -> Duration {
        let rest = match self.behavior {
            Behavior::Busy | Behavior::Keeper => REST_MS,
            Behavior::Watcher(_, Interface::Lost | Interface::Wanted) => REST_MS,
            Behavior::Watcher(..) | Behavior::Visitor(_) | Behavior::Script => LONG_REST_MS,
        };
        Duration::from_millis(self.random.u64(rest))
    }

    /// Randomly plans the next turn (one acquire, hold and release).
    pub(super) fn draw(&mut self) -> Turn {
        let lease = Duration::from_millis(self.shared.args.lease_ms);
        let writes = match self.behavior {
            Behavior::Busy | Behavior::Script => BUSY_WRITES,
            Behavior::Keeper | Behavior::Watcher(..) => KEEPER_WRITES,
            // A visitor always writes, so that its request conflicts with the current holder.
            Behavior::Visitor(_) => 100,
        };
        let mode = if self.with_probability(writes) {
            Mode::Write
        } else {
            Mode::Read
        };
        let timeout = if self.with_probability(IMPATIENT_REQUESTS) {
            lease / 4
        } else {
            lease * TIMEOUT_LEASES
        };
        let care = if self.with_probability(self.shared.args.careless) {
            Care::Careless
        } else {
            Care::Careful
        };
        let hold = match self.behavior {
            Behavior::Busy | Behavior::Visitor(_) | Behavior::Script => {
                Duration::from_millis(self.random.u64(BUSY_HOLD_MS))
            }
            Behavior::Keeper => lease * self.random.u32(KEEPER_HOLD_PERCENT) / 100,
            Behavior::Watcher(..) => lease * self.random.u32(WATCHED_HOLD_PERCENT) / 100,
        };
        let interface = match self.behavior {
            Behavior::Busy | Behavior::Keeper | Behavior::Visitor(_) => Interface::Polling,
            Behavior::Watcher(_, interface) => interface,
            Behavior::Script => Interface::RmctlLock,
        };
        Turn {
            // Relaxed is enough, because the numbers only have to be unique.
            op: self.shared.turns.fetch_add(1, Ordering::Relaxed),
            lock: self.draw_lock(),
            mode,
            timeout,
            hold,
            care,
            interface,
        }
    }

    /// Returns `true` with a probability of `parts` percent.
    fn with_probability(&mut self, parts: u32) -> bool {
        self.random.u32(0..100) < parts
    }

    fn draw_lock(&mut self) -> usize {
        match self.behavior {
            Behavior::Keeper => VOLUMES + self.random.usize(0..ARCHIVES),
            Behavior::Visitor(lock) | Behavior::Watcher(lock, _) => lock,
            Behavior::Busy | Behavior::Script => self.draw_volume(),
        }
    }

    /// Picks a volume lock at random. The n-th volume is picked 1/n times as often as the first.
    fn draw_volume(&mut self) -> usize {
        let weight = |index: usize| 60 / (index + 1);
        let mut point = self.random.usize(0..(0..VOLUMES).map(weight).sum());
        let mut index = 0;
        while point >= weight(index) {
            point -= weight(index);
            index += 1;
        }
        index
    }
}
