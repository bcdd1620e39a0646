//! The parts of the runtime that only this project's nodes use. They are not stable.

pub use crate::runtime::own_list::OwnList;
pub use crate::runtime::table::erased::RemovedLedger;
