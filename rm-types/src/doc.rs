//! Support for this crate's tests: a single-process domain without a network.

pub use rm_core::doc::block_on;
use rm_core::runtime::Domain;

use crate::byte_range::ByteRangeType;
use crate::id_range::IdRangeType;
use crate::path::PathType;
use crate::semaphore::SemaphoreType;
use crate::sequence::SequenceType;

/// Returns a standalone domain with all of this crate's resource types registered.
#[must_use]
pub fn domain() -> Domain {
    rm_core::doc::domain()
        .with_type(SemaphoreType::default())
        .with_type(ByteRangeType::default())
        .with_type(IdRangeType::default())
        .with_type(SequenceType)
        .with_type(PathType)
}
