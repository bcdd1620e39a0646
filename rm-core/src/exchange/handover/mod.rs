//! The data with which cluster members hand over resources: reports, borrower lists and histories.
//!
//! Sessions carry this data, and the runtime consults it for a resource without a ledger.
//! [`cluster`](crate::cluster) makes the decisions, and re-exports the public items.

pub(crate) mod history;
pub(crate) mod list_log;
pub(crate) mod lists;
pub(crate) mod pseudo_debtors;
pub(crate) mod report;
pub(crate) mod summary;
pub(crate) mod unclaimed;
