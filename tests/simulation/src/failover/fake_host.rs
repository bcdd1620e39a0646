//! The simulated environment of a `Domain`, with a drifting clock and an outgoing message queue.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use rm_core::id::{Incarnation, PeerId};
use rm_core::item::{Item, OrphanRenewal};
use rm_core::runtime::Host;
use rm_core::time::Time;
use rm_process::Unpoisoned as _;

/// A monotonic clock that runs at its own rate and keeps running during suspend.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    pub(super) offset: u64,
    /// The clock's rate relative to real time, in thousandths.
    pub(super) per_mille: u64,
    /// The offset of the wall clock, in nanoseconds.
    pub(super) wall: u64,
}

impl Clock {
    /// Returns the clock's reading at real time `at`.
    pub(super) fn read(self, at: Time) -> Time {
        Time::from_nanos(self.offset + at.as_nanos() * self.per_mille / 1_000)
    }

    /// Returns the real time at which the clock reads `local`.
    pub(super) fn when(self, local: Time) -> Time {
        let elapsed = local.as_nanos().saturating_sub(self.offset);
        match elapsed.checked_mul(1_000) {
            Some(scaled) => Time::from_nanos(scaled.div_ceil(self.per_mille)),
            None => Time::MAX,
        }
    }
}

/// The simulated environment of one `Domain`. It queues the domain's outgoing messages until the
/// driver takes them.
#[derive(Debug, Default)]
pub(super) struct DriftingHost {
    now: AtomicU64,
    wall: AtomicU64,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    queue: VecDeque<(PeerId, Item)>,
    parties: BTreeMap<PeerId, Incarnation>,
    /// The creditors that have been sent all claims, each paired with the epoch of the view that
    /// prompted the claims.
    claimed: Vec<(PeerId, u32)>,
    /// The creditors to ask for a renewal of orphaned loans, each with its request.
    renewals: Vec<(PeerId, OrphanRenewal)>,
    /// The time before which bulk messages, such as claims, must wait.
    congested_until: Time,
    /// The number of bulk messages that each creditor's session still accepts.
    room: Vec<(PeerId, usize)>,
    stranded: Vec<PeerId>,
    held_revocations: BTreeMap<PeerId, usize>,
}

impl DriftingHost {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unpoisoned()
    }

    /// Sets the host's clock to its reading at real time `at`.
    pub(super) fn set(&self, clock: Clock, at: Time) {
        // `Relaxed` is sufficient because the simulation is single-threaded.
        self.now.store(clock.read(at).as_nanos(), Ordering::Relaxed);
        let wall = at.as_nanos() + clock.wall;
        self.wall.store(wall, Ordering::Relaxed);
    }

    /// Removes and returns the next outgoing message.
    pub(super) fn take(&self) -> Option<(PeerId, Item)> {
        self.inner().queue.pop_front()
    }

    /// Removes and returns the creditors whose claims have all left the outgoing queue. Each
    /// creditor is paired with the epoch of the view that prompted the claims.
    pub(super) fn take_claimed(&self) -> Vec<(PeerId, u32)> {
        core::mem::take(&mut self.inner().claimed)
    }

    pub(super) fn take_held_revocations(&self) -> BTreeMap<PeerId, usize> {
        core::mem::take(&mut self.inner().held_revocations)
    }

    pub(super) fn take_renewals(&self) -> Vec<(PeerId, OrphanRenewal)> {
        core::mem::take(&mut self.inner().renewals)
    }

    /// Delays all claims until `until`, as the claims of many other locks would.
    pub(super) fn congest(&self, until: Time) {
        self.inner().congested_until = until;
    }

    /// Records the number of bulk messages that each creditor's session accepts.
    pub(super) fn set_room(&self, room: impl Iterator<Item = (PeerId, usize)>) {
        let mut inner = self.inner();
        inner.room.clear();
        inner.room.extend(room);
    }

    pub(super) fn is_congested(&self) -> bool {
        self.now() < self.inner().congested_until
    }

    /// Delays a timer during congestion, when a job would poll for room a hundred times a second.
    pub(super) fn coarsen(&self, due: Time) -> Time {
        let next_poll = self.now().after(Duration::from_millis(200));
        due.max(next_poll.min(self.inner().congested_until))
    }

    pub(super) fn is_stranded(&self, debtor: PeerId) -> bool {
        self.inner().stranded.contains(&debtor)
    }

    /// Records which process, and which restart of that process, a debtor is.
    pub(super) fn introduce(&self, peer: PeerId, incarnation: Incarnation) {
        self.inner().parties.insert(peer, incarnation);
    }

    pub(super) fn forget(&self, peer: PeerId) {
        self.inner().parties.remove(&peer);
    }
}

impl Host for DriftingHost {
    fn now(&self) -> Time {
        Time::from_nanos(self.now.load(Ordering::Relaxed))
    }

    fn stamp_now(&self) -> Time {
        Time::from_nanos(self.wall.load(Ordering::Relaxed))
    }

    fn queue(&self, to: PeerId, item: Item) {
        let mut inner = self.inner();
        inner.queue.push_back((to, item));
        if let Some((_, room)) = inner.room.iter_mut().find(|(peer, _)| *peer == to) {
            *room = room.saturating_sub(1);
        }
    }

    fn flush(&self, _: PeerId) {}

    fn on_claims_said(&self, creditor: PeerId, epoch: u32) {
        self.inner().claimed.push((creditor, epoch));
    }

    fn renew_orphans(&self, creditor: PeerId, request: OrphanRenewal) {
        self.inner().renewals.push((creditor, request));
    }

    fn has_room(&self, to: PeerId) -> bool {
        !self.is_congested() && !self.inner().room.contains(&(to, 0))
    }

    fn on_revocations_held(&self, debtor: PeerId, count: usize) {
        self.inner().held_revocations.insert(debtor, count);
    }

    fn on_debtor_stranded(&self, debtor: PeerId) {
        self.inner().stranded.push(debtor);
    }

    fn party(&self, peer: PeerId) -> Option<Incarnation> {
        self.inner().parties.get(&peer).copied()
    }

    fn rearm(&self) {}
}
