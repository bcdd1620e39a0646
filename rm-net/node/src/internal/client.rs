//! Methods of a client that only the project's own crates use.

use std::sync::Arc;

use rm_core::id::{ResourceKey, TypeId};

use crate::Client;

/// Internal methods of [`Client`].
pub trait ClientExt {
    /// Passes each later warning about the deployment to `listener`, on the client's thread.
    /// Returns the earlier warnings.
    fn on_warning(&self, listener: impl Fn(String) + Send + Sync + 'static) -> Vec<String>;

    /// Explains that the root of a resource is unreachable, if other members are reachable.
    fn describe_unreachable_root(&self, type_id: TypeId, key: &ResourceKey) -> Option<String>;
}

impl ClientExt for Client {
    fn on_warning(&self, listener: impl Fn(String) + Send + Sync + 'static) -> Vec<String> {
        self.context.warnings.listen(Arc::new(listener))
    }

    fn describe_unreachable_root(&self, type_id: TypeId, key: &ResourceKey) -> Option<String> {
        self.cluster.describe_unreachable_root(type_id, key)
    }
}
