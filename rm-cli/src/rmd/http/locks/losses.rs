//! The lost holds and refused requests that the lock API reports to operators.
//!
//! No report contains the ID of a hold, because the ID is a secret.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::StatusCode;
use metrics::counter;
use rm_core::time::Time;
use rm_process::Unpoisoned as _;
use serde::{Deserialize, Serialize};

use super::now;
use super::request::HoldRequest;
use crate::rmd::http::reply::HttpReply;

const LOG_TARGET: &str = "rm_net::http::locks";

/// Minimum time between two log lines about refusals with the same status.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The end of a hold that its caller has not released.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct HoldLoss {
    cause: LossCause,
    /// The explanation for the caller.
    pub(super) reason: Arc<str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum LossCause {
    /// The caller's process has exited, and had asked for `release_on_exit`.
    Exited,
    /// The caller did not renew the hold in time.
    Expired,
    /// The agent has lost the lock.
    Outage,
    /// An operator or an access rule has taken the lock.
    Revoked,
}

impl LossCause {
    const ALL: [Self; 4] = [Self::Exited, Self::Expired, Self::Outage, Self::Revoked];

    const fn name(self) -> &'static str {
        match self {
            Self::Exited => "exited",
            Self::Expired => "expired",
            Self::Outage => "outage",
            Self::Revoked => "revoked",
        }
    }

    fn count(self, holds: u64) {
        counter!("rmd_lock_api_lost_total", "cause" => self.name()).increment(holds);
    }

    /// Creates the counters, so that an alert sees the first loss as an increase.
    pub(super) fn register_counters() {
        Self::ALL.iter().for_each(|cause| cause.count(0));
    }
}

impl HoldLoss {
    pub(super) fn new(cause: LossCause, reason: impl Into<Arc<str>>) -> Self {
        let reason = reason.into();
        Self { cause, reason }
    }

    /// Counts and logs the loss of the lock that `request` has held. Several locks are logged with
    /// the first name and their number.
    pub(super) fn report(&self, request: &HoldRequest) {
        self.cause.count(1);
        tracing::warn!(
            target: LOG_TARGET,
            name = request.target.parts[0].describe(),
            names = request.body.locks.as_ref().map(Vec::len),
            label = request.body.label,
            cause = self.cause.name(),
            reason = &*self.reason,
            "an HTTP caller has lost its lock"
        );
    }
}

/// The times at which a refusal with each status was last logged.
#[derive(Default)]
pub(super) struct RefusalLog(Mutex<HashMap<StatusCode, Time>>);

impl RefusalLog {
    /// Counts and logs `reply` if it refuses a request.
    pub(super) fn report(&self, reply: &HttpReply) {
        let status = reply.status;
        if status.is_success() || status == StatusCode::GONE {
            return;
        }
        counter!("rmd_lock_api_refused_total", "code" => status.as_u16().to_string()).increment(1);

        // A busy lock is an ordinary answer.
        if status != StatusCode::CONFLICT && self.is_due(status) {
            let response = String::from_utf8_lossy(&reply.body);
            let (code, response) = (status.as_u16(), response.trim_end());
            tracing::warn!(target: LOG_TARGET, code, response, "refused a request of an HTTP caller");
        }
    }

    fn is_due(&self, status: StatusCode) -> bool {
        let (mut logged, now) = (self.0.lock().unpoisoned(), now());
        let last = logged.get(&status);
        let is_due = last.is_none_or(|&last| now.since(last) >= REFUSAL_LOG_INTERVAL);
        if is_due {
            logged.insert(status, now);
        }
        is_due
    }
}
