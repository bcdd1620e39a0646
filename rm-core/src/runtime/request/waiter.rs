//! The description of a waiting request, as reported to the holder that blocks it.

use core::fmt;
use core::time::Duration;

use crate::runtime::error::{describe_node, describe_request};
use crate::trace::TraceContext;

/// A request that is blocked by a holder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Waiter {
    /// The name of the node that made the request. Empty if unknown.
    pub node: String,
    /// The label of the request. Empty if it has none.
    pub label: String,
    /// The requested mode, such as `write`. Empty if unknown.
    pub mode: String,
    /// How long this node has known that the request is waiting.
    pub waited: Duration,
    /// The request's distributed trace context, if it has one.
    pub trace: Option<TraceContext>,
    /// Whether the waiter is a graceful shutdown of this node, and not a request. The other fields
    /// are then empty.
    pub is_shutdown: bool,
}

impl fmt::Display for Waiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_shutdown {
            return f.write_str("this node is shutting down");
        }

        let node = describe_node(&self.node);
        let request = describe_request(&self.mode, &self.label);
        write!(f, "{node} has waited for {:.1?}{request}", self.waited)
    }
}
