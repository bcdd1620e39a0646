//! A test kit for model-checking application code and lock types with loom and shuttle.
//!
//! A model is a small concurrent program. Loom runs it once for each interleaving of its threads,
//! up to a preemption bound. Shuttle runs random schedules and scales to more threads.
//!
//! To check **application code** that takes locks, use `app::Model` in an ordinary test. See
//! docs/tutorial/model-checking.md for a guide.
//!
//! The other modules check **lock implementations**, and the rest of this page describes them. They
//! replace `app` when the crate is compiled with `--cfg rm_loom` or `--cfg rm_shuttle`.
//! `cargo xtask loom` and `cargo xtask shuttle` set these flags and the bounds. The usual
//! `--cfg loom` flag is not used because it disables parts of tokio.
//!
//! To test **your own resource type**, implement `subject::Subject`, which describes the requests
//! to make, and generate the test suite with `models!`. To test **another lock implementation**, or
//! the logic in your own handles, implement `lock::ModelLock`. See docs/tutorial/loom.md for a
//! guide.
//!
//! # Examples
//!
//! Generate the suite for the built-in read-write lock. Replace `Rw` with your own subject.
//!
//! ```no_run
//! #[cfg(any(rm_loom, rm_shuttle))]
//! rm_loom::models! { mod rw for resource rm_loom::rw::Rw }
//! # fn main() {}
//! ```
//!
//! # Modules
//!
//! ```text
//! subject     describes a resource type and the requests to make
//! lock        traits for a lock under test: modes, requests, conflicts, optional features
//! suite       `models!`, which generates one test per scenario
//! matrix      selects the mode combinations for each scenario
//! scenarios   generic models that every lock type should pass
//! check       runs a model in a child process and fails truncated runs
//! engine      a common API for loom and shuttle
//! witness     checks critical sections for exclusion and memory ordering
//! by_hand     polls a future manually, to drop it or leave it pending at a chosen point
//! node        a domain on a fake host, with a manual clock and queues instead of sessions
//! local       adapts a subject on one node to the lock traits
//! pair        a root and a debtor connected by queues
//! rw          the read-write lock as a subject
//! ```
//!
//! This project's own models are in `tests/`. Each test runs one model, which has the same name as
//! the test.
//!
//! # Scope and limitations
//!
//! **Modeled operations.** The engines (loom and shuttle) control the mutexes and atomics in
//! `rm_core::sync`, and the fake host's clock and queues. `std::sync::Arc` is used deliberately,
//! because reference counting is not under test and each modeled operation multiplies the number of
//! executions. Counters used only for assertions also come from `std`. Both engines run one thread
//! at a time, and operations that they cannot see add no branches. The engines do not explore
//! interleavings of those operations, so the code under test must not synchronize through `std`.
//!
//! **Loom** weakens `SeqCst` accesses to acquire and release, and does not reorder a load with a
//! later store. No code here depends on either behavior.
//!
//! **Shuttle** treats every atomic operation as sequentially consistent, so it misses
//! memory-ordering bugs. It only samples schedules, so a passing run is not a proof. Use it to find
//! logic bugs that need more threads than loom can handle.

#[cfg(not(any(rm_loom, rm_shuttle)))]
pub mod app;

#[cfg(any(rm_loom, rm_shuttle))]
pub mod by_hand;
#[cfg(any(rm_loom, rm_shuttle))]
pub mod check;
#[cfg(any(rm_loom, rm_shuttle))]
pub mod engine;
#[cfg(any(rm_loom, rm_shuttle))]
pub mod local;
#[cfg(any(rm_loom, rm_shuttle))]
pub mod lock;
#[cfg(any(rm_loom, rm_shuttle))]
pub mod matrix;
#[cfg(any(rm_loom, rm_shuttle))]
pub mod node;
#[cfg(any(rm_loom, rm_shuttle))]
pub mod pair;
#[cfg(any(rm_loom, rm_shuttle))]
pub mod rw;
#[cfg(any(rm_loom, rm_shuttle))]
pub mod scenarios;
#[cfg(any(rm_loom, rm_shuttle))]
pub mod subject;
#[cfg(any(rm_loom, rm_shuttle))]
pub mod suite;
#[cfg(any(rm_loom, rm_shuttle))]
pub mod witness;
