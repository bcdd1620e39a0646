//! The limit of open files, which bounds the number of clients.
//!
//! Shells and container runtimes set a soft limit of 256 or 1,024, far below the hard limit.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// A soft limit that macOS accepts. It may refuse to make the soft limit unlimited.
const OPEN_MAX: u64 = 10_240;

/// Raises the limit as far as this process may.
pub(super) fn raise() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let set = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum });
    if set(maximum).is_err() && current() < OPEN_MAX {
        let _ = set(Some(OPEN_MAX));
    }
}

pub(super) fn current() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}
