//! The types through which the threads of a session hand work to each other.
//!
//! The models in `loom-tests/tests/models/node` compile this folder without the rest of the crate.
//! It must therefore depend only on `rm_core`, and synchronize only through [`rm_core::sync`].

pub(crate) mod input;
pub(crate) mod read_ahead;
pub(crate) mod read_mode;
pub(crate) mod readers;
mod request_pattern;
pub(crate) mod writers;

/// A means of waking one task.
pub(crate) trait Signal {
    /// Ends the task's current or next wait. The task then sees the caller's earlier writes.
    fn wake(&self);
}
