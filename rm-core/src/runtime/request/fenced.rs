//! The fencing tokens that guards present to storage.

use std::sync::Arc;

use crate::id::{ResourceKey, TypeId};

/// A guard with a fencing token, which other systems can use to reject stale writes.
pub trait Fenced {
    /// Returns the resource type's ID, the resource's name and the guard's fencing token.
    fn fencing(&self) -> (TypeId, &ResourceKey, u64);
}

impl<G: Fenced + ?Sized> Fenced for Arc<G> {
    fn fencing(&self) -> (TypeId, &ResourceKey, u64) {
        G::fencing(self)
    }
}

/// The fencing token of one level of a path lock. A path guard has one for its path, and one for
/// each ancestor.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "a remote store constructs it from a request"
)]
pub struct PathFence {
    /// The normalized path of the level, such as `/`, `users` or `users/ann`.
    pub path: Vec<u8>,
    /// The token. It is comparable only with other tokens of the same path.
    pub token: u64,
    /// Whether the guard holds only an intention lock on this path.
    pub is_ancestor: bool,
}
