//! The rhythm of looks, and the limits of one node: how often a request looks, and how many looks the node passes on.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use smallvec::SmallVec;

use super::budget::ProbeBudget;
use super::{EXAMINED_MAX, LOOKS_MAX, Link, Look};
use crate::id::{Order, PeerId};
use crate::time::Time;

/// A request that has waited for so long looks for the first time.
pub const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// The longest pause between two looks of one request.
pub const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The looks that a node remembers, so that each goes on with a request once.
const SEEN_MAX: usize = 1_024;

/// The requests that one look goes on with at a node.
const REQUESTS_MAX: usize = 256;

/// The questions that one look asks of a node's neighbours.
const QUESTIONS_MAX: usize = 1_024;

/// The second looks of a node that may be under way.
const SECONDS_MAX: usize = 256;

/// The pause before the next look of a request that has looked so many times: 1 s, then 2, 4, 8, 16, and 30 s from then on.
#[must_use]
pub fn pause(looks: u32) -> Duration {
    let pause = FIRST_PAUSE.saturating_mul(1 << looks.min(5));
    pause.min(PAUSE_MAX)
}

/// The memory of one node about looks: a pure state machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Patrol {
    /// The last look that began here.
    number: u64,
    /// The budget for probes of debtors and of this node's own requests.
    examined: ProbeBudget<EXAMINED_MAX>,
    /// The budget for probes that go to a creditor.
    upstream: ProbeBudget<LOOKS_MAX>,
    /// The places where first looks have been, by who looks and the number of the look.
    seen: BTreeMap<(Order, u64), LookTrail>,
    /// The same looks, oldest first.
    ages: VecDeque<(Order, u64)>,
    /// Second looks of this node that are under way, oldest first.
    seconds: VecDeque<(u64, Vec<Link>)>,
}

/// The way of one look at a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct LookTrail {
    /// The requests with which it has gone on.
    requests: SmallVec<[Order; 2]>,
    /// Hashes of the questions that it has asked of neighbours.
    asked: BTreeSet<u64>,
}

impl Patrol {
    /// The number of the next look that begins here.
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

    /// Returns whether a first look goes on with that request: once.
    pub fn admits(&mut self, look: &Look, request: Order) -> bool {
        let requests = &mut self.seen_by(look).requests;
        let is_new = requests.len() < REQUESTS_MAX && !requests.contains(&request);
        if is_new {
            requests.push(request);
        }
        is_new
    }

    /// Returns whether a first look goes to that neighbour: it asks each the same once, for whichever request. A
    /// creditor is also told by which `want` the request stands there.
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

    /// A first look is back. Returns whether a second one goes out: one for each look.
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

    /// A second look is back. Returns whether it went out here, with that path: nobody else can say that there is a circle.
    pub fn on_second_back(&mut self, look: &Look) -> bool {
        let is_it =
            |(number, path): &(u64, Vec<Link>)| *number == look.number && *path == look.path;
        let place = self.seconds.iter().position(is_it);
        place.and_then(|place| self.seconds.remove(place)).is_some()
    }
}
