//! The borrowing side of a node: its sessions with upstream servers.
//!
//! Clients, relays and cluster members all borrow. [`cluster_sessions`] keeps one session with each
//! member of the view, and a [`supervisor`] keeps each session connected.

pub(crate) mod cluster_sessions;
mod lease_review;
pub(crate) mod renewal_hold;
pub(crate) mod supervisor;
pub(crate) mod view_query;
