//! Operating system services: clocks, threads, timers and durable files.

pub(crate) mod backoff;
pub(crate) mod busy_poll;
#[doc(hidden)]
pub mod clock;
pub(crate) mod durable;
pub(crate) mod executor;
pub(crate) mod heap;
pub(crate) mod process_identity;
mod standby;
pub(crate) mod suspend;
pub mod task;
