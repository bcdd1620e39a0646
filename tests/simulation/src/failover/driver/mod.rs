//! The driver of a simulated node. It passes packets, clock readings and timer events between the
//! production state machines, and decides only when to dial.
//!
//! This module also serves as a specification for real drivers. Every process has a *borrower* (its
//! debtor side), and a cluster member also has a *lender* (its creditor side). The borrower and the
//! lender each have their own `Domain` and their own connections, and they follow these rules:
//!
//! * **Headers.** Every packet identifies its sender's view. The view itself is sent on a
//!   connection before the first packet of that view ([`Line::say`]), so a receiver never sees a
//!   view that it has not adopted.
//! * **Ordering.** A domain's outgoing messages are moved into the sessions before anything else
//!   happens. The sessions' packets are sent after their effects have been processed.
//! * **Views.** A process adopts every view that it learns of, from any source, in both the
//!   borrower and the lender.
//! * **Connections.** Connections can break at any time. A session continues on the next
//!   connection.

mod backlog;
mod borrower;
mod lender;
mod relayed;

use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) use self::backlog::Backlog;
use self::backlog::Capacity;
pub(super) use self::borrower::Borrowing;
pub(super) use self::lender::Lending;
pub(super) use self::relayed::RelayedClient;
use rm_core::credit::Opaque;
use rm_core::handover::report::ReportedLedger;
use rm_core::id::{Incarnation, LoanId, ResourceKey, Stamp};
use rm_core::item::Item;
use rm_core::ledger::{LedgerLoan, LoanHolder};
use rm_core::message::{Claim, Message};
use rm_core::view::{RootId, View};
use rm_protocol::session::Window;
use rm_protocol::session::packet::{Body, Packet};

use super::invariants::Denial;
use super::network::ConnectionId;

/// A human-readable description of a violation.
#[derive(Debug)]
pub(super) struct Fault(pub(super) String);

/// A network operation requested by a process.
#[derive(Debug)]
pub(super) enum Out {
    Connect(ConnectionId, RootId),
    /// A message from the first member to the second, sent through the coordinator.
    Detour(RootId, RootId, Box<Body>),
    Close(super::network::Side, ConnectionId),
    Packet(super::network::Side, ConnectionId, Box<Packet>),
}

/// The network operations requested by all processes, along with the trace and the counters.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pub(super) list: Vec<Out>,
    pub(super) connections: u64,
    /// The human-readable trace, if tracing is enabled.
    pub(super) trace: Option<Vec<String>>,
    pub(super) counts: super::report::Counts,
    /// The resources for which a new root confirmed the current process's loan during this
    /// simulation step.
    pub(super) carried: Vec<ResourceKey>,
    /// The members that have handed everything over to others.
    pub(super) handed_over: Vec<RootId>,
    /// The members that have started without the resource type.
    pub(super) untyped_roots: Vec<RootId>,
    /// What has happened to claims during this simulation step.
    pub(super) claims: Vec<(ResourceKey, ClaimEvent)>,
    /// The resources whose loans a root has merged for its successor during this simulation step.
    pub(super) merged: Vec<ResourceKey>,
    /// The requests that have failed during this simulation step.
    pub(super) denials: Vec<Denial>,
    /// The debtors of the sessions whose send window has overflowed during this simulation step.
    pub(super) overrun: Vec<Incarnation>,
    /// Whether a root has renewed orphaned loans during this simulation step.
    pub(super) has_renewed_orphans: bool,
    /// The debtors whose latest want for a resource was an increment.
    pub(super) incrementing: BTreeSet<(Incarnation, ResourceKey)>,
}

/// A step in the handling of a claim.
#[derive(Debug)]
pub(super) enum ClaimEvent {
    /// A root has received the claim.
    Received(Claim<Opaque>),
    /// A root has confirmed a claim.
    Confirmed(Confirmation),
    /// The debtor has given up its loan, because the root `by` has refused the claim.
    Refused { loan: LoanId, by: RootId },
}

/// A root's confirmation of the loan `old` under the ID `new`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Confirmation {
    pub(super) old: LoanId,
    pub(super) new: LoanId,
}

impl Outbox {
    /// Records a message that a root sends to a debtor.
    fn on_decision(&mut self, item: &Item) {
        if let Message::Claimed(claimed) = &item.message {
            let event = ClaimEvent::Confirmed(Confirmation {
                old: claimed.old,
                new: claimed.loan,
            });
            self.claims.push((item.key.clone(), event));
        }
    }

    /// Counts the waits that a message from another member hands over.
    fn on_member_message(&mut self, body: &Body) {
        let Body::Report(report) = body else {
            return;
        };
        if report.past.iter().any(|past| past.is_listed) {
            self.count("inherited wait");
        }
        if report.books.iter().any(|ledger| ledger.is_listed) {
            self.count("inherited unknown loan");
        }
        self.on_ledgers(&report.books);
    }

    /// Records the ledgers that no longer name the holders of their loans.
    fn on_ledgers(&mut self, ledgers: &[ReportedLedger]) {
        let is_merged =
            |loan: &LedgerLoan<_>| loan.lessee == LoanHolder::Unknown && loan.id.is_some();
        for ledger in ledgers {
            if ledger.book.loans.iter().any(is_merged) {
                self.count("merged ledger");
                self.merged.push(ledger.key.clone());
            }
        }
    }

    fn on_overrun(&mut self, debtor: Incarnation) {
        self.counts.overruns += 1;
        self.overrun.push(debtor);
    }

    /// Counts one occurrence of a fault or behavior.
    pub(super) fn count(&mut self, name: &'static str) {
        *self.counts.faults.entry(name).or_default() += 1;
    }

    /// Records a message that a root receives from `debtor`.
    fn on_request(&mut self, debtor: Incarnation, item: &Item) {
        let sender = (debtor, item.key.clone());
        match &item.message {
            Message::Want(want) if want.is_increment => {
                self.count("increment");
                self.incrementing.insert(sender);
            }
            Message::Want(_) => _ = self.incrementing.remove(&sender),
            Message::Claim(claim) => {
                if self.incrementing.remove(&sender) {
                    self.count("move during increments");
                }
                let event = ClaimEvent::Received(claim.clone());
                self.claims.push((item.key.clone(), event));
            }
            _ => {}
        }
    }

    pub(super) fn note(&mut self, words: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(words());
        }
    }

    /// Updates the counters for a message received from a root.
    fn on_answer(&mut self, item: &Item) {
        self.counts.on_answer(&item.message);
        if let Message::Claimed(claimed) = &item.message
            && claimed.limit > 0
        {
            self.carried.push(item.key.clone());
        }
    }

    fn connect(&mut self, root: RootId) -> ConnectionId {
        self.connections += 1;
        let id = ConnectionId(self.connections);
        self.list.push(Out::Connect(id, root));
        id
    }
}

/// The send window sizes for all sessions in one simulation run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Windows {
    pub(super) window: Window,
    pub(super) batch: Window,
}

/// One end of a connection, with the epoch of the last view sent on it.
#[derive(Clone, Copy, Debug)]
struct Line {
    side: super::network::Side,
    id: ConnectionId,
    told: u32,
    capacity: Capacity,
}

/// The sender's view and timestamp, which go into a packet's header.
#[derive(Clone, Copy, Debug)]
struct PacketHeader<'a> {
    view: Option<&'a Arc<View>>,
    stamp: Stamp,
}

impl Line {
    fn new(side: super::network::Side, id: ConnectionId) -> Self {
        Self {
            side,
            id,
            told: 0,
            capacity: Capacity::default(),
        }
    }

    /// Sends the current view unless it has already been sent on this connection.
    fn tell(&mut self, header: PacketHeader<'_>, out: &mut Outbox) {
        if let Some(view) = header.view
            && view.epoch() > self.told
        {
            self.told = view.epoch();
            self.put(header, Body::View(Arc::clone(view)), out);
        }
    }

    fn say(&mut self, header: PacketHeader<'_>, body: Body, out: &mut Outbox) {
        self.tell(header, out);
        self.put(header, body, out);
    }

    fn put(self, header: PacketHeader<'_>, body: Body, out: &mut Outbox) {
        let packet = Packet {
            epoch: header.view.map_or(0, |view| view.epoch()),
            stamp: header.stamp,
            wall_nanos: 0,
            body,
        };
        out.list
            .push(Out::Packet(self.side, self.id, Box::new(packet)));
    }

    fn close(self, out: &mut Outbox) {
        out.list.push(Out::Close(self.side, self.id));
    }
}
