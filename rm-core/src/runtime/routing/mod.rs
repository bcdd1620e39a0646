//! Routing: tracks which session a debtor uses to reach the root of each resource.
//!
//! [`routes`] maps a resource to a session. Each session has a [`lease_deadline`] and a
//! [`connect_queue`] of resources to attach. [`node_event`] describes changes that affect many
//! resources, and [`mismatch`] detects peers whose resource types differ from this node's.

pub(super) mod connect_queue;
pub(super) mod fragments;
pub(super) mod lease_deadline;
pub(super) mod mismatch;
pub(super) mod node_event;
pub(super) mod onward;
pub(super) mod routes;
