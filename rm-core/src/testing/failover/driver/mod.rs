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

use std::sync::Arc;

pub(super) use self::backlog::Backlog;
use self::backlog::Capacity;
pub(super) use self::borrower::Borrowing;
pub(super) use self::lender::Lending;
pub(super) use self::relayed::RelayedClient;
use super::network::ConnectionId;
use crate::id::{ResourceKey, Stamp};
use crate::message::Message;
use crate::session::Window;
use crate::session::packet::{Body, Item, Packet};
use crate::view::{RootId, View};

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
}

impl Outbox {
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
