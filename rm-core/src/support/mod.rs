//! Fixtures for examples and tests, and the hooks of a model checker.

pub mod doc;
pub mod fake;
pub mod monitor;
