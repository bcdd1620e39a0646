//! The data with which cluster members hand over resources: reports, borrower lists and histories.
//!
//! Sessions carry this data, and the runtime consults it for a resource without a ledger. The
//! module `cluster` of `rm-protocol` makes the decisions.

pub mod history;
pub mod list_log;
pub mod lists;
pub mod pseudo_debtors;
pub mod report;
pub mod summary;
pub(crate) mod unclaimed;

pub use crate::primitives::Release;
