//! Effects: the actions that an owner (one resource's state machine) asks its caller to perform, in
//! order.
//!
//! With each input to an owner, the caller passes a list in which the owner records its effects.
//! The caller must apply them before that owner's next input, and must send messages to the same
//! peer in list order.

use core::time::Duration;
use std::sync::Arc;

use crate::error::{Denied, LostReason};
use crate::id::{LoanId, Note, Order, PeerId, Token};
use crate::message::{Blockers, Message};
use crate::policy::Decision;
use crate::resource::ResourceType;
use crate::wait_histogram::Waits;

/// An action that an owner asks its caller to perform.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_enums,
    reason = "the caller must handle every effect"
)]
pub enum Effect<T: ResourceType> {
    /// Notify a local request that it has failed. This ends the request.
    Deny {
        /// The request.
        token: Token,
        /// The reason.
        why: Denied,
    },
    /// Notify a local request that it has been granted.
    Grant {
        /// The request.
        token: Token,
        /// The fencing token of the granted request.
        fence: u64,
    },
    /// Notify a local holder that its hold is permanently lost. A pending conversion of the hold
    /// also ends, without a separate effect.
    Lost {
        /// The request.
        token: Token,
        /// The reason.
        why: LostReason,
    },
    /// Cached credit is about to leave this node, so data cached under it may become stale. This
    /// effect precedes the message that transfers the credit.
    Leaving,
    /// Send a message to the creditor or to a debtor.
    Send {
        /// The recipient.
        to: PeerId,
        /// The message.
        message: Message<T::Credit, T::Level>,
    },
    /// Notify a local holder that a request is waiting for its hold.
    Wanted {
        /// The hold.
        token: Token,
        /// The waiting request.
        by: Conflict,
    },
}

/// A request that is waiting for a holder to release its credit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the caller forwards every field")]
pub struct Conflict {
    /// The request's position in the global order.
    pub order: Order,
    /// The request's human-readable description.
    pub note: Option<Arc<Note>>,
}

/// A caller-owned list of effects, with the statistics collected while producing them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effects<T: ResourceType> {
    list: Vec<Effect<T>>,
    decided: [u32; Decision::ALL.len()],
    /// The waiting time of the first debtor that was granted credit after a wait, in nanoseconds.
    first_wait: u64,
    /// The other statistics. Boxed because most inputs produce none.
    counts: Option<Box<Counts>>,
}

/// Diagnostic statistics on policy decisions and on debtors' waiting times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    decided: [u64; Decision::ALL.len()],
    waits: Waits,
    borrowers: Vec<Borrower>,
    /// The denials that may be due to an outage, as indices into the list of effects.
    undecided: Vec<(usize, Undecided)>,
    /// The debtors of a relay that has lost the credit that it lent to them.
    stranded: Vec<StrandedDebtor>,
}

/// A debtor whose loan was part of the credit that its relay has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StrandedDebtor {
    pub(crate) debtor: PeerId,
    pub(crate) loan: Option<LoanId>,
    pub(crate) why: LostReason,
}

/// A debtor whose loan blocked a denied request. The owner knows only the debtor's session, so the
/// runtime adds the debtor's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Borrower {
    /// The index of the corresponding `Effect::Deny` in the list of effects.
    pub(crate) denial: usize,
    pub(crate) peer: PeerId,
}

/// The reason why a request failed without evidence of contention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Undecided {
    /// This owner could not have lent even free credit.
    Stalled,
    /// The request lacked only credit that no debtor has claimed from this root.
    Unclaimed,
    /// The creditor did not answer in time.
    Unanswered,
    /// The request depended on the creditor, but did not wait for an answer. This is an outage only
    /// if the creditor is unresponsive.
    Unasked,
}

impl Counts {
    /// Returns each policy decision that was made, with its count.
    pub fn decisions(&self) -> impl Iterator<Item = (Decision, u64)> + use<> {
        let counts = Decision::ALL.into_iter().zip(self.decided);
        counts.filter(|&(_, count)| count > 0)
    }

    /// Returns the waiting times of debtors' requests that were granted here. Excludes requests
    /// that did not wait.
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
    /// Creates an empty list.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            list: Vec::new(),
            decided: [0; Decision::ALL.len()],
            first_wait: 0,
            counts: None,
        }
    }

    /// Returns `true` if the list contains no effects.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Returns the effects in order.
    #[must_use]
    pub fn as_slice(&self) -> &[Effect<T>] {
        &self.list
    }

    /// Removes and returns all effects in order.
    pub fn drain(&mut self) -> impl Iterator<Item = Effect<T>> + '_ {
        self.list.drain(..)
    }

    /// Takes the statistics collected since the last call.
    pub fn take_counts(&mut self) -> Option<Box<Counts>> {
        for (decision, count) in self.take_decisions() {
            self.counts.get_or_insert_default().decided[decision as usize] = count;
        }
        if let Some(wait) = self.take_first_wait() {
            self.counts.get_or_insert_default().waits.add(wait);
        }
        self.counts.take()
    }

    /// Takes only the counts of policy decisions from the statistics.
    pub fn take_decisions(&mut self) -> impl Iterator<Item = (Decision, u64)> + use<T> {
        let decided = core::mem::take(&mut self.decided);
        (Decision::ALL.into_iter())
            .map(move |decision| (decision, u64::from(decided[decision as usize])))
            .filter(|&(_, count)| count > 0)
    }

    /// Takes only the first waiting time from the statistics.
    pub(crate) fn take_first_wait(&mut self) -> Option<Duration> {
        Some(Duration::from_nanos(core::mem::take(&mut self.first_wait))).filter(|it| !it.is_zero())
    }

    /// Takes the statistics that remain after the decisions and the first waiting time.
    pub(crate) const fn take_other_counts(&mut self) -> Option<Box<Counts>> {
        self.counts.take()
    }

    /// Returns `true` if there are neither effects nor statistics.
    #[inline]
    pub(crate) fn is_blank(&self) -> bool {
        self.list.is_empty()
            && self.counts.is_none()
            && self.decided == [0; Decision::ALL.len()]
            && self.first_wait == 0
    }

    /// Frees the memory of an empty list, except for room for one effect.
    pub(crate) fn trim(&mut self) {
        if self.list.is_empty() && self.list.capacity() > 1 {
            self.list = Vec::new();
        }
    }

    /// Records that debtor `peer` blocks a request. The denial of that request must be the next
    /// effect.
    pub(crate) fn borrowed_by(&mut self, peer: PeerId) {
        let denial = self.list.len();
        let borrowers = &mut self.counts.get_or_insert_default().borrowers;
        borrowers.push(Borrower { denial, peer });
    }

    /// Takes the debtors that block the denied requests.
    pub(crate) fn take_borrowers(&mut self) -> Vec<Borrower> {
        let counts = self.counts.as_mut();
        counts.map_or_else(Vec::new, |counts| core::mem::take(&mut counts.borrowers))
    }

    /// Records that a request may not have been decided. Its denial must be the next effect.
    pub(crate) fn undecided(&mut self, cause: Undecided) {
        let denial = self.list.len();
        let undecided = &mut self.counts.get_or_insert_default().undecided;
        undecided.push((denial, cause));
    }

    /// Takes the denials that were passed to [`undecided`](Self::undecided).
    pub(crate) fn take_undecided(&mut self) -> Vec<(usize, Undecided)> {
        let counts = self.counts.as_mut();
        counts.map_or_else(Vec::new, |counts| core::mem::take(&mut counts.undecided))
    }

    /// Records that this relay has lost credit that `debtor` still considers valid.
    pub(crate) fn strand(&mut self, debtor: StrandedDebtor) {
        self.counts.get_or_insert_default().stranded.push(debtor);
    }

    /// Takes the debtors that were passed to [`strand`](Self::strand), if there are any.
    #[inline]
    pub(crate) fn take_stranded(&mut self) -> Option<Vec<StrandedDebtor>> {
        let stranded = &mut self.counts.as_mut()?.stranded;
        (!stranded.is_empty()).then(|| core::mem::take(stranded))
    }

    /// Returns the blockers listed in the effect at index `denial`, if that effect is a denial with
    /// blockers.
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

    /// Counts a policy decision.
    pub(crate) fn decided(&mut self, decision: Decision) {
        let count = &mut self.decided[decision as usize];
        *count = count.saturating_add(1);
    }

    /// Records that a debtor's request was granted after waiting for `duration`.
    pub(crate) fn waited(&mut self, duration: Duration) {
        if self.first_wait == 0 {
            self.first_wait = duration.as_nanos() as u64;
        } else if !duration.is_zero() {
            self.counts.get_or_insert_default().waits.add(duration);
        }
    }

    #[inline]
    pub(crate) fn push(&mut self, effect: Effect<T>) {
        if self.list.capacity() == 0 {
            // Effects are large and most inputs produce only one, so avoid the default capacity of
            // four.
            self.list.reserve_exact(1);
        }
        self.list.push(effect);
    }

    #[inline]
    pub(crate) fn send(&mut self, to: PeerId, message: Message<T::Credit, T::Level>) {
        self.push(Effect::Send { to, message });
    }
}
