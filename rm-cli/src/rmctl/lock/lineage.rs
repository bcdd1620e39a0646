//! The evidence by which the descendants of a command are recognized after their parents have
//! exited.
//!
//! - **Adoption.** `rmctl` is a child subreaper, so the command's orphans become its children.
//! - **The marker.** Adoption ends when `rmctl` dies. The command therefore also inherits a random
//!   number as its soft `RLIMIT_LOCKS`, which Linux does not enforce. Unlike a variable or a
//!   descriptor, a limit survives `env -i` and the closing of all files, and every user can read
//!   it. A PAM session can reset the limit, so a missing marker proves nothing.
//!
//! The watchdog cannot adopt the orphans instead, because it would have to be the command's parent.
//! Scripts rely on `$PPID` being `rmctl`.

use rustix::io::Errno;
use rustix::process::{WaitId, WaitIdOptions, getpid, waitid};
use serde::{Deserialize, Serialize};

/// The bit that distinguishes a marker from a configured limit. Below it are the ID of the
/// outermost enclosing call and the ID of the innermost call.
const MARKER_FLAG: u64 = 1 << (2 * CALL_BITS);
const CALL_BITS: u32 = 31;
const CALL_MASK: u64 = (1 << CALL_BITS) - 1;

/// The evidence for the command of one `rmctl` call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CommandLineage {
    /// The process ID of `rmctl`.
    pub(super) rmctl: i32,
    pub(super) adoption: OrphanAdoption,
    /// The random ID of this call.
    call: u64,
}

/// The orphans that `rmctl` adopts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum OrphanAdoption {
    /// Only the descendants of the command.
    Exclusive,
    /// Other processes too, because `rmctl` is PID 1 or has inherited children through `exec`.
    Shared,
    /// None, because the system has no subreapers.
    Unsupported,
}

impl CommandLineage {
    /// Creates the evidence. Call this before the process starts any child.
    pub(super) fn new() -> Self {
        let any_child = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let is_childless = matches!(waitid(WaitId::All, any_child), Err(Errno::CHILD));
        Self {
            rmctl: getpid().as_raw_pid(),
            adoption: if is_childless && !getpid().is_init() {
                OrphanAdoption::Exclusive
            } else {
                OrphanAdoption::Shared
            },
            call: fastrand::u64(..=CALL_MASK),
        }
    }

    /// Makes this process adopt the orphans among its descendants.
    pub(super) fn adopt_orphans(&mut self) {
        #[cfg(target_os = "linux")]
        if rustix::process::set_child_subreaper(Some(getpid())).is_ok() {
            return;
        }
        self.adoption = OrphanAdoption::Unsupported;
    }

    /// Calls `spawn`, and makes the process that it starts inherit the marker.
    pub(super) fn with_marker<T>(self, spawn: impl FnOnce() -> T) -> T {
        #[cfg(target_os = "linux")]
        {
            use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

            let inherited = getrlimit(Resource::Locks);
            let enclosing = inherited.current.and_then(calls_in);
            let outermost = enclosing.map_or(self.call, |[outermost, _]| outermost);
            let current = Some(MARKER_FLAG | outermost << CALL_BITS | self.call);
            // A finite hard limit prevents the marker, which only leaves more processes uncertain.
            let _ = setrlimit(
                Resource::Locks,
                Rlimit {
                    current,
                    ..inherited
                },
            );
            let spawned = spawn();
            let _ = setrlimit(Resource::Locks, inherited);
            spawned
        }
        #[cfg(not(target_os = "linux"))]
        spawn()
    }

    /// Returns `true` if a process with this limit on file locks descends from the command.
    pub(super) fn is_marker(self, limit: u64) -> bool {
        calls_in(limit).is_some_and(|calls| calls.contains(&self.call))
    }
}

/// Returns the outermost and the innermost call in a marker.
fn calls_in(limit: u64) -> Option<[u64; 2]> {
    (MARKER_FLAG..2 * MARKER_FLAG)
        .contains(&limit)
        .then_some([limit >> CALL_BITS & CALL_MASK, limit & CALL_MASK])
}
