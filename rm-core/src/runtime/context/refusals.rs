//! The warnings that name the limit which has refused a request.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Mutex;

use rm_process::Unpoisoned as _;

use super::DomainContext;
use crate::id::PeerId;
use crate::runtime::trace;
use crate::time::Time;

/// The minimum interval between two warnings about the same limit.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The earliest time for the next warning about each limit. Loom does not model the mutex, because
/// the times affect only the log.
#[derive(Debug, Default)]
pub(in crate::runtime) struct NextWarnings(Mutex<BTreeMap<&'static str, Time>>);

impl NextWarnings {
    /// Returns `true` if a warning about `limit` is due, and then postpones the next one.
    fn take(&self, now: Time, limit: &'static str) -> bool {
        let mut times = self.0.lock().unpoisoned();
        let next = times.entry(limit).or_default();

        let is_due = now >= *next;
        if is_due {
            *next = now.after(WARNING_INTERVAL);
        }
        is_due
    }
}

impl DomainContext {
    /// Logs that `limit`, which is `value`, has refused a request of `peer` or of this node. The
    /// caller must hold no lock.
    #[cold]
    pub(crate) fn warn_of_limit(&self, peer: Option<PeerId>, limit: &'static str, value: u64) {
        if self.next_warnings.take(self.host.now(), limit) {
            let peer = peer.map(|peer| self.host.peer_name(peer));
            trace::on_limit(peer.as_deref(), limit, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_has_its_own_interval() {
        let warnings = NextWarnings::default();
        let at = |seconds| Time::ZERO.after(Duration::from_secs(seconds));

        assert!(warnings.take(at(0), "first"));
        assert!(warnings.take(at(1), "second"));
        assert!(!warnings.take(at(9), "first"));
        assert!(warnings.take(at(10), "first"));
    }
}
