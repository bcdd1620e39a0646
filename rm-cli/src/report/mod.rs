//! JSON and text forms of server state. Commands print them, and the HTTP interface serves them.

pub(crate) mod contended;
pub(crate) mod long_wait;
pub(crate) mod members;
pub(crate) mod resource;
pub(crate) mod rows;
pub(crate) mod status;
pub(crate) mod usage;
pub(crate) mod why;

/// Formats the ID of a node's process for JSON.
pub(crate) fn incarnation(boot: Option<rm_core::id::Boot>) -> Option<String> {
    boot.map(|boot| format!("{:016x}", boot.0))
}
