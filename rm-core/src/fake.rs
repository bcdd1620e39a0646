//! Fake hosts for tests, models, examples and benchmarks: time passes, and messages move, only by hand.
//!
//! [`FakeHost`] is the host of one domain, [`FakeNetwork`] that of several which have sessions with each other. They are not behind
//! the feature `testing`, which examples, models and benchmarks do without.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicUsize;

use crate::deadlock::Look;
use crate::id::{Party, PeerId};
use crate::message::Message;
use crate::runtime::Host;
use crate::session::packet::Item;
use crate::sync::{AtomicU64, Mutex, Ordering};
use crate::time::Time;

/// A clock that is set by hand. It begins at zero.
#[derive(Debug, Default)]
pub struct FakeClock(AtomicU64);

// Relaxed: a clock is not what threads synchronise by.
impl FakeClock {
    /// Sets the time, which must not go back.
    pub fn set(&self, now: Time) {
        self.0.store(now.as_nanos(), Ordering::Relaxed);
    }

    /// Moves the time on.
    pub fn advance(&self, span: Duration) {
        let nanos = Time::ZERO.after(span).as_nanos();
        self.0.fetch_add(nanos, Ordering::Relaxed);
    }

    fn now(&self) -> Time {
        Time::from_nanos(self.0.load(Ordering::Relaxed))
    }
}

/// The host of one domain: a clock, and one queue of what was said to any peer.
///
/// In a model both are the engine's ([`crate::sync`]): loom leaves out orders of steps in which it sees nothing shared, and a clock
/// that it did not see would seem to be set at one moment only.
#[derive(Debug, Default)]
pub struct FakeHost {
    /// The clock of leases and of stamps.
    pub clock: FakeClock,
    said: Mutex<VecDeque<(PeerId, Item)>>,
    discards: bool,
    /// Not the engine's: no model looks at it.
    ends: AtomicUsize,
}

impl FakeHost {
    /// A host that drops all messages, and so takes no memory for them. Its clock shows `now`.
    #[must_use]
    pub fn discarding(now: Time) -> Self {
        Self {
            clock: FakeClock(AtomicU64::new(now.as_nanos())),
            discards: true,
            ..Self::default()
        }
    }

    /// Takes all messages, the oldest first.
    pub fn said(&self) -> Vec<(PeerId, Item)> {
        core::mem::take(&mut *self.said.lock()).into()
    }

    /// Takes the oldest message.
    pub fn next_said(&self) -> Option<(PeerId, Item)> {
        self.said.lock().pop_front()
    }

    /// Takes the oldest message to `to`. Older ones to others are dropped, as for peers that are gone.
    pub fn next_said_to(&self, to: PeerId) -> Option<Item> {
        let mut said = self.said.lock();
        core::iter::from_fn(|| said.pop_front())
            .find_map(|(peer, item)| (peer == to).then_some(item))
    }

    /// The number of times that it was told that nobody uses its domain any more.
    pub fn ends(&self) -> usize {
        // Relaxed: a count, on which nothing else depends.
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
        // Relaxed: as in `ends`.
        self.ends.fetch_add(1, Ordering::Relaxed);
    }

    fn rearm(&self) {}
}

/// An in-process network, the host of all its domains: one clock, and a queue for each direction of each session.
///
/// `N` is the test's name for a node. No two sessions have a [`PeerId`] in common.
#[derive(Debug, Default)]
pub struct FakeNetwork<N> {
    /// The clock of all nodes.
    pub clock: FakeClock,
    mail: Mutex<Mail<N>>,
}

#[derive(Debug, Default)]
struct Mail<N> {
    sessions: u64,
    /// The node to which a name of a peer leads, and that node's name for the sender.
    addresses: BTreeMap<PeerId, (N, PeerId)>,
    parties: BTreeMap<PeerId, Party>,
    /// No queue is empty.
    under_way: BTreeMap<PeerId, VecDeque<Item>>,
    looks: VecDeque<(PeerId, Look)>,
    sent: MailCounts,
}

/// The counts of what was sent over a [`FakeNetwork`].
#[derive(Clone, Copy, Debug, Default)]
pub struct MailCounts {
    /// Messages of sessions.
    pub messages: u64,
    /// The returns among these.
    pub returns: u64,
    /// Looks for deadlocks.
    pub looks: u64,
}

impl<N: Copy> FakeNetwork<N> {
    /// Opens a session. Returns the debtor's name for the creditor, and the creditor's for the debtor.
    pub fn connect(&self, debtor: N, creditor: N) -> (PeerId, PeerId) {
        let mut mail = self.mail.lock();
        mail.sessions += 1;
        let (up, down) = (PeerId(2 * mail.sessions), PeerId(2 * mail.sessions + 1));
        mail.addresses.insert(up, (creditor, down));
        mail.addresses.insert(down, (debtor, up));
        (up, down)
    }

    /// Sets the answer of [`Host::party`] for a peer, until its session is cut.
    pub fn introduce(&self, peer: PeerId, party: Party) {
        self.mail.lock().parties.insert(peer, party);
    }

    /// Cuts a session: its messages are lost, also later ones.
    pub fn cut(&self, up: PeerId, down: PeerId) {
        let mut mail = self.mail.lock();
        for peer in [up, down] {
            mail.addresses.remove(&peer);
            mail.parties.remove(&peer);
            mail.under_way.remove(&peer);
        }
    }

    /// The node that is called `peer`, and its name for the other end; `None` once the session is cut.
    pub fn address(&self, peer: PeerId) -> Option<(N, PeerId)> {
        self.mail.lock().addresses.get(&peer).copied()
    }

    /// The peers to which messages are under way, in the order of their numbers.
    pub fn busy(&self) -> Vec<PeerId> {
        self.mail.lock().under_way.keys().copied().collect()
    }

    /// Takes the oldest message to a peer, with its [address](Self::address).
    pub fn next_message(&self, peer: PeerId) -> Option<(N, PeerId, Item)> {
        let mut mail = self.mail.lock();
        let queue = mail.under_way.get_mut(&peer)?;
        let item = queue.pop_front()?;
        if queue.is_empty() {
            mail.under_way.remove(&peer);
        }
        let (to, from) = mail.addresses[&peer];
        Some((to, from, item))
    }

    /// Takes all messages to a peer.
    pub fn take_for(&self, peer: PeerId) -> VecDeque<Item> {
        self.mail.lock().under_way.remove(&peer).unwrap_or_default()
    }

    /// Takes the oldest look for deadlocks.
    pub fn next_look(&self) -> Option<(PeerId, Look)> {
        self.mail.lock().looks.pop_front()
    }

    /// Drops all looks that are under way.
    pub fn lose_looks(&self) {
        self.mail.lock().looks.clear();
    }

    /// The counts of what was sent so far.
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
            mail.under_way.entry(to).or_default().push_back(item);
        }
    }

    fn look(&self, to: PeerId, look: Look) {
        let mut mail = self.mail.lock();
        mail.sent.looks += 1;
        mail.looks.push_back((to, look));
    }

    fn party(&self, peer: PeerId) -> Option<Party> {
        self.mail.lock().parties.get(&peer).copied()
    }

    fn flush(&self, _: PeerId) {}

    fn rearm(&self) {}
}
