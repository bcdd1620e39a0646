//! The connection state of a session: connected, broken, resuming or ended.

use std::time::Duration;

use rm_core::session::SessionEffect;
use tokio::time::Instant;

/// The connection state of one session with a creditor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Connectivity {
    /// The session has a connection, or is waiting for its first `Welcome` packet.
    Connected,
    /// The session has had no connection since the given time.
    Broken(Instant),
    /// The connection broke at the given time, and the session is waiting for the `Welcome` packet
    /// on a new connection.
    Calling(Instant),
    /// The session cannot be resumed.
    Over,
}

impl Connectivity {
    /// Returns how long the session has been disconnected, or `None` if it is connected or cannot
    /// be resumed.
    pub(super) fn broken_for(self) -> Option<Duration> {
        self.broken_since().map(|since| since.elapsed())
    }

    const fn broken_since(self) -> Option<Instant> {
        match self {
            Self::Broken(since) | Self::Calling(since) => Some(since),
            Self::Connected | Self::Over => None,
        }
    }

    /// Updates the state from a session effect. Returns `true` if the effect concerns the
    /// connection.
    pub(super) fn on_effect(&mut self, effect: &SessionEffect) -> bool {
        *self = match effect {
            SessionEffect::Disconnected(_) => {
                Self::Broken(self.broken_since().unwrap_or_else(Instant::now))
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
        let Self::Broken(since) = *self else {
            return false;
        };
        *self = Self::Calling(since);
        true
    }
}
