//! Cluster members and the handover of resources between them when the view changes.
//!
//! A clustered node has two parts that fail independently. The **lender** is the root of the
//! resources that the view assigns to the node. It loses its ledgers when its registration is
//! removed from the view. The **borrower** uses resources, including those of the node's own
//! lender, and has sessions with all members. When a lender dies, each borrower keeps its loans and
//! claims them from the next lender. A client is only a borrower. Recovery is described in
//! `docs/internals/recovery.md`.
//!
//! The lender and the borrower perform no I/O and read no clock of their own. They call the node's
//! [`Domain`](rm_core::runtime::Domain), which locks the mutexes of its resources. Their logic is
//! in this module and in [`owner`](rm_core::owner).

pub mod borrower;
mod borrowers;
mod closed;
mod detours;
mod lender;
mod reporting;

pub use borrowers::Borrowers;
pub use closed::CLOSED_MAX;
pub use detours::Route;
pub use lender::{Adopted, Frozen, Lender, SavedLedgers};
pub use reporting::AGAIN;
