//! Tests of long queues on several nodes, in simulated time.

mod increments;
mod net;
mod notices;
mod queues;
mod random;
mod renaming;
mod timeouts;
mod tries;
