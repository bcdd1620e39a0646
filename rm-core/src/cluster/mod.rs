//! Cluster members and the handover of resources between them when the view changes.
//!
//! A clustered node has two parts that fail independently. Its **lender** is the root of the
//! resources that the view assigns to it. The lender has a registration and loses its ledgers when
//! that registration leaves the view. Its **borrower** uses resources, including those of its own
//! lender, and has sessions with all members. When a lender dies, the borrower keeps its loans and
//! claims them from the next lender. A client is only a borrower. Recovery is described in
//! `docs/internals/recovery.md`.
//!
//! Both parts are pure state machines. The logic is in this module and in [`owner`](crate::owner),
//! and the driver provides I/O and clocks.

mod borrowers;
mod history;
mod lender;
mod lists;
mod pseudo_debtors;
mod report;
mod reporting;

#[doc(hidden)]
pub use self::LEDGER_LOANS_MAX as BOOK_LOANS_MAX;
#[doc(hidden)]
pub use self::PART_LEDGERS_MAX as PART_BOOKS_MAX;
#[doc(hidden)]
pub use self::ReportedLedger as ReportedBook;
pub use borrowers::Borrowers;
pub use history::PAST_MAX;
pub(crate) use history::{History, MissingLedger, RootStatus};
pub use lender::{Adopted, Frozen, Lender, MissingValues, SavedLedgers};
pub use lists::{BorrowerChange, BorrowerChanges, KeptBorrowers, RUNS_MAX};
pub use pseudo_debtors::is_pseudo_debtor;
#[doc(hidden)]
pub use pseudo_debtors::is_pseudo_debtor as is_ghost;
pub use report::{
    DOUBTED_TYPES_MAX, LEDGER_LOANS_MAX, PART_BYTES, PART_LEDGERS_MAX, Report, ReportedLedger,
    ReportedPast,
};
pub use reporting::AGAIN;
