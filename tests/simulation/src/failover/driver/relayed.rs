//! A client that borrows through the process's borrower, which then acts as a relay.
//!
//! Both have one clock, and exchange a burst of messages without a delay. The client's session is
//! reduced to its lease, which the relay's domain limits.

use core::time::Duration;
use std::sync::Arc;

use rm_core::driver::Driver;
use rm_core::error::LostReason;
use rm_core::id::PeerId;
use rm_core::item::Item;
use rm_core::message::Message;
use rm_core::runtime::{Domain, Host as _, LeaseDeadline};
use rm_core::time::Time;
use rm_protocol::cluster::borrower::Debtors;

use super::super::extras::is_idle_recall;
use super::super::fake_host::DriftingHost;
use super::super::plan::LEASE;
use super::{Fault, Outbox};

const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of messages in one instant. Without a pause after them, no timer or other message
/// could end an exchange that repeats itself.
const BURST_MAX: u32 = 1_000;

/// The pause after a full burst.
const PAUSE: Duration = Duration::from_millis(10);

/// Maximum number of consecutive full bursts. They outlast the wait of an expired request for its
/// denial, so more of them indicate a livelock.
const BURSTS_MAX: u32 = 100;

/// The ID before that of the first session. The relay's own sessions have lower IDs.
const FIRST_PEER: u64 = 1 << 32;

#[derive(Debug)]
pub(in crate::failover) struct RelayedClient {
    pub(crate) domain: Domain,
    /// The relay's ID for the client. The client's ID for the relay is the next number.
    peer: PeerId,
    lease: Option<Arc<LeaseDeadline>>,
    renew_at: Time,
    host: Arc<DriftingHost>,
    burst: Burst,
}

/// The messages of the latest instant in which the relay or the client has sent any.
#[derive(Debug, Default)]
struct Burst {
    at: Time,
    delivered: u32,
    /// The messages that exceed [`BURST_MAX`], with their receivers.
    delayed: Vec<(PeerId, Item)>,
    /// The number of full bursts that have directly preceded this one.
    repetitions: u32,
}

impl RelayedClient {
    /// Creates a client whose `domain` has the same host as its relay.
    pub(crate) fn new(domain: Domain, host: Arc<DriftingHost>) -> Self {
        Self {
            host,
            domain,
            peer: PeerId(FIRST_PEER),
            lease: None,
            renew_at: Time::ZERO,
            burst: Burst::default(),
        }
    }

    const fn relay_id(&self) -> PeerId {
        PeerId(self.peer.0 + 1)
    }

    /// Delivers a message to its receiver, or delays the message if the current burst is full.
    pub(super) fn send(
        &mut self,
        now: Time,
        relay: &Domain,
        (to, item): (PeerId, Item),
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        if self.burst.at != now && self.burst.delayed.is_empty() {
            self.burst = Burst {
                at: now,
                ..Burst::default()
            };
        }
        if self.burst.delivered == BURST_MAX {
            self.burst.delayed.push((to, item));
            return Ok(());
        }

        self.burst.delivered += 1;
        self.deliver(relay, to, item, out)
    }

    /// Sends the delayed messages once their pause has ended.
    pub(super) fn resume(
        &mut self,
        now: Time,
        relay: &Domain,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        if now < self.resume_at() {
            return Ok(());
        }

        let former = core::mem::take(&mut self.burst);
        (self.burst.at, self.burst.repetitions) = (now, former.repetitions + 1);
        if self.burst.repetitions > BURSTS_MAX {
            return Err(Fault("a relay and its client never stop sending".into()));
        }

        out.count("full burst at a relay");
        let mut delayed = former.delayed.into_iter();
        delayed.try_for_each(|message| self.send(now, relay, message, out))
    }

    fn resume_at(&self) -> Time {
        match self.burst.delayed.is_empty() {
            true => Time::MAX,
            false => self.burst.at.after(PAUSE),
        }
    }

    /// Delivers a message if it belongs to the current session.
    fn deliver(
        &self,
        relay: &Domain,
        to: PeerId,
        item: Item,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        if is_increment(&item) {
            out.count("increment to a relay");
        } else if is_idle_recall(&item.message) {
            out.count("idle recall from a relay");
        }

        let receiver = if to == self.peer { "client" } else { "relay" };
        out.note(|| format!("    to the {receiver}: {}: {:?}", item.key, item.message));
        let delivered = match self.lease {
            Some(_) if to == self.peer => Driver::of(&self.domain).deliver(self.relay_id(), item),
            Some(_) if to == self.relay_id() => Driver::of(relay).deliver(self.peer, item),
            Some(_) | None => Ok(()),
        };
        delivered.map_err(|violation| Fault(format!("a relay or its client {violation}")))
    }

    pub(super) fn on_time(&mut self, now: Time, relay: &Domain) {
        Driver::of(&self.domain).on_deadline(now);
        if self.lease.take_if(|lease| !lease.is_good(now)).is_some() {
            Driver::of(&(self.domain)).on_creditor_down(self.relay_id(), LostReason::LeaseExpired);
            Driver::of(relay).on_debtor_down(self.peer);
            self.peer = PeerId(self.peer.0 + 2);
        }
        if now < self.renew_at {
            return;
        }

        self.renew_at = now.after(RENEWAL_INTERVAL);
        Driver::of(relay).review_leases();
        let deadline = now.after(
            Driver::of(relay)
                .lease_for(self.peer, LEASE)
                .unwrap_or_default(),
        );
        match &self.lease {
            _ if deadline == now || self.host.is_stranded(self.peer) => {}
            Some(lease) => _ = lease.extend(deadline),
            None => {
                let lease = Arc::new(LeaseDeadline::until(deadline));
                self.lease = Some(Arc::clone(&lease));
                Driver::of(&self.domain).on_creditor_up(self.relay_id(), lease);
            }
        }
    }

    pub(super) fn next_tick(&self) -> Time {
        let deadline = Driver::of(&self.domain)
            .next_deadline()
            .unwrap_or(Time::MAX);
        deadline.min(self.renew_at).min(self.resume_at())
    }
}

pub(super) const fn is_increment(item: &Item) -> bool {
    matches!(&item.message, Message::Want(want) if want.is_increment)
}

impl Debtors for RelayedClient {
    type Debtor = PeerId;

    fn dismissed(&self) -> Vec<PeerId> {
        Vec::from_iter(self.host.is_stranded(self.peer).then_some(self.peer))
    }

    fn dismiss_all(&self) -> Vec<PeerId> {
        self.host.on_debtor_stranded(self.peer);
        self.dismissed()
    }

    fn has_left(&self, debtor: &PeerId) -> bool {
        self.peer != *debtor
    }
}
