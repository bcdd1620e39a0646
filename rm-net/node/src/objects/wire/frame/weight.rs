//! Flow control, which estimates each request's memory use and limits the total per connection.
//!
//! Requests are divided into three *lanes* (transactions, queries and control requests), each with
//! its own capacity. Waiting transactions therefore never block a read, and neither of these blocks
//! a request that ends a transaction. A request uses capacity until it is answered. Clients compute
//! the same memory estimates (*weights*) as servers, and wait for capacity before sending.

use std::sync::Arc;

use prost::Message as _;
use tokio::sync::Semaphore;

use crate::objects::wire::pb::request::Question;
use crate::objects::wire::{READ_BYTES_MAX, VALUE_BYTES_MAX, pb};

/// The size in bytes of the unit in which request weights and connection capacities are measured.
pub(crate) const UNIT_BYTES: usize = 1 << 10;
/// A connection's capacity in units of `UNIT_BYTES`, equal to 64 MiB. The limit applies separately
/// to transactions, queries and query answers.
pub(crate) const CAPACITY: u32 = 65_536;
/// Maximum number of unanswered control requests, such as those that abort or confirm a
/// transaction.
const CONTROL_MAX: u32 = 256;
/// The memory that a step or key occupies in addition to its encoded bytes.
const ELEMENT_BYTES: usize = 256;
/// The approximate size of one page of a list.
pub(crate) const PAGE_BYTES: usize = 4 << 20;
/// The approximate size of one chunk of a backup.
const CHUNK_BYTES: usize = 2 << 20;

/// A category of requests that has its own flow-control capacity on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestLane {
    /// Transactions, which may wait for minutes.
    Transactions,
    /// Reads and operators' requests, which wait for seconds at most.
    Queries,
    /// Requests that abort or confirm a transaction, and refusals. These never wait for another
    /// request.
    Control,
}

/// One semaphore per request category, tracking the free capacity of a connection.
#[derive(Debug)]
pub(crate) struct RequestLanes([Arc<Semaphore>; 3]);

impl RequestLanes {
    pub(crate) fn new() -> Self {
        let lane = |units: u32| Arc::new(Semaphore::new(units as usize));
        Self([CAPACITY, CAPACITY, CONTROL_MAX].map(lane))
    }

    pub(crate) fn of(&self, lane: RequestLane) -> Arc<Semaphore> {
        Arc::clone(&self.0[lane as usize])
    }

    /// Fails all current and future waits for capacity.
    pub(crate) fn close(&self) {
        self.0.iter().for_each(|lane| lane.close());
    }
}

/// The memory that a request needs, in units of [`UNIT_BYTES`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestWeight {
    pub(crate) lane: RequestLane,
    /// The memory for the request itself and for an answer of similar size.
    pub(crate) request: u32,
    /// The memory for the largest possible answer, or 0 if the request returns no stored data.
    pub(crate) answer: u32,
}

impl RequestWeight {
    pub(crate) fn of(query: &Question) -> Self {
        let values = |count: usize| count.saturating_mul(VALUE_BYTES_MAX).min(READ_BYTES_MAX);
        let (lane, elements, answer_bytes) = match query {
            Question::Withdraw(_) | Question::Confirm(_) => (RequestLane::Control, 0, 0),
            Question::Run(run) => {
                let parts = run.parts.iter().filter_map(|part| part.part.as_ref());
                let steps = parts.flat_map(|part| &part.steps);
                let is_read =
                    |step: &&pb::Step| matches!(step.operation, Some(pb::step::Operation::Read(_)));
                let reads = steps.clone().filter(is_read).count();
                (RequestLane::Transactions, steps.count(), values(reads))
            }
            Question::Read(read) => {
                let keys = read.keys.len();
                (RequestLane::Queries, keys, values(keys))
            }
            Question::Find(_) | Question::Marks(_) | Question::Pending(_) => {
                (RequestLane::Queries, 0, PAGE_BYTES)
            }
            Question::Maintenance(_) => (RequestLane::Queries, 0, CHUNK_BYTES),
            Question::Outcome(_) | Question::Settle(_) => (RequestLane::Queries, 0, 0),
        };
        Self {
            lane,
            request: units(query.encoded_len() + elements * ELEMENT_BYTES),
            answer: units(answer_bytes),
        }
    }
}

/// Returns the estimated memory use of a server-to-server message, in units of `UNIT_BYTES`.
pub(crate) fn of_message(message: &pb::Message) -> u32 {
    let elements = match &message.say {
        Some(pb::message::Say::Lock(lock)) => lock.part.as_ref().map_or(0, |part| part.steps.len()),
        Some(pb::message::Say::Locked(locked)) => locked.seen.len(),
        _ => 0,
    };
    units(message.encoded_len() + (1 + elements) * ELEMENT_BYTES)
}

/// Converts bytes to units. The result is capped at a connection's capacity, so that any request
/// fits on an idle connection.
pub(crate) fn units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT_BYTES)).map_or(CAPACITY, |units| units.min(CAPACITY))
}
