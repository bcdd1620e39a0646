//! Compaction of an idle owner: when it may vanish, and when it is kept in a fifth of the memory.
//!
//! Most resources of a busy cluster are lent or cached and not used at the moment. Such a book has no holds, no
//! requests and no registers; what is left is a few numbers, in a fifth of the memory. [`Owner::compact`] writes them
//! down, [`Owner::restore`] makes the same owner of them again: it will do what the first one would have done.
//!
//! A client's book with a single hold that nobody waits for has such a form too ([`Owner::compact_held`]).
//!
//! What is forgotten is history that only sizes the next answer: when a debtor last asked for a higher fencing limit,
//! and how much of its own limit this owner has used.

use std::sync::Arc;

use smallvec::SmallVec;

use super::adaptive::Learned;
use super::takeover::{Tenure, TenureStage};
use super::{Debtor, LoanName, Owner, Settings, Upstream, sum};
use crate::credit::{Colour, Credit};
use crate::id::{LoanId, Note, PeerId, Token};
use crate::resource::{Lending, ResourceType};
use crate::time::Time;
use crate::value::Value;

/// The compact form of an idle owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CompactOwner<C> {
    source: CompactUpstream<C>,
    /// The fencing clock.
    fence: u64,
    /// The last loan that was opened here.
    last_loan: LoanId,
    loans: Loans<C>,
}

/// The loans of a compact owner, behind one word: most have none beside that of [`CompactUpstream::Lent`].
type Loans<C> = Option<Box<SmallVec<[CompactLoan<C>; 1]>>>;

/// A compact owner, and its hold.
type WithHold<C> = (CompactOwner<C>, CompactHold<C>);

/// The single hold of a compact owner. Its fencing token is the last that was given.
#[derive(Debug)]
pub(crate) struct CompactHold<C> {
    /// Nothing is kept of a hold of all that is borrowed.
    part: Option<Box<C>>,
    pub(crate) since: Time,
    note: Option<Arc<Note>>,
}

/// The source of a compact owner's credit. What was learnt stands in both, and the colour, where they take no memory of their
/// own.
#[derive(Clone, Debug, PartialEq, Eq)]
enum CompactUpstream<C> {
    Debtor {
        learned: Learned,
        colour: Option<Colour>,
        /// The session with the creditor.
        peer: PeerId,
        loan: LoanId,
        limit: u64,
        borrowed: C,
    },
    Root {
        learned: Learned,
        colour: Option<Colour>,
        value: Option<Arc<Value>>,
    },
    /// A root as most are: without value and colour, and its last loan is the only one.
    Lent {
        learned: Learned,
        peer: PeerId,
        credit: C,
        limit: u64,
    },
}

/// A loan of a compact owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CompactLoan<C> {
    pub(super) peer: PeerId,
    pub(super) credit: C,
    pub(super) id: LoanId,
    pub(super) limit: u64,
    pub(super) silent: bool,
    pub(super) name: LoanName,
}

impl<C: Credit> CompactOwner<C> {
    /// The session over which everything was borrowed; `None` at a root.
    pub(crate) const fn creditor(&self) -> Option<PeerId> {
        match self.source {
            CompactUpstream::Debtor { peer, .. } => Some(peer),
            CompactUpstream::Root { .. } | CompactUpstream::Lent { .. } => None,
        }
    }

    /// Each debtor, and what it has.
    fn loans(&self) -> impl Iterator<Item = (PeerId, &C)> {
        let only = match &self.source {
            CompactUpstream::Lent { peer, credit, .. } => Some((*peer, credit)),
            CompactUpstream::Debtor { .. } | CompactUpstream::Root { .. } => None,
        };
        let listed = self.listed().iter().map(|loan| (loan.peer, &loan.credit));
        only.into_iter().chain(listed)
    }

    fn listed(&self) -> &[CompactLoan<C>] {
        self.loans.as_deref().map_or(&[], |loans| loans)
    }

    /// Returns whether that peer has a loan.
    pub(crate) fn lends_to(&self, peer: PeerId) -> bool {
        self.loans().any(|(debtor, _)| debtor == peer)
    }

    /// Returns whether a loan is more than its debtor may have, as `exceeds` says.
    pub(crate) fn any_loan(&self, exceeds: &mut dyn FnMut(PeerId, &C) -> bool) -> bool {
        self.loans().any(|(peer, credit)| exceeds(peer, credit))
    }

    /// The colour of all coloured credit, as far as it was known.
    pub(crate) const fn colour(&self) -> Option<Colour> {
        match &self.source {
            CompactUpstream::Debtor { colour, .. } | CompactUpstream::Root { colour, .. } => {
                *colour
            }
            CompactUpstream::Lent { .. } => None,
        }
    }

    /// Returns the credit of its hold; `None` at a root, which has none.
    pub(crate) fn held<'a>(&'a self, hold: &'a CompactHold<C>) -> Option<&'a C> {
        match &self.source {
            CompactUpstream::Debtor { borrowed, .. } => {
                Some(hold.part.as_deref().unwrap_or(borrowed))
            }
            CompactUpstream::Root { .. } | CompactUpstream::Lent { .. } => None,
        }
    }

    /// The number of debtors that have a loan.
    pub(crate) fn debtors(&self) -> usize {
        self.listed().len() + usize::from(matches!(self.source, CompactUpstream::Lent { .. }))
    }

    /// Returns whether a debtor has anything that it has not lent.
    pub(crate) fn has_spare(&self) -> bool {
        match &self.source {
            CompactUpstream::Debtor { borrowed, .. } => !borrowed.less(&self.lent()).is_empty(),
            CompactUpstream::Root { .. } | CompactUpstream::Lent { .. } => false,
        }
    }

    fn lent(&self) -> C {
        self.loans()
            .fold(C::empty(), |lent, (_, credit)| sum(&lent, credit))
    }

    /// The last loan that was opened here.
    pub(crate) const fn last_loan(&self) -> LoanId {
        self.last_loan
    }
}

impl<T: ResourceType> Owner<T> {
    /// Returns whether the owner may vanish: nothing held, waiting, lent, wanted or (at a debtor) borrowed, and no value known only
    /// here.
    ///
    /// A root whose credit is used up must remember what is: it stays once it has given any.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let is_whole = match T::LENDING {
            Lending::Loaned => true,
            Lending::UsedUp => self.borrowed == self.opening(),
        };
        let is_spent = if self.is_root() {
            is_whole
        } else {
            self.borrowed.is_empty()
        };
        is_spent
            && self.holds.is_empty()
            && self.waiting.is_empty()
            && self.wants.is_empty()
            && self.debtors.is_empty()
            && self.has_no_bytes()
            && !self.is_in_transition()
    }

    /// Returns whether a change of the root is under way here: it is not compacted, and does not vanish.
    const fn is_in_transition(&self) -> bool {
        self.orphan.is_some() || self.succession.is_some() || self.is_silent()
    }

    /// The book, if nothing happens in it: nothing is held, wanted, recalled or owed, and it could not vanish either.
    pub(crate) fn compact(&self) -> Option<CompactOwner<T::Credit>> {
        self.holds.is_empty().then(|| self.compact_but_holds())?
    }

    /// The book of a debtor in which nothing happens but that `token` holds, without group or promise; and that hold.
    pub(crate) fn compact_held(&self, token: Token) -> Option<WithHold<T::Credit>> {
        let hold = self.holds.get(token)?;
        let is_plain = hold.ties().is_none() && hold.fence == self.last_token(&hold.credit);
        if !is_plain || self.holds.len_max() > 1 || self.is_root() {
            return None;
        }
        let book = self.compact_but_holds()?;
        let hold = CompactHold {
            part: (hold.credit != self.borrowed).then(|| Box::new(hold.credit.clone())),
            since: hold.since,
            note: hold.note.clone(),
        };
        Some((book, hold))
    }

    /// Gives a restored owner the hold that it had. Returns its fencing token.
    pub(crate) fn restore_hold(&mut self, token: Token, hold: &CompactHold<T::Credit>) -> u64 {
        let credit = hold.part.as_deref().unwrap_or(&self.borrowed).clone();
        let fence = self.last_token(&credit);
        self.cached = self.cached.less(&credit);
        self.holds
            .insert(token, credit, fence, hold.since, hold.note.clone());
        self.check_small();
        fence
    }

    /// The fencing token of a hold of so much, if none was granted after it.
    fn last_token(&self, held: &T::Credit) -> u64 {
        self.fence.now().saturating_sub(self.ticks(held).into())
    }

    /// Every field is named, so that a new one must be thought about here.
    fn compact_but_holds(&self) -> Option<CompactOwner<T::Credit>> {
        let Self {
            // The same for every owner of this name.
            settings: _,
            policy: _,
            capital: _,
            resource_type: _,
            learned,
            borrowed,
            // These follow from the rest.
            cached: _,
            lent: _,
            recalling: _,
            upstream,
            debtors,
            // The caller's. Nobody waits for them.
            holds: _,
            is_wanted: _,
            heard: _,
            // Empty where the owner is settled.
            waiting: _,
            recall: _,
            wants: _,
            // No want stands, so no answer to one can be told from another by its version.
            version: _,
            fence,
            known,
            colour,
            is_shut,
            // Somebody below still has what was revoked: his loan ends soon.
            is_revoked,
            orphan: _,
            succession: _,
            winding_up,
            last_loan,
        } = self;
        let happens = !self.is_settled() || debtors.has_askers() || debtors.owes_limits();
        let asks = fence.is_asked() || fence.is_low();
        // What is used up outlives its session and its loan: its books are never only numbers.
        let is_lasting = T::LENDING == Lending::UsedUp;
        let ends = *is_shut || *is_revoked || winding_up.is_some() || self.is_in_transition();
        if happens || asks || ends || is_lasting || self.needs_epoch() || self.is_idle() {
            return None;
        }
        let loans = debtors.lessees().map(|(peer, debtor)| debtor.compact(peer));
        let loans = loans.collect::<Option<_>>()?;
        let source = match *upstream {
            // It goes on as the root since the epoch in which it wakes, or earlier: an older claim is made again.
            Upstream::Root(Tenure {
                since: _,
                stage: TenureStage::Active | TenureStage::Gathering,
                is_suspended: _,
            }) => return Some(self.compact_root(loans)),
            // There is no room for a value beside what it has borrowed.
            Upstream::Debtor { .. } if T::PROTECTS_VALUE || known.value.is_some() => return None,
            // The loans that are dead have smaller names than the one that lives.
            Upstream::Debtor {
                peer,
                loan,
                dead: _,
                // A later name says as much, as long as there is a loan of that root.
                since: _,
            } => CompactUpstream::Debtor {
                learned: *learned,
                colour: *colour,
                peer: peer?,
                loan,
                limit: fence.limit(),
                borrowed: borrowed.clone(),
            },
        };
        Some(CompactOwner {
            source,
            fence: fence.now(),
            last_loan: *last_loan,
            loans: boxed(loans),
        })
    }

    /// The compact form of this root, with these loans.
    pub(super) fn compact_root(
        &self,
        mut loans: SmallVec<[CompactLoan<T::Credit>; 1]>,
    ) -> CompactOwner<T::Credit> {
        let (learned, colour, value) = (self.learned, self.colour, self.known.value.clone());
        let is_usual = |loan: &CompactLoan<_>| {
            loan.id == self.last_loan && !loan.silent && loan.name == LoanName::Granted
        };
        let source = match &loans[..] {
            [only] if is_usual(only) && colour.is_none() && value.is_none() => {
                let CompactLoan {
                    peer,
                    credit,
                    limit,
                    ..
                } = loans.remove(0);
                CompactUpstream::Lent {
                    learned,
                    peer,
                    credit,
                    limit,
                }
            }
            _ => CompactUpstream::Root {
                learned,
                colour,
                value,
            },
        };
        CompactOwner {
            source,
            fence: self.fence.now(),
            last_loan: self.last_loan,
            loans: boxed(loans),
        }
    }

    /// Makes the owner give its loans names above this one: those up to it were given by owners of this resource that vanished here.
    ///
    /// A debtor below that still has a later one would send back what comes under an earlier name.
    pub(crate) fn lend_above(&mut self, last: LoanId) {
        self.last_loan = last.max(self.last_loan);
    }

    /// The last loan that was opened here.
    pub(crate) const fn last_lent(&self) -> LoanId {
        self.last_loan
    }

    /// The owner that was compacted, but for its policy. A root goes on in `epoch`.
    pub(crate) fn restore(
        settings: Arc<Settings>,
        capital: T::Credit,
        epoch: u32,
        compact: &CompactOwner<T::Credit>,
    ) -> Self {
        let room = settings.fence_room;
        let mut owner = match &compact.source {
            CompactUpstream::Lent {
                learned,
                peer,
                credit,
                limit,
            } => {
                let mut owner =
                    Self::root(settings, capital, epoch, compact.fence, compact.last_loan);
                owner.learned = *learned;
                let debtor = Debtor {
                    loan: credit.clone(),
                    id: Some(compact.last_loan),
                    limit: *limit,
                    ..Debtor::new(room)
                };
                owner.debtors.insert(*peer, debtor);
                owner
            }
            CompactUpstream::Root {
                learned,
                colour,
                value,
            } => {
                let mut owner =
                    Self::root(settings, capital, epoch, compact.fence, compact.last_loan);
                owner.learned = *learned;
                owner.colour = *colour;
                owner.known.value.clone_from(value);
                owner
            }
            CompactUpstream::Debtor {
                learned,
                colour,
                peer,
                loan,
                limit,
                borrowed,
            } => {
                let mut owner = Self::debtor(settings, capital, compact.fence, LoanId::default());
                owner.learned = *learned;
                owner.colour = *colour;
                owner.lend_above(compact.last_loan);
                owner.upstream = Upstream::Debtor {
                    peer: Some(*peer),
                    loan: *loan,
                    dead: LoanId::default(),
                    since: loan.epoch,
                };
                owner.fence.raise_limit(*limit);
                owner.borrowed = borrowed.clone();
                owner
            }
        };
        for loan in compact.listed() {
            owner
                .debtors
                .insert(loan.peer, Debtor::restored(loan, room));
        }
        owner.lent = compact.lent();
        owner.cached = owner.borrowed.less(&owner.lent);
        #[cfg(debug_assertions)]
        owner.check();
        owner
    }
}

fn boxed<C>(mut loans: SmallVec<[CompactLoan<C>; 1]>) -> Loans<C> {
    loans.shrink_to_fit();
    (!loans.is_empty()).then(|| Box::new(loans))
}

impl<C: Credit> Debtor<C> {
    fn compact(&self, peer: PeerId) -> Option<CompactLoan<C>> {
        let Self {
            loan,
            id,
            limit,
            // They only size its next limit.
            room: _,
            asked_at: _,
            // Each want says it anew.
            may_have: _,
            silent,
            // Nothing is recalled: the owner is settled.
            sent: _,
            name,
            absent,
        } = self;
        if absent.is_some() {
            return None;
        }
        Some(CompactLoan {
            peer,
            credit: loan.clone(),
            id: (*id)?,
            limit: *limit,
            silent: *silent,
            name: *name,
        })
    }

    fn restored(loan: &CompactLoan<C>, room: u64) -> Self {
        let mut debtor = Self::new(room);
        debtor.loan = loan.credit.clone();
        debtor.id = Some(loan.id);
        debtor.limit = loan.limit;
        debtor.silent = loan.silent;
        debtor.name = loan.name;
        debtor
    }
}
