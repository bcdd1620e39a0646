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
//! The usual `--cfg loom` flag is not used, because it disables parts of tokio.
//!
//! | To test | Implement | Call [`models!`] with |
//! |---|---|---|
//! | A type from `lock_type!` | Nothing | `for table` |
//! | Your own resource type | [`Subject`](subject::Subject), which lists the requests to make | `for resource` |
//! | Your own handles, or another lock | [`ModelLock`](lock::ModelLock) | `for lock` |
//!
//! # Examples
//!
//! Add these lines to `Cargo.toml`, and replace `URL` with the address of this repository:
//!
//! ```toml
//! [dev-dependencies]
//! rm-loom = { git = "URL" }
//!
//! [lints.rust]
//! unexpected_cfgs = { level = "warn", check-cfg = ["cfg(rm_loom)", "cfg(rm_shuttle)"] }
//!
//! [profile.models]
//! inherits = "release"
//! debug-assertions = true
//! ```
//!
//! Define or import the type in `tests/models.rs`, and generate its tests:
//!
//! ```no_run
//! # use rm_core as rm_net;
//! rm_net::lock_type! {
//!     struct Journal { id: 5_001, name: "journal" }
//!     enum Mode {
//!         Read: read, conflicts [Append];
//!         Append: write, conflicts [Read];
//!     }
//! }
//!
//! #[cfg(any(rm_loom, rm_shuttle))]
//! rm_loom::models! { mod journal for table Journal }
//! # fn main() {}
//! ```
//!
//! Run the tests under loom. For shuttle, replace `rm_loom` with `rm_shuttle`.
//!
//! ```sh
//! RUSTFLAGS="--cfg rm_loom" CARGO_TARGET_DIR=target/loom cargo test --profile models --test models
//! ```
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

#[cfg(any(rm_loom, rm_shuttle, doc))]
pub mod by_hand;
#[cfg(any(rm_loom, rm_shuttle, doc))]
pub mod check;
#[cfg(any(rm_loom, rm_shuttle, doc))]
pub mod engine;
#[cfg(any(rm_loom, rm_shuttle, doc))]
pub mod local;
#[cfg(any(rm_loom, rm_shuttle, doc))]
pub mod lock;
#[cfg(any(rm_loom, rm_shuttle, doc))]
pub mod matrix;
#[cfg(any(rm_loom, rm_shuttle, doc))]
pub mod node;
#[cfg(any(rm_loom, rm_shuttle, doc))]
pub mod pair;
#[cfg(any(rm_loom, rm_shuttle, doc))]
pub mod rw;
#[cfg(any(rm_loom, rm_shuttle, doc))]
pub mod scenarios;
#[cfg(any(rm_loom, rm_shuttle, doc))]
pub mod subject;
#[cfg(any(rm_loom, rm_shuttle, doc))]
pub mod suite;
#[cfg(any(rm_loom, rm_shuttle, doc))]
pub mod witness;
