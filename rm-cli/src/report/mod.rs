//! JSON and text forms of server state. Commands print them, and the HTTP interface serves them.

use rm_core::inspect::{Entry, NodeRef};
use rm_node::internal::relays;

pub(crate) mod contended;
pub(crate) mod long_wait;
pub(crate) mod members;
pub(crate) mod resource;
pub(crate) mod status;
pub(crate) mod why;

/// Formats the ID of a node's process for JSON.
pub(crate) fn incarnation(boot: Option<rm_core::id::Boot>) -> Option<String> {
    boot.map(|boot| format!("{:016x}", boot.0))
}

/// Returns `true` if `entry` was reported through the relay that `debtor` describes.
pub(crate) fn is_behind(entry: &Entry, debtor: &Entry) -> bool {
    let first = relays(&entry.via).next();
    first.is_some_and(|(name, boot)| NodeRef::new(name, boot).is(debtor.owner()))
}
