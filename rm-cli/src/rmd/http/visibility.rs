//! Applies deny rules to the responses.
//!
//! An HTTP caller is anonymous. It needs no allow rule, because `--http` is the operator's decision
//! to show the server's state. A rule that denies `inspect` to anonymous callers still applies.

use std::sync::Arc;

use rm_core::access::{Action, Forbidden, Identity, Rules, Target};
use rm_core::id::{ResourceKey, TypeId};
use rm_node::Node;
use rm_node::internal::NodeExt as _;

/// The access rules at the start of one request.
pub(super) struct Visibility(Arc<Rules>);

impl Visibility {
    pub(super) fn of(node: &Node) -> Self {
        Self(node.rules())
    }

    /// Checks that no deny rule hides `target`.
    pub(super) fn check(&self, target: Target<'_>) -> Result<(), Forbidden> {
        match self
            .0
            .check(&Identity::anonymous(), Action::Inspect, target)
        {
            Err(why) if why.deny.is_some() => Err(why),
            _ => Ok(()),
        }
    }

    /// Returns `true` if no deny rule hides the resource.
    pub(super) fn shows(&self, type_id: TypeId, key: &ResourceKey) -> bool {
        self.check(Target::Resource(type_id, key)).is_ok()
    }
}
