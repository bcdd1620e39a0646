//! The parameters of a request, and the methods that all lock types share.
//!
//! [`ask`] describes a request, and [`waiter`] describes it to the holder that blocks it.
//! [`request_methods`] and [`guard_methods`] are macros that lock types expand into their own
//! requests and guards. [`blocking`] runs a request on a thread without an async runtime.
//! [`fenced`] exposes a guard's fencing token, and [`loss_signal`] reports the end of a hold.

pub(super) mod ask;
pub(super) mod blocking;
pub(super) mod fenced;
mod guard_methods;
pub(super) mod loss_signal;
pub(super) mod request_methods;
pub(super) mod waiter;
