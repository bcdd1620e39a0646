//! Fixtures for tests that span the whole workspace.

pub mod chain;
pub mod exploration;
pub mod failover;
pub mod rings;
pub mod six_mode;
pub mod star;
pub mod workload;
