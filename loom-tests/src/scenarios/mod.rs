//! Generic models that every lock type should pass.
//!
//! Each function is one execution. It creates a lock, races threads on it, and asserts that the
//! lock ends up idle. Run a scenario with [`check`](crate::check::check), or use
//! [`suite`](crate::suite) to run it on every case for a type. To reduce the number of executions,
//! the main thread takes part in the race instead of only waiting.

pub mod conversion;
pub mod crowd;
pub mod lock;
pub mod pair;
pub mod shut_down;
