//! Model checks of the bank example, with seeded bugs and correct variants.
//!
//! A correct variant is searched for only 300 ms, unless `RM_FULL_SEARCH` is set.

#[path = "../../../integrations/examples/bank/ledger.rs"]
mod ledger;
#[path = "../../../integrations/examples/bank/service.rs"]
mod service;

mod bugs;
mod harness;
mod scenarios;
mod variants;
