//! Integration tests of the read-write lock.
//!
//! Tests that install a global allocator, a panic hook or a `tracing` subscriber are separate
//! binaries. Even a thread-local subscriber is affected by other tests, because `tracing` caches
//! the interest in each callsite for the whole process.

#[path = "../common/mod.rs"]
mod common;

mod blocking;
mod cancel;
mod exit;
mod guarded;
mod lock_all;
mod modes;
mod open_data;
mod options;
mod scenarios;
mod standalone;
mod threads;
mod trial;
