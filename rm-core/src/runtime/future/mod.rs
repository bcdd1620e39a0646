//! The futures that callers await.
//!
//! [`acquire`] requests credit and [`held`] is the resulting hold. [`convert`] changes a hold, and
//! [`wanted`] notifies a holder of waiters and of the loss of its hold. [`request_span`] traces
//! requests that the cache cannot serve. [`queue_watch`] lists the waiting requests.

pub(super) mod acquire;
pub(super) mod convert;
pub(super) mod held;
pub(super) mod queue_watch;
mod request_span;
pub(super) mod wanted;
