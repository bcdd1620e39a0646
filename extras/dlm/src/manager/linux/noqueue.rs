//! The time limit of `NOQUEUE` calls.
//!
//! A node that does not answer a recall may only be caching the lock, so a call waits for it.
//! Programs such as LVM retry many times, and would repeat that wait for a node that has failed.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Mutex;

use rm_core::id::Stamp;
use rm_process::Unpoisoned as _;

use crate::mode::Mode;

/// How long a call waits for a node that has the credit and does not answer.
const FIRST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a call waits if the previous call on its name got no answer.
const RETRY_TIMEOUT: Duration = Duration::from_millis(100);
/// How long after an unanswered call the next call counts as a retry.
const RETRY_WINDOW: Duration = Duration::from_secs(10);
/// Maximum number of recorded names. A call on a dropped name uses [`FIRST_TIMEOUT`] again.
const NAMES_MAX: usize = 1_024;

/// The names whose last `NOQUEUE` call reached its time limit, and when it did.
#[derive(Debug, Default)]
pub(in crate::manager) struct UnansweredNames(Mutex<BTreeMap<Box<[u8]>, Stamp>>);

impl UnansweredNames {
    /// Returns the time limit for the next call on `name`. NL can be granted without an answer, so it
    /// always gets the full time.
    pub(super) fn timeout(&self, name: &[u8], mode: Mode, now: Stamp) -> Duration {
        let is_recent = |at: &Stamp| Duration::from_nanos(now.0.abs_diff(at.0)) <= RETRY_WINDOW;
        if mode != Mode::Nl && self.0.lock().unpoisoned().get(name).is_some_and(is_recent) {
            RETRY_TIMEOUT
        } else {
            FIRST_TIMEOUT
        }
    }

    pub(super) fn insert(&self, name: &[u8], now: Stamp) {
        let mut names = self.0.lock().unpoisoned();
        if names.len() == NAMES_MAX {
            names.pop_first();
        }
        names.insert(name.into(), now);
    }

    pub(super) fn remove(&self, name: &[u8]) {
        self.0.lock().unpoisoned().remove(name);
    }
}
