//! One of the requests that have waited longest, in JSON.

use rm_core::inspect::LongWait;
use schemars::JsonSchema;
use serde::Serialize;

use crate::io::output::{hex, millis, readable};

/// One request.
#[derive(Clone, Debug, JsonSchema, Serialize)]
#[schemars(rename = "WaitLine")]
pub(crate) struct TopWaitLine {
    /// The name of the lock, readable.
    pub(crate) name: String,
    /// The name exactly: its bytes in hexadecimal.
    pub(crate) name_hex: String,
    /// The type, such as `rw-lock`.
    pub(crate) r#type: String,
    /// The node that waits.
    pub(crate) node: String,
    /// The debtor through which it came; empty: it has a session with the server itself.
    pub(crate) via: String,
    /// What it asks for, such as `write`.
    pub(crate) mode: String,
    /// What the request called itself; empty if nothing.
    pub(crate) label: String,
    /// How long it has waited.
    pub(crate) waited_ms: u64,
}

impl From<LongWait> for TopWaitLine {
    fn from(wait: LongWait) -> Self {
        Self {
            name: readable(wait.key.as_bytes()),
            name_hex: hex(wait.key.as_bytes()),
            r#type: wait.type_name,
            node: wait.node,
            via: wait.via,
            mode: wait.mode,
            label: wait.label,
            waited_ms: millis(wait.age),
        }
    }
}
