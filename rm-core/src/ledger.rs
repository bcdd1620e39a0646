//! A root's ledger, which is its complete state for one resource as plain data.
//!
//! When a view assigns a resource to another root, the previous root exports its ledger
//! ([`Owner::book`]) and the new root starts from it ([`Owner::activate`]). A ledger contains no
//! sessions and no times. The component that manages leases adds the remaining validity of each
//! loan, and assigns a [pseudo peer](Inherited::peer) to each debtor that has not connected yet.
//!
//! **Invariant.** The loans of a [consistent](Opening::is_sound) opening are disjoint parts of the
//! capital, and all remaining credit is free.
//!
//! [`Owner::activate`]: crate::owner::Owner::activate
//! [`Owner::book`]: crate::owner::Owner::book

use std::sync::Arc;

use crate::credit::{Colour, Credit};
use crate::id::{LoanId, Order, Party, PeerId};
use crate::value::Value;

/// Maximum number of waiting requests in a ledger. The oldest are kept, because newer requests wait
/// behind them anyway.
pub const BOOK_WAITING_MAX: usize = 64;

/// The ledger of a resource at the moment when its root gave it up.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field"
)]
pub struct Book<C> {
    /// The loans. All other credit is free.
    pub loans: Vec<BookLoan<C>>,
    /// The highest fencing token that the root had seen.
    pub fence: u64,
    /// The ID of the last loan that the root opened.
    pub last_loan: LoanId,
    /// The value, if there is one.
    pub value: Option<Arc<Value>>,
    /// The current compatibility class of the resource, if the root knew it.
    pub colour: Option<Colour>,
    /// Up to [`BOOK_WAITING_MAX`] waiting requests of debtors, oldest first.
    pub waiting: Vec<Order>,
}

impl<C> Book<C> {
    /// Converts each credit in the ledger with `f`.
    ///
    /// # Errors
    ///
    /// Returns the first error from `f`.
    pub fn try_map<D, E>(self, mut f: impl FnMut(C) -> Result<D, E>) -> Result<Book<D>, E> {
        let loan = |loan: BookLoan<C>| {
            Ok(BookLoan {
                lessee: loan.lessee,
                credit: f(loan.credit)?,
                id: loan.id,
                limit: loan.limit,
            })
        };
        Ok(Book {
            loans: self.loans.into_iter().map(loan).collect::<Result<_, _>>()?,
            fence: self.fence,
            last_loan: self.last_loan,
            value: self.value,
            colour: self.colour,
            waiting: self.waiting,
        })
    }
}

/// One loan in a [`Book`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field"
)]
pub struct BookLoan<C> {
    /// The holder of the loan.
    pub lessee: Lessee,
    /// The lent credit, which is never empty.
    pub credit: C,
    /// The ID of the loan.
    pub id: LoanId,
    /// The upper limit of the fencing tokens issued under this loan.
    pub limit: u64,
}

/// The holder of a loan that is not associated with a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(clippy::exhaustive_enums, reason = "the wire format encodes it")]
pub enum Lessee {
    /// A known process incarnation.
    Party(Party),
    /// The holder is unknown.
    Unknown,
}

/// The starting state of a root that takes over a resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "constructed by the caller")]
pub struct Opening<C> {
    /// The loans. Each lasts until it is claimed or until
    /// [`on_debtor_down`](crate::owner::Owner::on_debtor_down) is called for its pseudo peer. All
    /// other credit is free.
    pub loans: Vec<Inherited<C>>,
    /// The highest fencing token of the previous roots, if known. Tokens of the new root's epoch
    /// are higher in any case.
    pub fence: u64,
    /// The ID of the previous roots' last loan, if known.
    pub last_loan: LoanId,
    /// The value, if there is one and it is known.
    pub value: Option<Arc<Value>>,
    /// The current compatibility class of the resource, if known.
    pub colour: Option<Colour>,
    /// The requests that were waiting at the previous root. Newer requests wait behind each of them
    /// until its node sends a message, for at most one second.
    pub waiting: Vec<Order>,
}

/// A loan that a new root takes over.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "constructed by the caller")]
pub struct Inherited<C> {
    /// A pseudo peer ID that represents the absent debtor. No session and no other loan in the
    /// opening may use this ID. No messages are sent to it.
    pub peer: PeerId,
    /// The holder of the loan.
    pub lessee: Lessee,
    /// The lent credit.
    pub credit: C,
    /// The ID of the loan in the previous root's ledger.
    pub id: LoanId,
    /// The upper limit of the fencing tokens issued under this loan.
    pub limit: u64,
}

impl<C: Credit> Opening<C> {
    /// Creates an opening without loans, for a resource that is new or that was entirely free at
    /// its previous root.
    #[must_use]
    pub fn free() -> Self {
        Self {
            loans: Vec::new(),
            fence: 0,
            last_loan: LoanId::default(),
            value: None,
            colour: None,
            waiting: Vec::new(),
        }
    }

    /// Creates an opening for a lost ledger, in which the entire capital may be lent. `peer`
    /// represents the unknown debtors until the longest of their leases has expired.
    #[must_use]
    pub fn unknown(peer: PeerId, capital: C) -> Self {
        let id = LoanId::default();
        let unknown = Inherited {
            peer,
            lessee: Lessee::Unknown,
            credit: capital,
            id,
            limit: 0,
        };
        Self {
            loans: vec![unknown],
            ..Self::free()
        }
    }

    /// Creates an opening from a previous root's ledger. `peer` returns a pseudo peer ID for each
    /// loan.
    #[must_use]
    pub fn of_book(book: Book<C>, mut peer: impl FnMut(&BookLoan<C>) -> PeerId) -> Self {
        let loan = |loan: BookLoan<C>| Inherited {
            peer: peer(&loan),
            lessee: loan.lessee,
            credit: loan.credit,
            id: loan.id,
            limit: loan.limit,
        };
        Self {
            loans: book.loans.into_iter().map(loan).collect(),
            fence: book.fence,
            last_loan: book.last_loan,
            value: book.value,
            colour: book.colour,
            waiting: book.waiting,
        }
    }

    /// Returns `true` if an owner can start from this opening. The loans must be non-empty,
    /// disjoint parts of `capital` with distinct peer IDs, and the list of waiting requests must be
    /// within its limit.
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
            && self.waiting.len() <= BOOK_WAITING_MAX
    }
}
