//! The identifiers of tasks and nodes within one execution.
//!
//! Both are numbered in the order of their creation. The numbers appear in replay codes.

/// A task of an execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct TaskId(pub(super) u8);

impl TaskId {
    /// Returns the IDs in the order of creation. The caller must limit the iterator.
    pub(super) fn in_order() -> impl Iterator<Item = Self> {
        (0..).map(Self)
    }

    /// Returns the task's position in the list of tasks.
    pub(super) fn index(self) -> usize {
        self.0.into()
    }
}

/// A simulated client, or one of the two placeholders for tasks that have no client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeId(pub(super) u8);

impl NodeId {
    /// The node of the requests that a store has yet to apply.
    pub(super) const STORE: Self = Self(u8::MAX);

    /// The node of a spawned task whose parent is not known.
    pub(super) const UNKNOWN: Self = Self(u8::MAX - 1);

    /// Returns the IDs in the order of creation. The caller must limit the iterator.
    pub(super) fn in_order() -> impl Iterator<Item = Self> {
        (0..).map(Self)
    }

    /// Returns the node's position in the list of clients.
    pub(super) fn index(self) -> usize {
        self.0.into()
    }
}
