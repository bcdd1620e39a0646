//! The futures that callers await.
//!
//! [`acquire`] requests credit and returns a hold, [`convert`] changes an existing hold, and
//! [`wanted`] notifies a holder of waiters and of the loss of its hold. [`request_span`] traces
//! requests that the cache cannot serve.

pub(super) mod acquire;
pub(super) mod convert;
mod request_span;
pub(super) mod wanted;
