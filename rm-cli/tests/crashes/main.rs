//! CPU-intensive tests of exclusion and durability while processes are killed and disks fail.
//!
//! A plain `cargo test` leaves this target out. Run `cargo xtask long --only crashes`.

mod increments;
#[cfg(feature = "objects")]
mod txn_bank;
#[cfg(feature = "objects")]
mod txn_faults;
