//! Support for this crate's tests: a single-process domain without a network.

pub use rm_core::doc::block_on;
use rm_core::runtime::Domain;

use crate::RwLockType;

/// Returns a standalone domain that grants every read-write lock itself.
#[must_use]
pub fn domain() -> Domain {
    rm_core::doc::domain().with_type(RwLockType::default())
}
