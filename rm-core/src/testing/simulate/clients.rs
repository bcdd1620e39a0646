//! Workload definitions for simulated clients, which run in repeated rounds.
//!
//! In each round, a client pauses for a think time, makes a request, holds the lock once it is
//! granted, and releases it. Each round may randomly use a `try`, set a deadline, cancel the
//! request, convert the hold halfway through, hold for a long time, write the value before
//! releasing, or return spare credit afterwards. A client stops if it is denied because a node on
//! its path to the root is shutting down.

use core::fmt;
use std::sync::Arc;

use super::duration::DurationRange;
use crate::resource::ResourceType;
use crate::testing::random::Random;

/// The description of how much credit a request needs.
pub(super) type Ask<T> = <T as ResourceType>::Level;

/// A function that randomly generates the amount that a request asks for.
type DrawAsk<T> = Arc<dyn Fn(&mut Random) -> Ask<T> + Send + Sync>;

/// A function that picks the amount to convert a hold to, given the currently held credit.
type DrawChange<T> = Arc<dyn Fn(&mut Random, &<T as ResourceType>::Credit) -> Ask<T> + Send + Sync>;

/// The nodes on which a group of clients runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Everywhere,
    Leaves,
    Node(usize),
}

/// A random event with a probability and a duration.
#[derive(Clone, Copy, Debug)]
pub(super) struct RandomEvent {
    pub(super) percent: u32,
    pub(super) span: DurationRange,
}

impl RandomEvent {
    const NEVER: Self = Self {
        percent: 0,
        span: DurationRange::NONE,
    };

    /// Decides randomly whether the event occurs, and returns a random duration if it does.
    pub(super) fn draw(self, random: &mut Random) -> Option<u64> {
        random.percent(self.percent).then(|| self.span.draw(random))
    }
}

/// A group of simulated clients with the same behavior. By default, each selected node has one
/// client, which repeatedly requests all of the resource's credit as fast as possible.
///
/// Any closure passed to this builder must depend only on the random numbers that it draws.
/// Otherwise a run cannot be replayed.
#[derive(Clone)]
pub struct Clients<T: ResourceType> {
    pub(super) place: Place,
    pub(super) each: u32,
    pub(super) name: Option<&'static str>,
    pub(super) rounds: u64,
    pub(super) start: DurationRange,
    pub(super) think: DurationRange,
    pub(super) hold: DurationRange,
    pub(super) stuck: RandomEvent,
    pub(super) ask: Option<DrawAsk<T>>,
    pub(super) tries: u32,
    pub(super) deadline: RandomEvent,
    pub(super) cancel: RandomEvent,
    pub(super) convert: u32,
    pub(super) change: Option<DrawChange<T>>,
    pub(super) return_spare: u32,
    pub(super) write: u32,
}

impl<T: ResourceType> fmt::Debug for Clients<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clients")
            .field("place", &self.place)
            .field("each", &self.each)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl<T: ResourceType> Clients<T> {
    /// Creates a group with one client at `node`.
    #[must_use]
    pub const fn at(node: usize) -> Self {
        Self::new(Place::Node(node))
    }

    /// Creates a group with one client at each node, including the root.
    #[must_use]
    pub const fn everywhere() -> Self {
        Self::new(Place::Everywhere)
    }

    /// Creates a group with one client at each node that has no debtors.
    #[must_use]
    pub const fn at_leaves() -> Self {
        Self::new(Place::Leaves)
    }

    const fn new(place: Place) -> Self {
        Self {
            place,
            each: 1,
            name: None,
            rounds: u64::MAX,
            start: DurationRange::NONE,
            think: DurationRange::NONE,
            hold: DurationRange::NONE,
            stuck: RandomEvent::NEVER,
            ask: None,
            tries: 0,
            deadline: RandomEvent::NEVER,
            cancel: RandomEvent::NEVER,
            convert: 0,
            change: None,
            return_spare: 0,
            write: 0,
        }
    }

    /// Sets the number of clients at each selected node.
    #[must_use]
    pub const fn each(mut self, count: u32) -> Self {
        self.each = count;
        self
    }

    /// Sets the name under which the report groups these clients' requests. By default, requests
    /// are grouped by mode.
    #[must_use]
    pub const fn called(mut self, name: &'static str) -> Self {
        self.name = Some(name);
        self
    }

    /// Sets the number of rounds (acquire-release cycles) after which a client stops.
    #[must_use]
    pub const fn rounds(mut self, count: u64) -> Self {
        self.rounds = count;
        self
    }

    /// Sets the delay before each client's first request.
    #[must_use]
    pub fn starting(mut self, after: impl Into<DurationRange>) -> Self {
        self.start = after.into();
        self
    }

    /// Sets how long a client pauses before each new request.
    #[must_use]
    pub fn thinking(mut self, duration: impl Into<DurationRange>) -> Self {
        self.think = duration.into();
        self
    }

    /// Sets the duration of each hold.
    #[must_use]
    pub fn holding(mut self, duration: impl Into<DurationRange>) -> Self {
        self.hold = duration.into();
        self
    }

    /// Makes `percent` percent of the holds last for `duration` instead of the usual hold time.
    #[must_use]
    pub fn stuck(mut self, percent: u32, duration: impl Into<DurationRange>) -> Self {
        self.stuck = sometimes(percent, duration);
        self
    }

    /// Sets the function that generates the amount that each request asks for.
    #[must_use]
    pub fn asking(mut self, ask: impl Fn(&mut Random) -> Ask<T> + Send + Sync + 'static) -> Self {
        self.ask = Some(Arc::new(ask));
        self
    }

    /// Makes `percent` percent of the requests `try` requests, which do not wait for holders or
    /// older requests.
    #[must_use]
    pub const fn trying(mut self, percent: u32) -> Self {
        self.tries = percent;
        self
    }

    /// Gives `percent` percent of the requests the specified timeout.
    #[must_use]
    pub fn with_deadline(mut self, percent: u32, timeout: impl Into<DurationRange>) -> Self {
        self.deadline = sometimes(percent, timeout);
        self
    }

    /// Makes clients cancel `percent` percent of their requests if they are still waiting after
    /// `timeout`.
    #[must_use]
    pub fn cancelling(mut self, percent: u32, timeout: impl Into<DurationRange>) -> Self {
        self.cancel = sometimes(percent, timeout);
        self
    }

    /// Makes clients change `percent` percent of their holds halfway through, to the amount that
    /// `change` returns. Uses [`reduce`] if the current hold covers that amount, and [`convert`]
    /// otherwise.
    ///
    /// [`reduce`]: crate::owner::Owner::reduce
    /// [`convert`]: crate::owner::Owner::convert
    #[must_use]
    pub fn converting(
        mut self,
        percent: u32,
        change: impl Fn(&mut Random, &T::Credit) -> Ask<T> + Send + Sync + 'static,
    ) -> Self {
        self.convert = percent;
        self.change = Some(Arc::new(change));
        self
    }

    /// After `percent` percent of the acquire-release cycles, makes the node return the cached
    /// credit that no local request is waiting for.
    #[must_use]
    pub const fn returning_spare(mut self, percent: u32) -> Self {
        self.return_spare = percent;
        self
    }

    /// Sets the probability, in percent, that an exclusive holder writes the resource's value
    /// before it releases the resource. Every holder must read the most recently written
    /// value.
    #[must_use]
    pub const fn writing(mut self, percent: u32) -> Self {
        self.write = percent;
        self
    }
}

fn sometimes(percent: u32, duration: impl Into<DurationRange>) -> RandomEvent {
    RandomEvent {
        percent,
        span: duration.into(),
    }
}

/// Splits a duration into two halves. The first half is rounded down.
pub(super) const fn halves(nanos: u64) -> (u64, u64) {
    (nanos / 2, nanos - nanos / 2)
}
