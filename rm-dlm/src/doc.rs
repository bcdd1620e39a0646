//! An in-process domain for this crate's examples.

pub use rm_core::doc::block_on;
use rm_core::runtime::Domain;

use crate::counter::CounterType;
use crate::credit::DlmType;

/// Returns a domain that is the root of every lock and counter.
#[must_use]
pub fn domain() -> Domain {
    let domain = rm_core::doc::domain().with_type(DlmType::default());
    CounterType::register(domain)
}
