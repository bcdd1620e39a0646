//! The record of refused callers, for the log and for operators. Even unauthenticated callers can
//! cause refusals, so they could otherwise flood the log. Only some refusals are logged, and the
//! next line reports how many were suppressed.

use std::sync::Mutex;
use std::time::Duration;

use rm_core::time::Time;
use rm_process::Unpoisoned as _;
use rm_protocol::session::packet::{Body, RefuseCode};

use crate::context::warning_kind::REFUSED;

const LOG_TARGET: &str = "rm_net::server::refusals";

/// Maximum number of refused callers to remember. The most recent ones are kept.
const CALLERS_MAX: usize = 8;
/// How long a caller is remembered after its last refusal.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);
/// Maximum number of log lines per [`PERIOD`].
pub(super) const LINES_MAX: u32 = 10;
/// Length of the rate-limiting window.
const PERIOD: Duration = Duration::from_secs(10);

/// Limits the rate of log lines about refusals.
#[derive(Debug, Default)]
pub(crate) struct RefusalLog(Mutex<Period>);

#[derive(Debug, Default)]
struct Period {
    since: Time,
    lines: u32,
    /// Number of refusals suppressed since the last line.
    suppressed: u64,
}

impl RefusalLog {
    /// Counts a refusal. If it should be logged, returns the number of refusals suppressed before
    /// it.
    #[must_use]
    pub(crate) fn note(&self, now: Time) -> Option<u64> {
        let mut period = self.0.lock().unpoisoned();
        if now.since(period.since) >= PERIOD {
            period.since = now;
            period.lines = 0;
        }

        if period.lines == LINES_MAX {
            period.suppressed += 1;
            return None;
        }
        period.lines += 1;
        Some(std::mem::take(&mut period.suppressed))
    }
}

/// The callers that were refused recently and have not been admitted since.
#[derive(Debug, Default)]
pub(super) struct RefusedCallers {
    recent: Mutex<Vec<RefusedCaller>>,
    log: RefusalLog,
}

#[derive(Debug)]
struct RefusedCaller {
    /// The caller's name, or its host if it has sent no name.
    caller: String,
    why: String,
    kind: RefusalKind,
    at: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RefusalKind {
    /// The refusal is a normal part of a restart or a view change.
    Routine,
    /// An operator should know about the refusal.
    Fault,
}

impl RefusedCallers {
    /// Logs that `caller` was sent `answer`, unless that repeats the caller's last refusal.
    pub(super) fn note(&self, now: Time, caller: &str, answer: &Body) {
        let (why, kind) = match answer {
            Body::Refuse {
                code: RefuseCode::Stopping,
                text,
            } => (&**text, RefusalKind::Routine),
            Body::Refuse { text, .. } | Body::Gone { reason: text } => {
                (&**text, RefusalKind::Fault)
            }
            _ => (
                "the session was with another server, or with an earlier run of this one",
                RefusalKind::Routine,
            ),
        };

        let previous = self.remember(now, caller, why, kind);
        if previous.is_some_and(|previous| previous == why) {
            return;
        }

        match (self.log.note(now), kind) {
            (Some(suppressed), RefusalKind::Routine) => {
                tracing::info!(target: LOG_TARGET, caller, why, suppressed, "connection refused");
            }
            (Some(suppressed), RefusalKind::Fault) => {
                tracing::warn!(target: LOG_TARGET, caller, why, suppressed, "connection refused");
            }
            (None, _) => {}
        }
    }

    /// Records a failed handshake, which the caller of this method logs.
    pub(super) fn note_handshake(&self, now: Time, host: &str, why: &str) {
        self.remember(now, host, why, RefusalKind::Fault);
    }

    /// Records a refusal, and returns the reason of the caller's previous one.
    fn remember(&self, now: Time, caller: &str, why: &str, kind: RefusalKind) -> Option<String> {
        let mut recent = self.recent.lock().unpoisoned();
        recent.retain(|entry| now.since(entry.at) < FORGOTTEN_AFTER);
        let index = recent.iter().position(|entry| entry.caller == caller);
        let last = index.map(|index| recent.remove(index).why);

        // Routine refusals must not displace a fault that operators need to see.
        if recent.len() == CALLERS_MAX {
            let is_routine = |entry: &RefusedCaller| entry.kind == RefusalKind::Routine;
            let routine = recent.iter().position(is_routine);
            recent.remove(routine.unwrap_or(0));
        }

        let (caller, why) = (caller.into(), why.into());
        recent.push(RefusedCaller {
            caller,
            why,
            kind,
            at: now,
        });
        last
    }

    pub(super) fn on_admitted(&self, name: &[u8]) {
        let mut recent = self.recent.lock().unpoisoned();
        recent.retain(|entry| entry.caller.as_bytes() != name);
    }

    /// Returns a warning for each recent fault at the server called `node`.
    pub(super) fn warnings(&self, now: Time, node: &str) -> Vec<String> {
        let recent = self.recent.lock().unpoisoned();
        let faults = recent.iter().filter(|entry| {
            entry.kind == RefusalKind::Fault && now.since(entry.at) < FORGOTTEN_AFTER
        });
        let warning = |RefusedCaller { caller, why, .. }: &RefusedCaller| {
            format!("{REFUSED}{node} did not admit {caller}: {why}")
        };
        faults.map(warning).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_is_reported_until_the_caller_is_admitted_or_forgotten() {
        let (callers, now) = (RefusedCallers::default(), Time::ZERO);
        let refusal = |code| Body::Refuse {
            code,
            text: "why".into(),
        };
        callers.note(now, "a", &refusal(RefuseCode::Limit));
        callers.note(now, "b", &refusal(RefuseCode::Version));
        callers.note(now, "c", &refusal(RefuseCode::Stopping));
        callers.on_admitted(b"a");
        assert_eq!(
            callers.warnings(now, "n"),
            [format!("{REFUSED}n did not admit b: why")]
        );
        assert!(callers.warnings(now.after(FORGOTTEN_AFTER), "n").is_empty());
    }

    #[test]
    fn flood_is_rate_limited_and_suppressed_count_is_reported() {
        let refusals = RefusalLog::default();
        let at = |seconds: u64| Time::from_nanos(seconds * 1_000_000_000);
        let logged = (0..1_000).filter(|_| refusals.note(at(5)).is_some());
        assert_eq!(logged.count(), LINES_MAX as usize);
        assert_eq!(refusals.note(at(20)), Some(1_000 - u64::from(LINES_MAX)));
        assert_eq!(
            refusals.note(at(21)),
            Some(0),
            "the suppressed count was already reported"
        );
    }
}
