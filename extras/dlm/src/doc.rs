//! An in-process domain for this crate's tests.

pub use rm_core::doc::block_on;
use rm_core::runtime::Domain;

use crate::counter::CounterType;
use crate::credit::DlmType;

/// Returns a standalone domain that grants every lock and counter itself.
#[must_use]
pub fn domain() -> Domain {
    let domain = rm_core::doc::domain().with_type(DlmType::default());
    CounterType::register(domain)
}
