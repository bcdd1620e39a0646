//! The unit tests of `rm-loom` that depend on tokio's internals.
//!
//! Cargo does not run the unit tests of a dependency, so this target includes their module.

#[expect(dead_code, reason = "only the tests of the module are needed")]
#[path = "../../loom-tests/src/app/coop.rs"]
mod coop;
