//! Simulators that run the shipped state machines in simulated time.
//!
//! The tests of [`failover`] and [`deadlocks`] are in the package `rm-tests`, which has the
//! resource types that they need.

pub mod coordinator;
pub mod deadlocks;
pub mod failover;
