//! The effects of an owner: what it wants done, as data, in the order in which it must be done.
//!
//! The caller owns the list, hands it to an input, and applies it before the next input to that owner.
//! Messages to one peer must leave in the order in which they stand here.

use core::time::Duration;
use std::sync::Arc;

use crate::error::{Denied, LostReason};
use crate::id::{Note, Order, PeerId, Token};
use crate::message::{Blockers, Message};
use crate::policy::Decision;
use crate::resource::ResourceType;
use crate::wait_histogram::Waits;

/// One thing to do.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "a shell must handle every effect")]
pub enum Effect<T: ResourceType> {
    /// Tell the local request that it failed. It is over.
    Deny {
        /// The request.
        token: Token,
        /// The reason.
        why: Denied,
    },
    /// Tell the local request that it holds what it asked for.
    Grant {
        /// The request.
        token: Token,
        /// Its fencing token.
        fence: u64,
    },
    /// Tell the local holder that its hold is no longer valid. It is over, for good, and so is a conversion of it that
    /// waited: nothing else is said of that.
    Lost {
        /// The request.
        token: Token,
        /// The reason.
        why: LostReason,
    },
    /// Credit that was cached here leaves: what was known under it may be out of date from now on. It comes before
    /// the message that takes it away.
    Leaving,
    /// Send a message to a neighbour.
    Send {
        /// To whom.
        to: PeerId,
        /// The message.
        message: Message<T::Credit, T::Level>,
    },
    /// Tell the local holder that somebody waits for what it holds.
    Wanted {
        /// The hold.
        token: Token,
        /// The request that waits.
        by: Conflict,
    },
}

/// The request that waits for what a holder has.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "a shell passes on each field")]
pub struct Conflict {
    /// Its place.
    pub order: Order,
    /// The description that it gave of itself.
    pub note: Option<Arc<Note>>,
}

/// A list of effects that the caller owns, and what is to be counted of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effects<T: ResourceType> {
    list: Vec<Effect<T>>,
    /// Boxed, since every resource keeps one and most inputs count nothing.
    counts: Option<Box<Counts>>,
}

/// Counts for people: what policies decided, and how long debtors waited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    decided: [u64; Decision::ALL.len()],
    waits: Waits,
    borrowers: Vec<Borrower>,
}

/// A debtor that has what a denied request asked for. The owner knows it by its session alone: the shell names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Borrower {
    /// The place of the denial among the effects.
    pub(crate) denial: usize,
    pub(crate) peer: PeerId,
}

impl Counts {
    /// The decisions, and how often each was taken.
    pub fn decisions(&self) -> impl Iterator<Item = (Decision, u64)> + use<> {
        let decided = self.decided;
        Decision::ALL
            .into_iter()
            .map(move |decision| (decision, decided[decision as usize]))
            .filter(|&(_, count)| count > 0)
    }

    /// The waits of those requests of debtors that were granted here, without those that did not wait.
    #[must_use]
    pub const fn waits(&self) -> &Waits {
        &self.waits
    }
}

impl<T: ResourceType> Default for Effects<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: ResourceType> Effects<T> {
    /// An empty list.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            list: Vec::new(),
            counts: None,
        }
    }

    /// Returns whether there is nothing to do.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The list of what there is to do, in order.
    #[must_use]
    pub fn as_slice(&self) -> &[Effect<T>] {
        &self.list
    }

    /// Takes all there is to do, in order.
    pub fn drain(&mut self) -> impl Iterator<Item = Effect<T>> + '_ {
        self.list.drain(..)
    }

    /// Takes what was counted since it was last taken.
    pub fn take_counts(&mut self) -> Option<Box<Counts>> {
        self.counts.take()
    }

    /// Takes the decisions out of what was counted, and how often each was taken.
    pub fn take_decisions(&mut self) -> impl Iterator<Item = (Decision, u64)> + use<T> {
        let decisions = self.counts.as_mut().map(|counts| {
            let decisions = counts.decisions();
            counts.decided.fill(0);
            decisions
        });
        decisions.into_iter().flatten()
    }

    /// The next effect denies a request, and that debtor has what it asked for.
    pub(crate) fn borrowed_by(&mut self, peer: PeerId) {
        let denial = self.list.len();
        let borrowers = &mut self.counts.get_or_insert_default().borrowers;
        borrowers.push(Borrower { denial, peer });
    }

    /// Takes the debtors that are in the way of what is denied.
    pub(crate) fn take_borrowers(&mut self) -> Vec<Borrower> {
        let counts = self.counts.as_mut();
        counts.map_or_else(Vec::new, |counts| core::mem::take(&mut counts.borrowers))
    }

    /// The parties that are named in the way of what the effect at that place denies.
    pub(crate) fn blockers_mut(&mut self, denial: usize) -> Option<&mut Blockers> {
        let (Effect::Deny {
            why: Denied::Busy { blockers } | Denied::Timeout { blockers, .. },
            ..
        }
        | Effect::Send {
            message: Message::Deny { blockers, .. },
            ..
        }) = self.list.get_mut(denial)?
        else {
            return None;
        };
        Some(blockers)
    }

    /// A policy decided that.
    pub(crate) fn decided(&mut self, decision: Decision) {
        self.counts.get_or_insert_default().decided[decision as usize] += 1;
    }

    /// A debtor's request was granted after so long.
    pub(crate) fn waited(&mut self, span: Duration) {
        if !span.is_zero() {
            self.counts.get_or_insert_default().waits.add(span);
        }
    }

    pub(crate) fn push(&mut self, effect: Effect<T>) {
        if self.list.capacity() == 0 {
            // Most inputs have one effect, and an effect is large: room for four is more than is written to.
            self.list.reserve_exact(1);
        }
        self.list.push(effect);
    }

    pub(crate) fn send(&mut self, to: PeerId, message: Message<T::Credit, T::Level>) {
        self.push(Effect::Send { to, message });
    }
}
