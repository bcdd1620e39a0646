//! Statistics about a domain, for metrics and operators.
//!
//! [`observer`] reports individual requests and holds, [`totals`] sums them up, and [`hot_keys`]
//! tracks the resources whose credit moves most often.

pub(super) mod hot_keys;
pub(super) mod observer;
pub(super) mod totals;
