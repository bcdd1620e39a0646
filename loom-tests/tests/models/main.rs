//! This project's models. They share one test executable, because each executable has to compile
//! the core's generic code again.

#![cfg(any(rm_loom, rm_shuttle))]

mod byte_range;
mod deadline;
mod fast_path;
mod harness;
mod holds;
mod idle_resources;
mod journal;
mod lease;
mod lease_validity;
mod racy_lock;
mod recall;
mod rw_handles;
mod rw_lock;
mod seats;
mod semaphore;
mod shutdown;
mod table;
mod wakers;
