//! Deadlock probe scheduling: how often a request sends a probe, and how many probes a node
//! forwards.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use smallvec::SmallVec;

use super::budget::ProbeBudget;
use super::{EXAMINED_MAX, LOOKS_MAX, Link, Look};
use crate::id::{Order, PeerId};
use crate::time::Time;

/// How long a request waits before it sends its first probe.
pub const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// Maximum interval between two probes of the same request.
pub const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Maximum number of probes that a node remembers in order to avoid visiting a request twice.
const SEEN_MAX: usize = 1_024;

/// Maximum number of requests that one probe visits on a node.
const REQUESTS_MAX: usize = 256;

/// Maximum number of queries that one probe sends to a node's neighbors.
const QUESTIONS_MAX: usize = 1_024;

/// Maximum number of confirmation probes that a node can have in flight.
const SECONDS_MAX: usize = 256;

/// Returns the delay before a request's next probe, given how many it has already sent. The delays
/// are 1, 2, 4, 8 and 16 seconds, and then 30 seconds.
#[must_use]
pub fn pause(looks: u32) -> Duration {
    let pause = FIRST_PAUSE.saturating_mul(1 << looks.min(5));
    pause.min(PAUSE_MAX)
}

/// A node's bookkeeping for deadlock probes, as a pure state machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Patrol {
    /// The number of the last probe that this node started.
    number: u64,
    /// The budget for probes of debtors and of this node's own requests.
    examined: ProbeBudget<EXAMINED_MAX>,
    /// The budget for probes that go to a creditor.
    upstream: ProbeBudget<LOOKS_MAX>,
    /// The visits of recent initial probes, keyed by sending transaction and probe number.
    seen: BTreeMap<(Order, u64), LookTrail>,
    /// The keys of `seen`, oldest first.
    ages: VecDeque<(Order, u64)>,
    /// This node's in-flight confirmation probes, oldest first.
    seconds: VecDeque<(u64, Vec<Link>)>,
}

/// The record of one probe's visits on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct LookTrail {
    /// The requests that the probe has visited.
    requests: SmallVec<[Order; 2]>,
    /// Hashes of the queries that the probe has sent to neighbors.
    asked: BTreeSet<u64>,
}

impl Patrol {
    /// Allocates a number for a new probe from this node.
    pub const fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    /// Takes one probe from the common pool of [`LOOKS_MAX`] per second, without regard to fair
    /// shares. Returns `false` if the pool is empty.
    pub const fn has_room(&mut self, now: Time) -> bool {
        self.upstream.take_from_pool(now)
    }

    /// Returns `true` if the node may examine another probe of a debtor, or of its own (`None`).
    pub(crate) fn may_examine(&mut self, now: Time, from: Option<PeerId>) -> bool {
        self.examined.admit(now, from)
    }

    /// Returns `true` if the node may send a creditor another probe on behalf of `from`.
    pub(crate) fn may_send_upstream(&mut self, now: Time, from: Option<PeerId>) -> bool {
        self.upstream.admit(now, from)
    }

    /// Returns `true` if an initial probe may continue through `request`. Each request is admitted
    /// only once.
    pub fn admits(&mut self, look: &Look, request: Order) -> bool {
        let requests = &mut self.seen_by(look).requests;
        let is_new = requests.len() < REQUESTS_MAX && !requests.contains(&request);
        if is_new {
            requests.push(request);
        }
        is_new
    }

    /// Returns `true` if an initial probe may be sent to the neighbor `to`. A probe sends the same
    /// query to a neighbor only once, even on behalf of different requests. For a creditor, the
    /// query includes the `want` that represents the request there.
    pub fn admits_to(&mut self, look: &Look, to: PeerId, want: Option<&Order>) -> bool {
        let at = look.at();
        let mut question = Vec::with_capacity(64);
        question.extend(to.0.to_le_bytes());
        question.extend(at.type_id.0.to_le_bytes());
        for order in look.behind.iter().chain(want) {
            question.extend(order.party.node.0.to_le_bytes());
            question.extend(order.party.boot.0.to_le_bytes());
            question.extend(order.seq.to_le_bytes());
        }
        question.push(look.level.0.len() as u8);
        question.extend(&look.level.0);
        question.extend(at.key.as_bytes());
        let question = xxhash_rust::xxh3::xxh3_64(&question);
        let asked = &mut self.seen_by(look).asked;
        asked.len() < QUESTIONS_MAX && asked.insert(question)
    }

    fn seen_by(&mut self, look: &Look) -> &mut LookTrail {
        let looker = look.looker().unwrap_or(look.at().request);
        let name = (looker, look.number);
        if !self.seen.contains_key(&name) {
            if self.ages.len() == SEEN_MAX
                && let Some(oldest) = self.ages.pop_front()
            {
                self.seen.remove(&oldest);
            }
            self.ages.push_back(name);
        }
        self.seen.entry(name).or_default()
    }

    /// Handles a returning initial probe. Returns `true` if a confirmation probe should be sent.
    /// Each probe has at most one confirmation in flight.
    pub fn on_first_back(&mut self, look: &Look) -> bool {
        if self
            .seconds
            .iter()
            .any(|(number, _)| *number == look.number)
        {
            return false;
        }
        if self.seconds.len() == SECONDS_MAX {
            self.seconds.pop_front();
        }
        self.seconds.push_back((look.number, look.path.clone()));
        true
    }

    /// Handles a returning confirmation probe. Returns `true` only if this node sent it with the
    /// same path, so that other nodes cannot fabricate a cycle.
    pub fn on_second_back(&mut self, look: &Look) -> bool {
        let is_it =
            |(number, path): &(u64, Vec<Link>)| *number == look.number && *path == look.path;
        let place = self.seconds.iter().position(is_it);
        place.and_then(|place| self.seconds.remove(place)).is_some()
    }
}
