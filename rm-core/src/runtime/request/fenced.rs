//! The trait for guards that have a fencing token.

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
