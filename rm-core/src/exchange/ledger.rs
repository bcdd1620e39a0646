//! A root's ledger, which is its complete state for one resource as plain data.
//!
//! When a view assigns a resource to another root, the previous root exports its ledger
//! ([`Owner::ledger`]) and the new root starts from it ([`Owner::activate`]). A ledger contains no
//! sessions and no times. The component that manages leases adds the remaining validity of each
//! loan, and assigns a [pseudo peer](Inherited::peer) (a placeholder ID) to each debtor that has
//! not connected yet.
//!
//! **Invariant.** In a [consistent](Opening::is_sound) starting state, the loans are disjoint parts
//! of the capital (the resource's total credit), and all remaining credit is free.
//!
//! [`Owner::activate`]: crate::owner::Owner::activate
//! [`Owner::ledger`]: crate::owner::Owner::ledger

#![expect(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "encoded by the wire format, or constructed by the caller"
)]

use std::sync::Arc;

use crate::credit::{Classes, Credit};
use crate::id::{Incarnation, LoanId, Order, PeerId};
use crate::value::Value;

/// Maximum number of waiting requests in a ledger. The oldest are kept, because newer requests wait
/// behind them anyway.
pub const LEDGER_WAITING_MAX: usize = 64;

/// The state of a resource at the moment when its root handed it over.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ledger<C> {
    /// The loans. All other credit is free.
    pub loans: Vec<LedgerLoan<C>>,
    /// The highest fencing token that the root had seen.
    pub fence: u64,
    /// The ID of the last loan that the root opened.
    pub last_loan: LoanId,
    /// The value attached to the resource, if any.
    pub value: Option<Arc<Value>>,
    /// The compatibility classes that the root knew.
    pub classes: Classes,
    /// Up to [`LEDGER_WAITING_MAX`] waiting requests of debtors, oldest first.
    pub waiting: Vec<Order>,
    /// The digest of the capital that the root assumed. Set for custom types, and if the capital is
    /// omitted.
    pub capital_digest: Option<CapitalDigest>,
}

/// The digest of the capital in a [`Ledger`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CapitalDigest {
    /// The loans are parts of the capital with this digest.
    Assumed(u128),
    /// The only loan has an unknown holder, and covers the whole capital with this digest. Its
    /// credit is too large for a ledger, and is omitted.
    Omitted(u128),
}

impl<C> Ledger<C> {
    /// Converts each credit in the ledger with `f`.
    ///
    /// # Errors
    ///
    /// Returns the first error from `f`.
    pub fn try_map<D, E>(self, mut f: impl FnMut(C) -> Result<D, E>) -> Result<Ledger<D>, E> {
        let loan = |loan: LedgerLoan<C>| {
            Ok(LedgerLoan {
                lessee: loan.lessee,
                credit: f(loan.credit)?,
                id: loan.id,
                is_granted: loan.is_granted,
                limit: loan.limit,
            })
        };
        Ok(Ledger {
            loans: self.loans.into_iter().map(loan).collect::<Result<_, _>>()?,
            fence: self.fence,
            last_loan: self.last_loan,
            value: self.value,
            classes: self.classes,
            waiting: self.waiting,
            capital_digest: self.capital_digest,
        })
    }
}

/// One loan in a [`Ledger`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LedgerLoan<C> {
    /// The holder of the loan.
    pub lessee: LoanHolder,
    /// The lent credit, which is never empty.
    pub credit: C,
    /// The ID of the loan. A loan that stands for a [lost ledger](Opening::unknown) has none.
    pub id: Option<LoanId>,
    /// Whether a grant is known to have opened the loan. Otherwise a claim may have opened it, and
    /// the debtor may still use an earlier ID.
    pub is_granted: bool,
    /// The upper limit of the fencing tokens issued under this loan.
    pub limit: u64,
}

/// The holder of a loan that is not associated with a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LoanHolder {
    /// The loan has been revoked. No process can claim it, so it can only expire.
    Revoked,
    /// A known process incarnation.
    Party(Incarnation),
    /// The holder is unknown.
    Unknown,
}

/// The starting state of a root that takes over a resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Opening<C> {
    /// The inherited loans. Each lasts until its debtor claims it or until
    /// [`on_debtor_down`](crate::owner::Owner::on_debtor_down) is called for the placeholder peer
    /// that represents the debtor. All other credit is free.
    pub loans: Vec<Inherited<C>>,
    /// The highest fencing token of the previous roots, if known. Tokens of the new root's epoch
    /// are higher in any case.
    pub fence: u64,
    /// The ID of the previous roots' last loan, if known.
    pub last_loan: LoanId,
    /// The value attached to the resource, if it has one and the value is known.
    pub value: Option<Arc<Value>>,
    /// The known compatibility classes.
    pub classes: Classes,
    /// The requests that were waiting at the previous root. Each keeps its position ahead of newer
    /// requests until the requesting node contacts the new root, or for at most one second.
    pub waiting: Vec<Order>,
}

/// A loan that a new root takes over.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Inherited<C> {
    /// A placeholder peer ID that represents the absent debtor. No session and no other inherited
    /// loan of the resource may use this ID. No messages are sent to it.
    pub peer: PeerId,
    /// The holder of the loan.
    pub lessee: LoanHolder,
    /// The lent credit.
    pub credit: C,
    /// The ID of the loan in the previous root's ledger, if it has one.
    pub id: Option<LoanId>,
    /// See [`LedgerLoan::is_granted`].
    pub is_granted: bool,
    /// The upper limit of the fencing tokens issued under this loan.
    pub limit: u64,
}

impl<C: Credit> Opening<C> {
    /// Creates a starting state without loans, for a resource that is new or that was entirely free
    /// at its previous root.
    #[must_use]
    pub fn free() -> Self {
        Self {
            loans: Vec::new(),
            fence: 0,
            last_loan: LoanId::default(),
            value: None,
            classes: Classes::NONE,
            waiting: Vec::new(),
        }
    }

    /// Creates the starting state to use when the ledger is lost. It assumes that `capital`, the
    /// resource's total credit, is on loan to `peer`. That peer represents the unknown debtors
    /// until all their leases have expired.
    #[must_use]
    pub fn unknown(peer: PeerId, capital: C) -> Self {
        let unknown = Inherited {
            peer,
            lessee: LoanHolder::Unknown,
            credit: capital,
            id: None,
            is_granted: false,
            limit: 0,
        };
        Self {
            loans: vec![unknown],
            ..Self::free()
        }
    }

    /// Creates a starting state from a previous root's ledger. `peer` returns a placeholder peer ID
    /// for each loan.
    #[must_use]
    pub fn from_ledger(ledger: Ledger<C>, mut peer: impl FnMut(&LedgerLoan<C>) -> PeerId) -> Self {
        let loan = |loan: LedgerLoan<C>| Inherited {
            peer: peer(&loan),
            lessee: loan.lessee,
            credit: loan.credit,
            id: loan.id,
            is_granted: loan.is_granted,
            limit: loan.limit,
        };
        Self {
            loans: ledger.loans.into_iter().map(loan).collect(),
            fence: ledger.fence,
            last_loan: ledger.last_loan,
            value: ledger.value,
            classes: ledger.classes,
            waiting: ledger.waiting,
        }
    }

    /// Returns `true` if an owner can start from this state. The loans must be non-empty, disjoint
    /// parts of `capital` (the total credit) with distinct peer IDs. The list of waiting requests
    /// must also be within its limit.
    ///
    /// A ledger comes from another node, so check it before use and treat it as lost if the check
    /// fails.
    #[must_use]
    pub fn is_sound(&self, capital: &C) -> bool {
        let credits = self.loans.iter().map(|loan| &loan.credit);
        let total = credits.clone().try_fold(C::empty(), |a, b| a.join(b));
        let mut peers: Vec<_> = self.loans.iter().map(|loan| loan.peer).collect();
        peers.sort_unstable();
        peers.dedup();
        total.is_some_and(|total| capital.covers(&total))
            && credits.into_iter().all(|credit| !credit.is_empty())
            && peers.len() == self.loans.len()
            && self.waiting.len() <= LEDGER_WAITING_MAX
    }
}
