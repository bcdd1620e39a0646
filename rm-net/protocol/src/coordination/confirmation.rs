//! The time limit of an operator's confirmation that the earlier members have stopped.
//!
//! The coordinator's timers cannot enforce the limit, because etcd restarts them with each new
//! leader. A node therefore accepts a confirmation only if it can bound the confirmation's age:
//!
//! * The node saw the confirmation appear after one of its heartbeats. The limit then counts from
//!   the time at which that heartbeat was sent, and no wall clock is involved.
//! * The driver has verified the age, and reports the rest of the limit in
//!   [`Snapshot::confirmed_for`].
//!
//! The deadline is kept on the local clock. It is discarded when the view changes, and when the
//! node reconnects, because the store may then be a restored one.

use core::time::Duration;

use rm_core::lease::LeaseTerms;
use rm_core::time::Time;

use super::Coordination;
use super::store::Snapshot;

/// How long an operator's confirmation can be used.
pub const CONFIRMATION_LIMIT: Duration = Duration::from_secs(600);

/// What a node has learned about confirmations since it connected to the coordinator.
#[derive(Clone, Debug, Default)]
pub(super) struct Confirmation {
    /// The revisions of the confirmation and of the view in the latest snapshot.
    stored: Option<u64>,
    view: Option<u64>,
    /// The deadline of the confirmation that this node has accepted.
    accepted_until: Option<Time>,
    /// The send time and the revision of a heartbeat that is newer than the latest snapshot.
    awaited: Option<(Time, u64)>,
    /// A time before which no revision after the latest snapshot was written.
    current_at: Option<Time>,
}

impl Confirmation {
    /// Returns `true` if the store has a confirmation that is newer than the view, whatever its
    /// age. Another node may accept it even if this node does not.
    pub(super) fn is_pending(&self) -> bool {
        self.stored > self.view
    }

    /// Returns `true` if this node may act on a confirmation.
    pub(super) const fn is_accepted(&self) -> bool {
        self.accepted_until.is_some()
    }

    /// Records that a heartbeat that was sent at `sent` has the revision `written`. `known` is the
    /// revision of the latest snapshot.
    pub(super) fn on_heartbeat(&mut self, sent: Time, written: u64, known: u64) {
        self.awaited = Some((sent, written));
        self.catch_up(known);
    }

    fn catch_up(&mut self, known: u64) {
        if let Some((sent, _)) = self.awaited.take_if(|(_, written)| *written <= known) {
            self.current_at = Some(sent);
        }
    }
}

impl Coordination {
    /// Reads the confirmation from `snapshot`, before the snapshot's revision becomes the node's.
    pub(super) fn read_confirmation(&mut self, now: Time, snapshot: &Snapshot) {
        let view = snapshot.view.as_ref().map(|it| it.modified);
        if self.confirmation.view != view {
            self.end_confirmation();
        }

        let state = &mut self.confirmation;
        let is_new = snapshot.confirmed_stopped != state.stored;
        (state.stored, state.view) = (snapshot.confirmed_stopped, view);
        if is_new && state.is_pending() {
            let has_appeared = state.stored > Some(self.revision);
            let written_after = state.current_at.filter(|_| has_appeared);
            let limit = LeaseTerms::local_validity(CONFIRMATION_LIMIT);
            let verified = now.after(LeaseTerms::local_validity(snapshot.confirmed_for));
            let until = written_after.map_or(verified, |at| at.after(limit));

            // With a long lease, the waits that follow a confirmation take longer than its limit.
            let lease = self.record.lease.length();
            let waits = Some(2 * lease).filter(|it| *it > CONFIRMATION_LIMIT);
            if now < until {
                state.accepted_until = Some(waits.map_or(until, |it| now.after(it)));
            }
        }

        // Advance `current_at` last. A confirmation in this snapshot may be older than the
        // heartbeat, so its time limit would start too late.
        state.catch_up(snapshot.revision);
    }

    /// Stops relying on a confirmation whose deadline has passed.
    pub(super) fn expire_confirmation(&mut self, now: Time) {
        if self.confirmation.accepted_until.is_some_and(|it| now >= it) {
            self.end_confirmation();
        }
    }

    /// Discards everything that an earlier connection showed about confirmations.
    pub(super) fn forget_confirmation(&mut self) {
        self.end_confirmation();
        self.confirmation = Confirmation::default();
    }

    fn end_confirmation(&mut self) {
        if self.confirmation.accepted_until.take().is_some() {
            self.promises.knows_seal = false;
            self.cold_start.interrupt();
        }
    }

    /// Returns `true` if the store has a confirmation that has expired, or whose age this node
    /// cannot verify.
    #[must_use]
    pub fn ignores_confirmation(&self) -> bool {
        self.confirmation.is_pending() && !self.confirmation.is_accepted()
    }
}
