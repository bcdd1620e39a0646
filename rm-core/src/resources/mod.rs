//! Resource types: their credit, lock modes, values, fencing tokens and lending policies.

pub(crate) mod conflict_table;
pub mod credit;
pub mod fence;
pub mod modes;
pub mod policy;
pub mod resource;
pub mod value;
