//! Statistics about a domain, for metrics, operators and tests.
//!
//! [`observer`] reports individual requests and holds, [`totals`] sums them up, and [`hot_keys`]
//! tracks the resources whose credit moves most often. [`visits`] lets tests measure how many
//! resources an operation touches.

pub(super) mod hot_keys;
pub(super) mod observer;
pub(super) mod totals;
pub(super) mod visits;
