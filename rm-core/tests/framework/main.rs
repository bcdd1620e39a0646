//! Integration tests of the framework, on domains with fake hosts.
//!
//! The modules `bounds`, `relay_sim` and `scripts` need the feature `testing`. The memory
//! measurement is a separate binary because it replaces the global allocator.

// Fixtures.
mod net;
mod single_node;

mod access_rules;
mod batches;
#[cfg(feature = "testing")]
mod bounds;
mod capitals;
mod deadlocks;
mod domain;
mod eviction;
mod fast_path;
mod holds;
mod idle_recalls;
mod long_queues;
mod member_reports;
mod orphans;
mod proxies;
#[cfg(feature = "testing")]
mod relay_sim;
#[cfg(feature = "testing")]
mod scripts;
mod tree;
