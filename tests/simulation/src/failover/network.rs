//! Simulated connections between processes. A connection is ordered and reliable until it breaks.
//!
//! Each direction has its own delay and can be partitioned. Packets sent during a partition arrive
//! after it heals, unless the connection has broken. A broken connection may have delivered any
//! prefix of the packets in flight. Each end detects the break at a different time, or never if the
//! other host is down.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rm_core::testing::random::Random;
use rm_core::time::Time;
use rm_core::view::{RootId, View};
use rm_protocol::session::packet::{Body, Packet};

/// The longest delay that is no fault.
const PROMPT_MAX: Duration = Duration::from_millis(100);

/// The ID of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ConnectionId(pub(super) u64);

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Debtor = 0,
    Creditor = 1,
}

impl Side {
    const fn other(self) -> Self {
        match self {
            Self::Debtor => Self::Creditor,
            Self::Creditor => Self::Debtor,
        }
    }
}

/// A network event that arrives at a process.
#[derive(Clone, Debug)]
pub(super) enum Arrival {
    /// An event at the process's end of a connection.
    At(Side, ConnectionId, ConnectionEvent),
    /// A message from the first member to the second, sent through the coordinator.
    Detour(RootId, RootId, Box<Body>),
    /// A query for the current view.
    Ask { from: usize },
    /// The response to a view query.
    ViewReply(Arc<View>),
}

/// An event on a connection.
#[derive(Clone, Debug)]
pub(super) enum ConnectionEvent {
    /// The connection was closed or broke.
    Broken,
    /// The connection was established.
    Connect,
    /// A packet arrived.
    Packet(Box<Packet>),
}

#[derive(Clone, Debug)]
struct End {
    process: usize,
    /// A number that distinguishes restarts of the process.
    incarnation: u32,
    /// The arrival time of the last queued event. Later events must not arrive before this time.
    last: Time,
    is_closed: bool,
    /// Whether the connection has broken. Packets sent afterwards are lost, even if neither end has
    /// noticed yet.
    is_broken: bool,
    /// The events in flight to this end.
    queue: VecDeque<ConnectionEvent>,
}

#[derive(Debug)]
struct InTransit {
    from: usize,
    to: usize,
    cargo: TransitPayload,
}

#[derive(Debug)]
enum TransitPayload {
    /// The next queued event for the given end of a connection.
    Next(Side, ConnectionId),
    /// The host at the given end detects that the connection is broken.
    Notice(Side, ConnectionId),
    /// A connectionless message.
    Loose(Arrival),
}

/// The distribution of message delays.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delays {
    pub(super) usual: Duration,
    pub(super) rare: Duration,
    pub(super) rare_percent: u32,
}

/// The simulated network, with all connections and messages in flight.
#[derive(Debug)]
pub(super) struct Network {
    random: Random,
    pub(super) delays: Delays,
    flights: BTreeMap<(Time, u64), InTransit>,
    connections: BTreeMap<ConnectionId, [End; 2]>,
    counter: u64,
    /// For each sender and receiver, the time until which traffic is blocked.
    cut: Vec<Vec<Time>>,
    /// For each sender and receiver, the time until which a packet is unusually late.
    slow: Vec<Vec<Time>>,
}

impl Network {
    pub(super) fn new(processes: usize, delays: Delays, random: Random) -> Self {
        Self {
            random,
            delays,
            flights: BTreeMap::new(),
            connections: BTreeMap::new(),
            counter: 0,
            cut: vec![vec![Time::ZERO; processes]; processes],
            slow: vec![vec![Time::ZERO; processes]; processes],
        }
    }

    pub(super) fn next_at(&self) -> Option<Time> {
        self.flights.first_key_value().map(|((at, _), _)| *at)
    }

    /// Blocks traffic from `from` to `to` until `until`.
    pub(super) fn cut(&mut self, from: usize, to: usize, until: Time) {
        if from != to {
            let cut = &mut self.cut[from][to];
            *cut = until.max(*cut);
        }
    }

    pub(super) fn is_cut(&self, now: Time, from: usize, to: usize) -> bool {
        now < self.cut[from][to]
    }

    /// Returns `true` if a packet from `from` to `to` is unusually late, or was just lost.
    pub(super) fn is_slow(&self, now: Time, from: usize, to: usize) -> bool {
        now < self.slow[from][to]
    }

    /// Returns `true` if packets pass promptly between two processes, in both directions.
    pub(super) fn is_clear(&self, now: Time, one: usize, other: usize) -> bool {
        let is_impaired = |from, to| self.is_cut(now, from, to) || self.is_slow(now, from, to);
        !is_impaired(one, other) && !is_impaired(other, one)
    }

    /// Heals all partitions, and ends the rare delays.
    pub(super) fn repair(&mut self, now: Time) {
        self.delays.rare_percent = 0;
        for cut in self.cut.iter_mut().chain(&mut self.slow).flatten() {
            *cut = now.min(*cut);
        }
        // Deliver the delayed messages soon, preserving their order.
        let flights = core::mem::take(&mut self.flights);
        let soon = now.after(self.delays.usual);
        for ((at, _), flight) in flights {
            self.put(at.min(soon), flight);
        }
        for end in self.connections.values_mut().flatten() {
            end.last = end.last.min(soon);
        }
    }

    /// Opens a connection between two processes.
    pub(super) fn connect(&mut self, now: Time, id: ConnectionId, ends: [(usize, u32); 2]) {
        let ends = ends.map(|(process, incarnation)| End {
            process,
            incarnation,
            last: now,
            is_closed: false,
            is_broken: false,
            queue: VecDeque::new(),
        });
        self.connections.insert(id, ends);
        self.send(now, id, Side::Debtor, ConnectionEvent::Connect);
    }

    /// Sends an event over a connection.
    pub(super) fn send(&mut self, now: Time, id: ConnectionId, from: Side, what: ConnectionEvent) {
        let delay = self.delay();
        let Some(ends) = self.connections.get_mut(&id) else {
            return;
        };
        let sender = ends[from as usize].process;
        let end = &mut ends[from.other() as usize];
        if end.is_broken && !matches!(what, ConnectionEvent::Broken) {
            return;
        }
        let delay = if sender == end.process {
            delay / 16
        } else {
            delay
        };
        if delay > PROMPT_MAX {
            let slow = &mut self.slow[sender][end.process];
            *slow = now.after(delay).max(*slow);
        }
        let at = now.after(delay).max(end.last);
        end.last = at;
        end.queue.push_back(what);
        let flight = InTransit {
            from: sender,
            to: end.process,
            cargo: TransitPayload::Next(from.other(), id),
        };
        self.put(at, flight);
    }

    /// Closes one end of a connection. The other end sees the close after the packets sent before
    /// it.
    pub(super) fn close(&mut self, now: Time, id: ConnectionId, side: Side) {
        if let Some(ends) = self.connections.get_mut(&id) {
            ends[side as usize].is_closed = true;
            if ends.iter().all(|end| end.is_closed) {
                self.connections.remove(&id);
            } else {
                self.send(now, id, side, ConnectionEvent::Broken);
            }
        }
    }

    /// Sends a connectionless message, which may be lost.
    pub(super) fn post(&mut self, now: Time, from: usize, to: usize, arrival: Arrival) {
        let delay = self.delay();
        if now >= self.cut[from][to] && !self.random.percent(5) {
            let cargo = TransitPayload::Loose(arrival);
            self.put(now.after(delay), InTransit { from, to, cargo });
        }
    }

    /// Breaks a connection and drops some of the packets in flight.
    pub(super) fn break_one(&mut self, now: Time, id: ConnectionId) {
        for side in [Side::Debtor, Side::Creditor] {
            let keeps = self.random.below(6) as usize;
            if let Some(ends) = self.connections.get_mut(&id) {
                let end = &mut ends[side as usize];
                end.queue.truncate(keeps);
                end.is_broken = true;
            }
            self.notice(now, id, side);
        }
    }

    /// Breaks all connections of a process.
    pub(super) fn break_all(&mut self, now: Time, process: usize) {
        let is_its = |ends: &[End; 2]| ends.iter().any(|end| end.process == process);
        let all = self.connections.iter().filter(|(_, ends)| is_its(ends));
        let all: Vec<_> = all.map(|(&id, _)| id).collect();
        for id in all {
            self.break_one(now, id);
        }
    }

    /// Schedules the moment at which the host at `side` detects that the connection is broken.
    fn notice(&mut self, now: Time, id: ConnectionId, side: Side) {
        let delay = self.delay() * 4;
        let Some(ends) = self.connections.get(&id) else {
            return;
        };
        let end = &ends[side as usize];
        if !end.is_closed {
            // The connection is useless until this end has noticed the break.
            let slow = &mut self.slow[ends[side.other() as usize].process][end.process];
            *slow = now.after(delay.max(PROMPT_MAX)).max(*slow);

            let flight = InTransit {
                from: end.process,
                to: end.process,
                cargo: TransitPayload::Notice(side, id),
            };
            self.put(now.after(delay), flight);
        }
    }

    /// Returns a random connection, if any exists.
    pub(super) fn any(&mut self) -> Option<ConnectionId> {
        let which = self.random.below(self.connections.len() as u64);
        self.connections.keys().nth(which as usize).copied()
    }

    /// Closes the connections of a dead process. If its host is still up (`is_told`), the peers are
    /// notified.
    pub(super) fn forget(&mut self, now: Time, process: usize, is_told: bool) {
        // The next process has not asked for these views.
        self.flights.retain(|_, flight| {
            let is_reply = matches!(flight.cargo, TransitPayload::Loose(Arrival::ViewReply(_)));
            !is_reply || flight.to != process
        });

        let mut others = Vec::new();
        for (&id, ends) in &mut self.connections {
            for side in [Side::Debtor, Side::Creditor] {
                if ends[side as usize].process == process {
                    ends[side as usize].is_closed = true;
                    others.push((id, side.other()));
                }
            }
        }
        for (id, side) in others {
            if is_told {
                self.notice(now, id, side);
            }
        }
        let is_dead = |ends: &[End; 2]| ends.iter().all(|end| end.is_closed);
        self.connections.retain(|_, ends| !is_dead(ends));
    }

    /// Delivers the next event and returns it with its destination process. `lives` returns the
    /// number that identifies a process's current restart, or `None` if the process is dead.
    pub(super) fn step(
        &mut self,
        lives: impl Fn(usize) -> Option<u32>,
    ) -> Option<(usize, Arrival)> {
        let ((at, _), flight) = self.flights.pop_first()?;
        let until = self.cut[flight.from][flight.to];
        let incarnation = lives(flight.to);
        let (side, id) = match flight.cargo {
            TransitPayload::Loose(arrival) => return incarnation.map(|_| (flight.to, arrival)),
            TransitPayload::Next(..) if at < until => {
                self.put(until, flight);
                return None;
            }
            TransitPayload::Next(side, id) => (side, id),
            TransitPayload::Notice(side, id) => {
                let end = &mut self.connections.get_mut(&id)?[side as usize];
                end.queue.clear();
                end.queue.push_back(ConnectionEvent::Broken);
                (side, id)
            }
        };
        let ends = self.connections.get_mut(&id)?;
        let end = &mut ends[side as usize];
        let what = end.queue.pop_front()?;
        if end.is_closed || incarnation != Some(end.incarnation) {
            // If the process has restarted, its host resets the connection.
            if incarnation.is_some() && !matches!(what, ConnectionEvent::Broken) {
                self.notice(at, id, side.other());
            }
            return None;
        }
        if let ConnectionEvent::Broken = what {
            end.is_closed = true;
            if ends.iter().all(|end| end.is_closed) {
                self.connections.remove(&id);
            }
        }
        Some((flight.to, Arrival::At(side, id, what)))
    }

    fn put(&mut self, at: Time, flight: InTransit) {
        self.counter += 1;
        self.flights.insert((at, self.counter), flight);
    }

    fn delay(&mut self) -> Duration {
        let is_rare = self.random.percent(self.delays.rare_percent);
        let most = if is_rare {
            self.delays.rare
        } else {
            self.delays.usual
        };
        let nanos = most.as_nanos() as u64;
        Duration::from_nanos(1 + self.random.below(nanos))
    }
}
