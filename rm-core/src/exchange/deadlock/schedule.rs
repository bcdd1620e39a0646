//! Deadlock probe scheduling: how often a request sends a probe, and how many probes a node
//! forwards.

use core::time::Duration;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use xxhash_rust::xxh3::xxh3_64;

use super::budget::ProbeBudget;
use super::{EXAMINED_MAX, PROBES_MAX, Probe, REPEAT, path};
use crate::id::{Order, PeerId};
use crate::time::Time;

/// How long a request waits before it sends its first probe, if its transaction holds nothing.
pub const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// The delays before the early probes of a transaction that holds a lock.
const EARLY_PAUSES_MILLIS: [u64; 5] = [1, 4, 16, 64, 256];

/// Maximum interval between two probes of the same request.
pub const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Maximum number of probes that a node remembers in order to avoid visiting a request twice.
const SEEN_MAX: usize = 1_024;

/// Maximum number of visits to requests and neighbors that a node remembers, over all probes.
const VISITS_MAX: usize = 262_144;

/// Number of local requests that a probe may always visit before it leaves the node.
const FREE_STEPS: u32 = 256;

/// Maximum number of visits per second beyond [`FREE_STEPS`], over all probes.
const EXTRA_STEPS_MAX: u32 = 100_000;

/// Maximum number of confirmation probes that a node can have in flight.
const CONFIRMATIONS_MAX: usize = 4_096;

/// Returns the delay before a request's next regular probe, given how many it has already sent. The
/// delays are 1, 2, 4, 8 and 16 seconds, and then 30 seconds.
#[must_use]
pub fn pause(probes: u32) -> Duration {
    let pause = FIRST_PAUSE.saturating_mul(1 << probes.min(5));
    pause.min(PAUSE_MAX)
}

/// The growing delays between the probes of one request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProbeBackoff {
    step: u32,
}

impl ProbeBackoff {
    /// The schedule of a request that can close a cycle.
    pub(crate) const EARLY: Self = Self { step: 0 };
    /// The schedule of a request whose transaction blocks no other request yet.
    pub(crate) const REGULAR: Self = Self {
        step: EARLY_PAUSES_MILLIS.len() as u32,
    };

    /// Returns the next delay. Jitter shortens it by up to a quarter, so that transactions whose
    /// probes were dropped together do not retry together.
    pub(crate) fn next_pause(&mut self, transaction: Order) -> Duration {
        let full = match EARLY_PAUSES_MILLIS.get(self.step as usize) {
            Some(&millis) => Duration::from_millis(millis),
            None => pause(self.step - Self::REGULAR.step),
        };
        self.step = self.step.saturating_add(1);
        let jitter = xxh3_64(&(fingerprint(transaction) ^ u64::from(self.step)).to_le_bytes());
        full - full * (jitter % 256) as u32 / 1_024
    }
}

/// The highest probe number that a transaction has used.
///
/// A request's probes are numbered upward from its timestamp, and a search keeps its number when
/// another transaction takes it over. The request that closes a cycle is the most recent one, so its
/// search reaches the youngest transaction, while searches for earlier requests are not repeated.
/// Clock skew can only delay detection until the youngest transaction's own next probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ProbeCounter(u64);

impl ProbeCounter {
    /// Allocates the number of a new probe for `request`.
    pub fn next_for(&mut self, request: Order) -> u64 {
        self.0 = self.0.max(request.stamp.0).wrapping_add(1);
        self.0 & !REPEAT
    }

    /// Uses the number of another transaction's search. Returns `false` if it is not the highest.
    pub fn advance_to(&mut self, number: u64) -> bool {
        let is_higher = number > self.0;
        self.0 = self.0.max(number);
        is_higher
    }
}

/// A node's bookkeeping for deadlock probes, as a pure state machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ProbeSchedule {
    /// The budget for long walks through local requests.
    steps: ProbeBudget<EXTRA_STEPS_MAX>,
    /// The budget for examining probes from debtors and from this node's own requests.
    examined: ProbeBudget<EXAMINED_MAX>,
    /// The budget for probes that go to a creditor.
    upstream: ProbeBudget<PROBES_MAX>,
    /// The requests and neighbors that each recent deadlock probe has reached while searching for a
    /// cycle, keyed by the sending transaction and the probe number.
    seen: BTreeMap<(Order, u64), BTreeMap<u64, ProbeVisit>>,
    /// The total number of visits in `seen`.
    visits: usize,
    /// The keys of `seen`, oldest first.
    ages: VecDeque<(Order, u64)>,
    /// The probes that this node has sent to confirm a cycle and that have not returned, oldest
    /// first, each with the digest of its path.
    confirmations: VecDeque<((Order, u64), u128)>,
}

/// A probe's visit to a request, or its query to a neighbor.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ProbeVisit {
    /// The fingerprint of the request that the probe came from.
    after: u64,
    is_repeated: bool,
}

impl ProbeSchedule {
    /// Returns `true` if a probe that has just visited `steps` local requests may visit another.
    pub(crate) const fn may_step(&mut self, now: Time, steps: u32) -> bool {
        steps < FREE_STEPS || self.steps.take_from_pool(now)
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
        self.visit(probe, fingerprint(request))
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
            query.extend(fingerprint(*order).to_le_bytes());
        }
        query.push(probe.level.0.len() as u8);
        query.extend(&probe.level.0);
        query.extend(at.key.as_bytes());
        self.visit(probe, xxh3_64(&query))
    }

    /// Records a probe's visit to `target`. Returns `false` if the probe has been there before.
    ///
    /// A repeated search is admitted only from the same request as the first search. It therefore
    /// finds the same path even if its copies arrive in a different order.
    fn visit(&mut self, probe: &Probe, target: u64) -> bool {
        let id = probe.search_id();
        while (self.visits >= VISITS_MAX
            || (self.ages.len() >= SEEN_MAX && !self.seen.contains_key(&id)))
            && let Some(oldest) = self.ages.pop_front()
        {
            self.visits -= self.seen.remove(&oldest).map_or(0, |trail| trail.len());
        }

        let trail = self.seen.entry(id).or_insert_with(|| {
            self.ages.push_back(id);
            BTreeMap::new()
        });
        let (after, is_repeated) = (fingerprint(probe.at().request), probe.is_repeat());
        match trail.entry(target) {
            Entry::Vacant(entry) => {
                entry.insert(ProbeVisit { after, is_repeated });
                self.visits += 1;
                true
            }
            Entry::Occupied(entry) => {
                let first = entry.into_mut();
                let is_admitted = is_repeated && !first.is_repeated && first.after == after;
                first.is_repeated |= is_admitted;
                is_admitted
            }
        }
    }

    /// Handles a probe that has found a cycle by returning to its sender. Returns `true` if a
    /// second probe should be sent to confirm the cycle. Each probe has at most one confirmation in
    /// flight.
    pub fn on_first_back(&mut self, probe: &Probe) -> bool {
        let id = probe.search_id();
        if self.confirmations.iter().any(|(other, _)| *other == id) {
            return false;
        }
        if self.confirmations.len() == CONFIRMATIONS_MAX {
            self.confirmations.pop_front();
        }
        self.confirmations
            .push_back((id, path::digest(&probe.path)));
        true
    }

    /// Handles a returning confirmation probe. Returns `true` only if this node sent it with the
    /// same path, so that other nodes cannot fabricate a cycle.
    pub fn on_second_back(&mut self, probe: &Probe) -> bool {
        let expected = (probe.search_id(), path::digest(&probe.path));
        let place = self.confirmations.iter().rposition(|it| *it == expected);
        place
            .and_then(|place| self.confirmations.remove(place))
            .is_some()
    }
}

/// Hashes the identity of a request or transaction.
fn fingerprint(order: Order) -> u64 {
    let words = [order.party.node.0, order.party.boot.0, order.seq];
    xxh3_64(words.map(u64::to_le_bytes).as_flattened())
}
