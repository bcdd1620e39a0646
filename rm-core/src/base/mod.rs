//! Small types that the whole crate shares: identifiers, times, errors and synchronization.

pub(crate) mod counters;
pub mod error;
pub mod id;
pub mod number;
pub(crate) mod primitives;
pub mod sync;
pub mod time;
pub mod timestamp;
pub mod trace;
pub mod wait_histogram;
