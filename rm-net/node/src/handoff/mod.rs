//! The types through which the threads of a session hand work to each other.

pub(crate) mod read_mode;
mod request_pattern;
