//! Detection of a client whose lease clock runs at another rate than this server's.
//!
//! Leases are safe only if both clocks are accurate. Each renewal carries a reading of the client's
//! clock, so the server can compare the elapsed times. A virtual machine that was frozen without
//! its clock catching up looks like a slow clock.

use std::time::Duration;

use rm_core::lease::DRIFT_PER_MILLE;
use rm_core::time::Time;

/// The comparison of one session's clock with the local clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum ClockRate {
    #[default]
    Unknown,
    Watching {
        /// The client's clock at the first renewal.
        their_start: Time,
        /// The server's clock at the first renewal.
        our_start: Time,
        /// The time since which every renewal has shown too much drift.
        wrong_since: Option<Time>,
    },
    Reported,
}

/// The time since the first renewal, according to each clock.
pub(super) struct Elapsed {
    pub(super) on_client: Duration,
    pub(super) on_server: Duration,
}

impl ClockRate {
    /// Records a renewal that was sent at `theirs` and arrived at `ours`. Returns the elapsed times
    /// on both clocks, once, if the clocks have drifted apart too far.
    ///
    /// A delayed renewal looks like drift. The drift must therefore exceed the allowed amount by
    /// `lease`, and must last for `lease`.
    pub(super) fn note(&mut self, theirs: Time, ours: Time, lease: Duration) -> Option<Elapsed> {
        if let Self::Unknown = self {
            *self = Self::Watching {
                their_start: theirs,
                our_start: ours,
                wrong_since: None,
            };
        }
        let Self::Watching {
            their_start,
            our_start,
            wrong_since,
        } = self
        else {
            return None;
        };

        let on_client = theirs.since(*their_start);
        let on_server = ours.since(*our_start);
        let allowed = on_server.mul_f64(2.0 * DRIFT_PER_MILLE as f64 / 1_000.0) + lease;
        let is_wrong = on_client.abs_diff(on_server) > allowed;
        *wrong_since = is_wrong.then(|| wrong_since.unwrap_or(ours));

        let is_certain = wrong_since.is_some_and(|since| ours.since(since) >= lease);
        is_certain.then(|| {
            *self = Self::Reported;
            Elapsed {
                on_client,
                on_server,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the reports about an hour of renewals. `sent` maps the server's time in seconds to
    /// the client's.
    fn reports(sent: impl Fn(u64) -> u64) -> usize {
        let (mut rate, at) = (ClockRate::default(), |it| {
            Time::ZERO.after(Duration::from_secs(it))
        });
        let note = |now| rate.note(at(sent(now)), at(now), Duration::from_secs(15));
        (0..3_600).step_by(4).filter_map(note).count()
    }

    #[test]
    fn clock_that_is_ten_percent_off_is_reported_once() {
        assert_eq!(reports(|now| now * 9 / 10), 1);
        assert_eq!(reports(|now| now * 11 / 10), 1);
    }

    #[test]
    fn allowed_drift_is_not_reported() {
        assert_eq!(reports(|now| now * 97 / 100), 0);
    }

    #[test]
    fn one_late_renewal_is_not_reported() {
        assert_eq!(reports(|now| if now == 100 { 20 } else { now }), 0);
    }
}
