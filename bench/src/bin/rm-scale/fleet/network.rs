//! A network in which every packet takes one hop, and which counts the packets and their bytes.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use rm_core::id::Stamp;
use rm_core::time::Time;
use rm_core::view::RootId;
use rm_protocol::session::packet::{Body, Packet};

/// Half a round trip.
pub(super) const HOP: Duration = Duration::from_millis(5);

/// The size of the length that precedes each packet.
const FRAME_HEADER_BYTES: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Address {
    Client(usize),
    Member(RootId),
}

/// A packet on its way.
pub(super) struct Flight {
    pub(super) from: Address,
    pub(super) to: Address,
    pub(super) body: Body,
}

/// The clock that all nodes share.
#[derive(Clone, Debug, Default)]
pub(super) struct Clock(Arc<AtomicU64>);

impl Clock {
    pub(super) fn now(&self) -> Time {
        Time::from_nanos(self.0.load(Ordering::Relaxed))
    }
}

#[derive(Default)]
pub(super) struct Traffic {
    /// The number of packets, except renewals and bare acknowledgments.
    pub(super) messages: u64,
    /// The bytes from each sender to each receiver.
    bytes: HashMap<(Address, Address), u64>,
}

impl Traffic {
    pub(super) fn member_link_max(&self) -> u64 {
        self.link_max(|link| matches!(link, (Address::Member(_), Address::Member(_))))
    }

    pub(super) fn client_link_max(&self) -> u64 {
        self.link_max(|link| matches!(link, (Address::Client(_), _) | (_, Address::Client(_))))
    }

    fn link_max(&self, is_counted: fn(&(Address, Address)) -> bool) -> u64 {
        let links = self.bytes.iter().filter(|(link, _)| is_counted(link));
        links.map(|(_, &bytes)| bytes).max().unwrap_or(0)
    }
}

#[derive(Default)]
pub(super) struct Network {
    pub(super) clock: Clock,
    pub(super) traffic: Traffic,
    flights: Vec<Flight>,
    buffer: BytesMut,
}

impl Network {
    pub(super) fn now(&self) -> Time {
        self.clock.now()
    }

    pub(super) fn send(&mut self, from: Address, to: Address, epoch: u32, body: Body) {
        let nanos = self.now().as_nanos();
        let packet = Packet {
            epoch,
            stamp: Stamp(nanos),
            wall_nanos: nanos,
            body,
        };
        self.buffer.clear();
        rm_wire::encode(&packet, &mut self.buffer).expect("the packet is within the limits");

        self.traffic.messages += u64::from(!is_timed(&packet.body));
        let link = self.traffic.bytes.entry((from, to)).or_default();
        *link += FRAME_HEADER_BYTES + self.buffer.len() as u64;

        let body = packet.body;
        self.flights.push(Flight { from, to, body });
    }

    /// Advances the clock by one hop, and returns the packets that arrive.
    pub(super) fn advance(&mut self) -> Vec<Flight> {
        self.clock
            .0
            .fetch_add(HOP.as_nanos() as u64, Ordering::Relaxed);
        std::mem::take(&mut self.flights)
    }
}

/// Returns `true` for the packets whose number depends on the time that passes.
const fn is_timed(body: &Body) -> bool {
    match body {
        Body::Data { items, .. } => items.is_empty(),
        Body::Renew { .. } | Body::RenewAck { .. } | Body::RenewIdle { .. } => true,
        _ => false,
    }
}
