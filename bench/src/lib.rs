//! Measurement and reporting code shared by the benchmark programs.
//!
//! The programs are in `src/bin`. Run them with `cargo xtask bench`. Each program documents its
//! method, and docs/reference/performance.md has the results. The comparison with other lock
//! services is a separate package, in `peers`.

pub mod baseline;
pub mod callgrind;
#[cfg(feature = "network")]
pub mod client;
pub mod delay;
#[cfg(feature = "network")]
pub mod line_socket;
#[cfg(feature = "network")]
pub mod servers;
pub mod service;
pub mod stats;
pub mod table;
