//! The connection state of a session: connected, broken, resuming or ended.

use core::time::Duration;

use rm_core::time::Time;

use crate::session::SessionEffect;

/// How long a server may be unreachable before it is abandoned, provided that other endpoints exist
/// and no lock is held.
const UNREACHABLE_MAX: Duration = Duration::from_secs(1);

/// The connection state of one session with a creditor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "a driver must handle every state")]
pub enum Connectivity {
    /// The session has a connection, or is waiting for its first `Welcome` packet.
    Connected,
    /// The session has no connection.
    Broken(Outage),
    /// The session is waiting for the `Welcome` packet on a new connection.
    Resuming(Outage),
    /// The session cannot be resumed.
    Over,
}

/// A period in which a session has no working connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    since: Time,
    /// Whether a relay has answered that it does not know the session.
    was_refused: bool,
}

impl Connectivity {
    /// Returns the state of a session that has had no connection `since` then.
    #[must_use]
    pub const fn broken(since: Time) -> Self {
        let was_refused = false;
        Self::Broken(Outage { since, was_refused })
    }

    /// Returns `true` if the session should end as soon as no lock is held. `has_alternative` is
    /// whether another endpoint may lend the same resources.
    #[must_use]
    pub fn should_abandon(self, now: Time, is_relay: bool, has_alternative: bool) -> bool {
        let Some(outage) = self.outage() else {
            return self == Self::Over;
        };
        let is_long = now.since(outage.since) >= UNREACHABLE_MAX;

        // A relay first tries for a while, because giving up empties the caches of all its debtors.
        let is_refused = outage.was_refused && (!is_relay || is_long);
        is_refused || (has_alternative && is_long)
    }

    /// Returns `true` if a relay has refused to resume the session during the current outage.
    #[must_use]
    pub fn was_refused(self) -> bool {
        self.outage().is_some_and(|outage| outage.was_refused)
    }

    /// Records that a relay does not know the session.
    pub const fn on_refused(&mut self) {
        if let Self::Resuming(outage) = self {
            outage.was_refused = true;
        }
    }

    /// Returns the current outage, or `None` if the session is connected or cannot be resumed.
    #[must_use]
    pub const fn outage(self) -> Option<Outage> {
        match self {
            Self::Broken(outage) | Self::Resuming(outage) => Some(outage),
            Self::Connected | Self::Over => None,
        }
    }

    /// Updates the state from a session effect. Returns `true` if the effect concerns the
    /// connection.
    pub fn on_effect(&mut self, now: Time, effect: &SessionEffect) -> bool {
        *self = match effect {
            SessionEffect::Disconnected(_) => self.outage().map_or(Self::broken(now), Self::Broken),
            SessionEffect::Resumed => Self::Connected,
            SessionEffect::Ended(_) | SessionEffect::Void(_) => Self::Over,
            SessionEffect::ClaimsSaid { .. }
            | SessionEffect::Deliver(_)
            | SessionEffect::Established(_)
            | SessionEffect::Extended { .. }
            | SessionEffect::Heard
            | SessionEffect::JeopardyCleared
            | SessionEffect::JeopardyStarted { .. }
            | SessionEffect::Silent => return false,
        };
        true
    }

    /// Records that a new connection was made. Returns `true` if the session needs it.
    pub const fn on_dialed(&mut self) -> bool {
        let Self::Broken(outage) = *self else {
            return false;
        };
        *self = Self::Resuming(outage);
        true
    }
}
