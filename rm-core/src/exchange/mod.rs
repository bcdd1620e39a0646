//! What nodes exchange about resources: messages, ledgers, leases, views and deadlock probes.

pub mod deadlock;
pub mod handover;
pub mod item;
pub mod lease;
pub mod ledger;
pub mod message;
pub mod semaphore_limits;
pub mod view;
