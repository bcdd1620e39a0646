//! A request that waits, as the holder in its way is told of it.

use core::fmt;
use core::time::Duration;

use crate::trace::TraceContext;

/// A request that waits for what a holder has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Waiter {
    /// The name of its node; empty where it is not known.
    pub node: String,
    /// The label of its request; empty if it has none.
    pub label: String,
    /// The mode it asks for, such as `write`; empty where it is not known.
    pub mode: String,
    /// The time for which this node has known that it waits.
    pub waited: Duration,
    /// The place of its request in a distributed trace, if it said so.
    pub trace: Option<TraceContext>,
}

impl fmt::Display for Waiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = if self.node.is_empty() {
            "a node"
        } else {
            &self.node
        };
        write!(f, "{node} has waited for {:.1?}", self.waited)?;
        if !self.mode.is_empty() {
            write!(f, " ({})", self.mode)?;
        }
        if !self.label.is_empty() {
            write!(f, " \"{}\"", self.label)?;
        }
        Ok(())
    }
}
