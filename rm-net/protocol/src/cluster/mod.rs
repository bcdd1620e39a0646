//! Cluster members and the handover of resources between them when the view changes.
//!
//! A clustered node has two parts that fail independently. The **lender** is the root of the
//! resources that the view assigns to the node. It loses its ledgers when its registration is
//! removed from the view. The **borrower** uses resources, including those of the node's own
//! lender, and has sessions with all members. When a lender dies, each borrower keeps its loans and
//! claims them from the next lender. A client is only a borrower. Recovery is described in
//! `docs/internals/recovery.md`.
//!
//! A node's lender and borrower are both pure state machines. Their logic is in this module and in
//! [`owner`](crate::owner), and the driver provides I/O and clocks.

#[doc(hidden)]
pub mod borrower;
mod borrowers;
mod closed;
mod detours;
mod lender;
mod reporting;

pub use crate::handover::history::{MissingValues, PAST_MAX};
pub use crate::handover::lists::{
    BorrowerChange, BorrowerChanges, BorrowerEntry, KeptBorrowers, RUNS_MAX,
};
pub use crate::handover::pseudo_debtors::is_pseudo_debtor;
pub use crate::handover::report::{
    DOUBTED_TYPES_MAX, LEDGER_LOANS_MAX, MemberNote, PART_BYTES, PART_LEDGERS_MAX, Report,
    ReportedLedger, ReportedPast, ReportedRenewals,
};
pub use crate::handover::summary::{NameSummary, PATTERNS_MAX, SummaryPattern};
pub use borrowers::Borrowers;
pub use closed::CLOSED_MAX;
pub use detours::Route;
pub use lender::{Adopted, Frozen, Lender, SavedLedgers};
pub use reporting::AGAIN;
