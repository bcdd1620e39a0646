//! The connectivity of a session: connected, broken, being resumed, or over.

use std::time::Duration;

use rm_core::session::SessionEffect;
use tokio::time::Instant;

/// The connectivity of one session with a creditor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Connectivity {
    /// The session has a connection, or waits for its first welcome.
    Connected,
    /// The session has had no connection since then.
    Broken(Instant),
    /// The session has been broken since then, and waits for the welcome over a new connection.
    Calling(Instant),
    /// The session cannot go on over another connection.
    Over,
}

impl Connectivity {
    /// Returns the time for which the session has been without a connection, if it may get another one.
    pub(super) fn broken_for(self) -> Option<Duration> {
        self.broken_since().map(|since| since.elapsed())
    }

    const fn broken_since(self) -> Option<Instant> {
        match self {
            Self::Broken(since) | Self::Calling(since) => Some(since),
            Self::Connected | Self::Over => None,
        }
    }

    /// Follows an effect of the session. Returns whether the effect is about connections.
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

    /// Notes that a new connection was made. Returns whether the session needs one.
    pub(super) const fn on_dialled(&mut self) -> bool {
        let Self::Broken(since) = *self else {
            return false;
        };
        *self = Self::Calling(since);
        true
    }
}
