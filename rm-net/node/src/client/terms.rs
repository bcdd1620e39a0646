//! The terms and shards of one client, which a graceful shutdown revokes before it refuses requests.

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The terms and shards that a client and its clones have.
#[derive(Debug, Default)]
pub(crate) struct Terms {
    revocation: CancellationToken,
    /// A channel that has one receiver for each term.
    live: watch::Sender<()>,
}

/// A value that counts one term until it is dropped.
#[derive(Debug)]
pub(crate) struct LiveTerm {
    _counted: watch::Receiver<()>,
}

impl Terms {
    /// Counts a new term. Also returns a token for that term, which [`revoke`](Self::revoke) cancels.
    pub(crate) fn begin(&self) -> (LiveTerm, CancellationToken) {
        let live = LiveTerm {
            _counted: self.live.subscribe(),
        };
        (live, self.revocation.child_token())
    }

    /// Revokes all current and future terms, and ends all campaigns and memberships.
    pub(crate) fn revoke(&self) {
        self.revocation.cancel();
    }

    pub(crate) fn are_revoked(&self) -> bool {
        self.revocation.is_cancelled()
    }

    pub(crate) async fn revoked(&self) {
        self.revocation.cancelled().await;
    }

    pub(crate) fn are_released(&self) -> bool {
        self.live.is_closed()
    }

    pub(crate) async fn released(&self) {
        self.live.closed().await;
    }
}
