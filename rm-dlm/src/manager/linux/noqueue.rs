//! The time limit of `NOQUEUE` calls.
//!
//! A node that does not answer a recall may only be caching the lock, so a call waits for it.
//! Programs such as LVM retry many times, and would repeat that wait for a node that has failed.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Mutex;

use rm_process::Unpoisoned as _;

use crate::mode::Mode;

/// How long a call waits for a node that has the credit and does not answer.
const FIRST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a call waits if the previous call on its name got no answer.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of recorded names. A call on a dropped name uses [`FIRST_TIMEOUT`] again.
const NAMES_MAX: usize = 1_024;

/// The names whose last `NOQUEUE` call reached its time limit.
#[derive(Debug, Default)]
pub(in crate::manager) struct UnansweredNames(Mutex<BTreeSet<Box<[u8]>>>);

impl UnansweredNames {
    /// Returns the time limit for the next call on `name`. NL can be granted without an answer, so it
    /// always gets the full time.
    pub(super) fn timeout(&self, name: &[u8], mode: Mode) -> Duration {
        if mode != Mode::Nl && self.0.lock().unpoisoned().contains(name) {
            RETRY_TIMEOUT
        } else {
            FIRST_TIMEOUT
        }
    }

    pub(super) fn insert(&self, name: &[u8]) {
        let mut names = self.0.lock().unpoisoned();
        if names.len() == NAMES_MAX {
            names.pop_first();
        }
        names.insert(name.into());
    }

    pub(super) fn remove(&self, name: &[u8]) {
        self.0.lock().unpoisoned().remove(name);
    }
}
