//! Support for this crate's doc examples: a single-process domain without a network.

pub use rm_core::doc::block_on;
use rm_core::runtime::Domain;

use crate::RwLockType;

/// Returns a domain that is the root of every read-write lock.
#[must_use]
pub fn domain() -> Domain {
    rm_core::doc::domain().with_type(RwLockType::default())
}
