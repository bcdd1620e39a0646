//! JSON and text forms of server state. Commands print them, and the HTTP interface serves them.

pub(crate) mod long_wait;
pub(crate) mod members;
pub(crate) mod resource;
pub(crate) mod status;
pub(crate) mod why;
