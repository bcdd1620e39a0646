//! This project's loom and shuttle models. They share one test executable, because every additional
//! executable would compile the generic code of `rm-core` again.

#![cfg(any(rm_loom, rm_shuttle))]

mod conflict_table;
mod deadline;
mod fast_path;
mod harness;
mod holds;
mod idle_resources;
mod journal;
mod lease;
mod lease_validity;
mod node;
#[cfg(rm_loom)]
mod public_api;
mod racy_lock;
mod recall;
mod rw_handles;
mod rw_lock;
mod seats;
mod shared_reader;
mod shutdown;
mod table;
mod types;
mod wakers;
