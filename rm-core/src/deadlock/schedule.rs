//! Deadlock probe scheduling: how often a request sends a probe, and how many probes a node
//! forwards.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use smallvec::SmallVec;

use super::budget::ProbeBudget;
use super::{EXAMINED_MAX, Link, PROBES_MAX, Probe};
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

/// Maximum number of times that a node asks its neighbors for blockers on behalf of one probe.
const QUERIES_MAX: usize = 1_024;

/// Maximum number of confirmation probes that a node can have in flight.
const CONFIRMATIONS_MAX: usize = 256;

/// Returns the delay before a request's next probe, given how many it has already sent. The delays
/// are 1, 2, 4, 8 and 16 seconds, and then 30 seconds.
#[must_use]
pub fn pause(probes: u32) -> Duration {
    let pause = FIRST_PAUSE.saturating_mul(1 << probes.min(5));
    pause.min(PAUSE_MAX)
}

/// A node's bookkeeping for deadlock probes, as a pure state machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ProbeSchedule {
    /// The number of the last probe that this node started.
    number: u64,
    /// The budget for examining probes from debtors and from this node's own requests.
    examined: ProbeBudget<EXAMINED_MAX>,
    /// The budget for probes that go to a creditor.
    upstream: ProbeBudget<PROBES_MAX>,
    /// The requests and neighbors that each recent deadlock probe has reached while searching for a
    /// cycle, keyed by the sending transaction and the probe number.
    seen: BTreeMap<(Order, u64), ProbeTrail>,
    /// The keys of `seen`, oldest first.
    ages: VecDeque<(Order, u64)>,
    /// The probes that this node has sent to confirm a cycle and that have not returned, oldest
    /// first.
    seconds: VecDeque<(u64, Vec<Link>)>,
}

#[doc(hidden)]
pub use self::ProbeSchedule as Patrol;

/// The requests and neighbors that one deadlock probe has reached from this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct ProbeTrail {
    /// The requests that the probe has visited.
    requests: SmallVec<[Order; 2]>,
    /// Hashes of the queries that the probe has sent to neighbors.
    asked: BTreeSet<u64>,
}

impl ProbeSchedule {
    /// Allocates a number for a new probe from this node.
    pub const fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    /// Takes one probe from the shared budget of [`PROBES_MAX`] per second, ignoring per-session
    /// shares. Returns `false` if the budget is exhausted.
    pub const fn has_room(&mut self, now: Time) -> bool {
        self.upstream.take_from_pool(now)
    }

    /// Returns `true` if the node may examine another probe from the debtor `from`. `None` stands
    /// for the node's own requests.
    pub(crate) fn may_examine(&mut self, now: Time, from: Option<PeerId>) -> bool {
        self.examined.admit(now, from)
    }

    /// Returns `true` if the node may send a creditor another probe on behalf of `from`.
    pub(crate) fn may_send_upstream(&mut self, now: Time, from: Option<PeerId>) -> bool {
        self.upstream.admit(now, from)
    }

    /// Returns `true` if a deadlock probe that is still searching for a cycle may continue through
    /// `request`. A probe may pass through each request only once.
    pub fn admits(&mut self, probe: &Probe, request: Order) -> bool {
        let requests = &mut self.seen_by(probe).requests;
        let is_new = requests.len() < REQUESTS_MAX && !requests.contains(&request);
        if is_new {
            requests.push(request);
        }
        is_new
    }

    /// Returns `true` if a deadlock probe that is still searching for a cycle may be forwarded to
    /// the neighbor `to`. A probe sends each neighbor the same query for blockers only once, even
    /// on behalf of different requests. If `to` is a creditor, the query includes `want`, which
    /// this node has queued there.
    pub fn admits_to(&mut self, probe: &Probe, to: PeerId, want: Option<&Order>) -> bool {
        let at = probe.at();
        let mut query = Vec::with_capacity(64);
        query.extend(to.0.to_le_bytes());
        query.extend(at.type_id.0.to_le_bytes());
        for order in probe.behind.iter().chain(want) {
            query.extend(order.party.node.0.to_le_bytes());
            query.extend(order.party.boot.0.to_le_bytes());
            query.extend(order.seq.to_le_bytes());
        }
        query.push(probe.level.0.len() as u8);
        query.extend(&probe.level.0);
        query.extend(at.key.as_bytes());
        let query = xxhash_rust::xxh3::xxh3_64(&query);
        let asked = &mut self.seen_by(probe).asked;
        asked.len() < QUERIES_MAX && asked.insert(query)
    }

    fn seen_by(&mut self, probe: &Probe) -> &mut ProbeTrail {
        let initiator = probe.initiator().unwrap_or(probe.at().request);
        let name = (initiator, probe.number);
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

    /// Handles a probe that has found a cycle by returning to its sender. Returns `true` if a
    /// second probe should be sent to confirm the cycle. Each probe has at most one confirmation in
    /// flight.
    pub fn on_first_back(&mut self, probe: &Probe) -> bool {
        if self
            .seconds
            .iter()
            .any(|(number, _)| *number == probe.number)
        {
            return false;
        }
        if self.seconds.len() == CONFIRMATIONS_MAX {
            self.seconds.pop_front();
        }
        self.seconds.push_back((probe.number, probe.path.clone()));
        true
    }

    /// Handles a returning confirmation probe. Returns `true` only if this node sent it with the
    /// same path, so that other nodes cannot fabricate a cycle.
    pub fn on_second_back(&mut self, probe: &Probe) -> bool {
        let is_it =
            |(number, path): &(u64, Vec<Link>)| *number == probe.number && *path == probe.path;
        let place = self.seconds.iter().position(is_it);
        place.and_then(|place| self.seconds.remove(place)).is_some()
    }
}
