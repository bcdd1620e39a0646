//! The parts of the runtime that only this project's nodes use. They are not stable.

pub use crate::runtime::domain::Driver;
pub use crate::runtime::domain::prefetch::Prefetch;
pub use crate::runtime::domain::relay::SavedDomain;
pub use crate::runtime::own_list::OwnList;
pub use crate::runtime::table::erased::RemovedLedger;
