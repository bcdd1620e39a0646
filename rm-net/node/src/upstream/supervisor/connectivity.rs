//! The connection state of a session: connected, broken, resuming or ended.

use std::time::Duration;

use rm_core::session::SessionEffect;
use tokio::time::Instant;

/// The connection state of one session with a creditor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Connectivity {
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
pub(super) struct Outage {
    since: Instant,
    /// Whether a relay has answered that it does not know the session.
    was_refused: bool,
}

impl Outage {
    pub(super) fn begin() -> Self {
        Self {
            since: Instant::now(),
            was_refused: false,
        }
    }
}

impl Connectivity {
    /// Returns how long the session has been disconnected, or `None` if it is connected or cannot
    /// be resumed.
    pub(super) fn broken_for(self) -> Option<Duration> {
        self.outage().map(|outage| outage.since.elapsed())
    }

    /// Returns `true` if a relay has refused to resume the session during the current outage.
    pub(super) fn was_refused(self) -> bool {
        self.outage().is_some_and(|outage| outage.was_refused)
    }

    /// Records that a relay does not know the session.
    pub(super) const fn on_refused(&mut self) {
        if let Self::Resuming(outage) = self {
            outage.was_refused = true;
        }
    }

    const fn outage(self) -> Option<Outage> {
        match self {
            Self::Broken(outage) | Self::Resuming(outage) => Some(outage),
            Self::Connected | Self::Over => None,
        }
    }

    /// Updates the state from a session effect. Returns `true` if the effect concerns the
    /// connection.
    pub(super) fn on_effect(&mut self, effect: &SessionEffect) -> bool {
        *self = match effect {
            SessionEffect::Disconnected(_) => {
                Self::Broken(self.outage().unwrap_or_else(Outage::begin))
            }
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
    pub(super) const fn on_dialed(&mut self) -> bool {
        let Self::Broken(outage) = *self else {
            return false;
        };
        *self = Self::Resuming(outage);
        true
    }
}
