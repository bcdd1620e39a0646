//! Applies the access rules to the responses. An HTTP caller has the identity `anonymous`.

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

    /// Checks that the caller may inspect `target`.
    pub(super) fn check(&self, target: Target<'_>) -> Result<(), Forbidden> {
        (self.0).check(&Identity::anonymous(), Action::Inspect, target)
    }

    /// Checks that the caller may inspect at least one resource, as a listing requires.
    pub(super) fn check_listing(&self) -> Result<(), Forbidden> {
        (self.0).check_any_resource(&Identity::anonymous(), Action::Inspect)
    }

    /// Returns `true` if the caller may inspect every name that starts with `prefix`.
    pub(super) fn shows_all(&self, prefix: &[u8]) -> bool {
        let caller = Identity::anonymous();
        let checked = self.0.check_prefix(&caller, Action::Inspect, None, prefix);
        checked.is_ok()
    }

    /// Returns `true` if the caller may inspect the resource.
    pub(super) fn shows(&self, type_id: TypeId, key: &ResourceKey) -> bool {
        self.check(Target::Resource(type_id, key)).is_ok()
    }
}
