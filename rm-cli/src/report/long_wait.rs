//! JSON form of one of the longest-waiting requests.

use rm_core::inspect::LongWait;
use schemars::JsonSchema;
use serde::Serialize;

use crate::io::output::{hex, millis, readable};

/// A waiting request.
#[derive(Clone, Debug, JsonSchema, Serialize)]
#[schemars(rename = "WaitLine")]
pub(crate) struct TopWaitLine {
    /// The lock name in human-readable form.
    pub(crate) name: String,
    /// The exact name, as hexadecimal bytes.
    pub(crate) name_hex: String,
    /// The resource type, such as `rw-lock`.
    pub(crate) r#type: String,
    /// The name of the waiting node.
    pub(crate) node: String,
    /// The ID of the node's process, which tells apart nodes with the same name. Null if unknown.
    pub(crate) incarnation: Option<String>,
    /// The debtor that relayed the request. Empty if the node has a session directly with the
    /// server.
    pub(crate) via: String,
    /// The requested mode, such as `write`.
    pub(crate) mode: String,
    /// The request's label. Empty if the request has none.
    pub(crate) label: String,
    /// How long the request has been waiting, in milliseconds.
    pub(crate) waited_ms: u64,
}

impl From<LongWait> for TopWaitLine {
    fn from(wait: LongWait) -> Self {
        Self {
            incarnation: super::incarnation(wait.boot()),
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
