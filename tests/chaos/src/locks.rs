//! The locks of a run, which are numbered from zero, and the clients that use them.
//!
//! Workers share the *volume* and *archive* locks. Each *watched* lock belongs to one listener or
//! shell, which holds it nearly all the time. One worker, the lock's *visitor*, is nearly always
//! waiting for it. If the holder loses the lock, a conflicting grant therefore follows.

use std::ops::Range;

use crate::participant::{Group, Layout, Participant};

/// The number of volume locks, which are always contended.
pub(crate) const VOLUMES: usize = 6;
/// The number of archive locks, which workers hold for about one lease period. They are rarely
/// contended.
pub(crate) const ARCHIVES: usize = 16;
/// The number of watched locks for each listener or shell that connects directly. It is large
/// enough that, with three servers, some of the locks move between any two of them.
const WATCHED_DIRECTLY: usize = 30;
/// The number of watched locks for each listener or shell that connects through the agent.
const WATCHED_THROUGH_AGENT: usize = 9;

/// Returns the name of a lock.
pub(crate) fn lock_name(index: usize) -> String {
    if index < VOLUMES {
        format!("volume-{}", index + 1)
    } else if index < VOLUMES + ARCHIVES {
        format!("archive-{}", index - VOLUMES + 1)
    } else {
        format!("watched-{}", index - VOLUMES - ARCHIVES + 1)
    }
}

/// Returns the watched locks of `client`. A listener or shell holds these locks, and a worker
/// contends for them.
pub(crate) fn watched_by(client: Participant, layout: &Layout) -> Vec<usize> {
    let first = VOLUMES + ARCHIVES;
    let mut owned: Range<usize> = first..first;
    for owner in layout.of(Group::Client) {
        let count = match owner {
            Participant::Listener(_) | Participant::Shell(_) if owner.uses_agent() => {
                WATCHED_THROUGH_AGENT
            }
            Participant::Listener(_) | Participant::Shell(_) => WATCHED_DIRECTLY,
            Participant::Client(_)
            | Participant::Server(_)
            | Participant::Agent
            | Participant::Etcd => continue,
        };
        owned = owned.end..owned.end + count;
        if owner == client {
            return owned.collect();
        }
    }
    let visitor = |lock: &usize| Participant::Client(lock % layout.clients + 1);
    let all = first..owned.end;
    all.filter(|lock| visitor(lock) == client).collect()
}
