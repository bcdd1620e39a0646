//! Fake hosts for tests, models, examples and benchmarks. The caller advances time and delivers
//! messages manually.
//!
//! [`FakeHost`] hosts a single domain. [`FakeNetwork`] hosts several domains that have sessions
//! with each other. Neither requires the `testing` feature, because examples, models and benchmarks
//! are built without it.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::AtomicUsize;

use crate::deadlock::Probe;
use crate::id::{Incarnation, PeerId};
use crate::item::Item;
use crate::message::Message;
use crate::runtime::Host;
use crate::sync::{AtomicU64, Mutex, Ordering};
use crate::time::Time;

/// A manually advanced clock that starts at zero.
#[derive(Debug, Default)]
pub struct FakeClock(AtomicU64);

// Relaxed ordering suffices because threads do not synchronize through this fake clock.
impl FakeClock {
    /// Sets the time, which must not move backward.
    pub fn set(&self, now: Time) {
        self.0.store(now.as_nanos(), Ordering::Relaxed);
    }

    /// Advances the time by `duration`.
    pub fn advance(&self, duration: Duration) {
        let nanos = Time::ZERO.after(duration).as_nanos();
        self.0.fetch_add(nanos, Ordering::Relaxed);
    }

    fn now(&self) -> Time {
        Time::from_nanos(self.0.load(Ordering::Relaxed))
    }
}

/// A host for one domain, with a clock and a single queue of outgoing messages for all peers.
///
/// Under the model checker, the clock and the queue use its primitives ([`crate::sync`]). Loom does
/// not reorder steps that share no tracked state, so with an untracked clock it would try each
/// clock update at only one point in the schedule.
#[derive(Debug, Default)]
pub struct FakeHost {
    /// The clock for leases and timestamps.
    pub clock: FakeClock,
    said: Mutex<VecDeque<(PeerId, Item)>>,
    discards: bool,
    /// Counts dropped domains. A plain atomic suffices because no loom model reads it.
    ends: AtomicUsize,
}

impl FakeHost {
    /// Creates a host that discards all messages and so allocates no memory for them. Its clock
    /// starts at `now`.
    #[must_use]
    pub fn discarding(now: Time) -> Self {
        Self {
            clock: FakeClock(AtomicU64::new(now.as_nanos())),
            discards: true,
            ..Self::default()
        }
    }

    /// Takes all queued messages, oldest first.
    pub fn said(&self) -> Vec<(PeerId, Item)> {
        core::mem::take(&mut *self.said.lock()).into()
    }

    /// Takes the oldest message addressed to `to`. Discards older messages to other peers, as if
    /// those peers were gone.
    pub fn next_said_to(&self, to: PeerId) -> Option<Item> {
        let mut said = self.said.lock();
        core::iter::from_fn(|| said.pop_front())
            .find_map(|(peer, item)| (peer == to).then_some(item))
    }

    /// Returns how many times this host was notified that its domain was dropped.
    pub fn ends(&self) -> usize {
        // Relaxed ordering suffices because no other state depends on this counter.
        self.ends.load(Ordering::Relaxed)
    }
}

impl Host for FakeHost {
    fn now(&self) -> Time {
        self.clock.now()
    }

    fn stamp_now(&self) -> Time {
        self.now()
    }

    fn queue(&self, to: PeerId, item: Item) {
        if !self.discards {
            self.said.lock().push_back((to, item));
        }
    }

    fn flush(&self, _: PeerId) {}

    fn on_domain_dropped(&self) {
        // Relaxed ordering suffices because no other state depends on this counter.
        self.ends.fetch_add(1, Ordering::Relaxed);
    }

    fn rearm(&self) {}
}

/// An in-process network that hosts several domains. It has one clock and one queue for each
/// direction of each session.
///
/// `N` is the type by which the test identifies a node. Each [`PeerId`] belongs to only one
/// session.
#[derive(Debug, Default)]
pub struct FakeNetwork<N> {
    /// The clock of all nodes.
    pub clock: FakeClock,
    mail: Mutex<Mail<N>>,
}

#[derive(Debug, Default)]
struct Mail<N> {
    sessions: u64,
    /// Maps each peer ID to the destination node and to that node's peer ID for the sender.
    addresses: BTreeMap<PeerId, (N, PeerId)>,
    parties: BTreeMap<PeerId, Incarnation>,
    /// The messages in flight. Empty queues are removed.
    in_flight: BTreeMap<PeerId, VecDeque<Item>>,
    /// Both ends of each session that has no connection. Its messages wait, and its probes are
    /// lost.
    disconnected: BTreeSet<PeerId>,
    looks: VecDeque<(PeerId, Probe)>,
    sent: MailCounts,
}

/// Counts of the messages sent over a [`FakeNetwork`].
#[derive(Clone, Copy, Debug, Default)]
pub struct MailCounts {
    /// The number of session messages.
    pub messages: u64,
    /// The number of session messages that returned credit.
    pub returns: u64,
    /// The number of deadlock probes.
    pub looks: u64,
}

impl<N: Copy> FakeNetwork<N> {
    /// Opens a session. Returns two peer IDs: the debtor's ID for the creditor, and the creditor's
    /// ID for the debtor.
    pub fn connect(&self, debtor: N, creditor: N) -> (PeerId, PeerId) {
        let mut mail = self.mail.lock();
        mail.sessions += 1;
        let (up, down) = (PeerId(2 * mail.sessions), PeerId(2 * mail.sessions + 1));
        mail.addresses.insert(up, (creditor, down));
        mail.addresses.insert(down, (debtor, up));
        (up, down)
    }

    /// Sets the value that [`Host::party`] returns for `peer` until its session is cut.
    pub fn introduce(&self, peer: PeerId, incarnation: Incarnation) {
        self.mail.lock().parties.insert(peer, incarnation);
    }

    /// Cuts a session, which discards its queued messages and all later ones.
    pub fn cut(&self, up: PeerId, down: PeerId) {
        let mut mail = self.mail.lock();
        for peer in [up, down] {
            mail.addresses.remove(&peer);
            mail.parties.remove(&peer);
            mail.in_flight.remove(&peer);
            mail.disconnected.remove(&peer);
        }
    }

    /// Holds back the messages of a session until it is reconnected.
    #[cfg(feature = "testing")]
    pub(crate) fn disconnect(&self, up: PeerId, down: PeerId) {
        self.mail.lock().disconnected.extend([up, down]);
    }

    /// Lets the messages of a disconnected session flow again.
    #[cfg(feature = "testing")]
    pub(crate) fn reconnect(&self, up: PeerId, down: PeerId) {
        let mut mail = self.mail.lock();
        mail.disconnected.retain(|peer| ![up, down].contains(peer));
    }

    /// Returns the node that `peer` refers to and that node's ID for the other end. Returns `None`
    /// once the session is cut.
    pub fn address(&self, peer: PeerId) -> Option<(N, PeerId)> {
        self.mail.lock().addresses.get(&peer).copied()
    }

    /// Returns the connected peers that have undelivered messages, ordered by ID.
    pub fn busy(&self) -> Vec<PeerId> {
        let mail = self.mail.lock();
        let peers = mail.in_flight.keys().copied();
        peers
            .filter(|peer| !mail.disconnected.contains(peer))
            .collect()
    }

    /// Takes the oldest message to a peer, with its [address](Self::address).
    pub fn next_message(&self, peer: PeerId) -> Option<(N, PeerId, Item)> {
        let mut mail = self.mail.lock();
        let queue = mail.in_flight.get_mut(&peer)?;
        let item = queue.pop_front()?;
        if queue.is_empty() {
            mail.in_flight.remove(&peer);
        }
        let (to, from) = mail.addresses[&peer];
        Some((to, from, item))
    }

    /// Takes all messages to a peer.
    pub fn take_for(&self, peer: PeerId) -> VecDeque<Item> {
        self.mail.lock().in_flight.remove(&peer).unwrap_or_default()
    }

    /// Takes the oldest deadlock probe.
    pub fn next_probe(&self) -> Option<(PeerId, Probe)> {
        self.mail.lock().looks.pop_front()
    }

    /// Discards all deadlock probes in flight.
    pub fn drop_probes(&self) {
        self.mail.lock().looks.clear();
    }

    /// Returns the counts of the messages sent so far.
    pub fn sent(&self) -> MailCounts {
        self.mail.lock().sent
    }
}

impl<N: Send + 'static> Host for FakeNetwork<N> {
    fn now(&self) -> Time {
        self.clock.now()
    }

    fn stamp_now(&self) -> Time {
        self.now()
    }

    fn queue(&self, to: PeerId, item: Item) {
        let mut mail = self.mail.lock();
        if mail.addresses.contains_key(&to) {
            mail.sent.messages += 1;
            mail.sent.returns += u64::from(matches!(item.message, Message::Return { .. }));
            mail.in_flight.entry(to).or_default().push_back(item);
        }
    }

    fn look(&self, to: PeerId, probe: Probe) {
        let mut mail = self.mail.lock();
        mail.sent.looks += 1;
        if !mail.disconnected.contains(&to) {
            mail.looks.push_back((to, probe));
        }
    }

    fn silence_of(&self, creditor: PeerId) -> Duration {
        match self.mail.lock().disconnected.contains(&creditor) {
            true => Duration::MAX,
            false => Duration::ZERO,
        }
    }

    fn party(&self, peer: PeerId) -> Option<Incarnation> {
        self.mail.lock().parties.get(&peer).copied()
    }

    fn flush(&self, _: PeerId) {}

    fn rearm(&self) {}
}
