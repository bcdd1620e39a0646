//! Members and views: who lends what, from one view of the cluster to the next.
//!
//! A clustered node has two parts that fail apart. Its **lender** is the root of what the view gives it, and has a
//! registration: it loses its books when that leaves the view. Its **borrower** uses resources, its own lender's
//! included, and has sessions with all members; it keeps what it borrowed when a lender dies, and claims it from the
//! next. A client is a borrower alone. Recovery is described in `docs/RECOVERY.md`.
//!
//! Both are pure: what decides is here and in [`owner`](crate::owner), bytes and clocks are the driver's.

mod borrowers;
mod history;
mod lender;
mod lists;
mod pseudo_debtors;
mod report;
mod reporting;

pub use borrowers::Borrowers;
pub use history::PAST_MAX;
pub(crate) use history::{History, MissingBook, Stance};
pub use lender::{Adopted, Frozen, Lender, MissingValues, SavedLedgers};
pub use lists::{BorrowerChange, BorrowerChanges, KeptBorrowers, RUNS_MAX};
pub use pseudo_debtors::is_pseudo_debtor;
#[doc(hidden)]
pub use pseudo_debtors::is_pseudo_debtor as is_ghost;
pub use report::{
    BOOK_LOANS_MAX, DOUBTED_TYPES_MAX, PART_BOOKS_MAX, PART_BYTES, Report, ReportedBook,
    ReportedPast,
};
pub use reporting::AGAIN;
