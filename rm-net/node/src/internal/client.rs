//! Methods of a client that only the project's own crates use.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rm_core::id::{Boot, ResourceKey, TypeId};

use crate::Client;
use crate::context::promises::Promise;
use crate::roles::tasks;

/// Internal methods of [`Client`].
pub trait ClientExt {
    /// Passes each later warning about the deployment to `listener`, on the client's thread.
    /// Returns the earlier warnings.
    fn on_warning(&self, listener: impl Fn(String) + Send + Sync + 'static) -> Vec<String>;

    /// Returns the number that identifies this incarnation of the client.
    fn boot(&self) -> Boot;

    /// Explains that the root of a resource is unreachable, if other members are reachable.
    fn describe_unreachable_root(&self, type_id: TypeId, key: &ResourceKey) -> Option<String>;

    /// Runs a future that needs a tokio runtime on the client's thread. Cancel safe.
    fn run_in_background<F>(&self, future: F) -> impl Future<Output = io::Result<F::Output>> + Send
    where
        F: Future<Output: Send + 'static> + Send + 'static;

    /// Returns a clone whose terms and shards are revoked separately from those of this client.
    #[must_use]
    fn with_own_terms(&self) -> Self;

    /// Revokes all terms and shards, and ends all campaigns and memberships, permanently.
    fn revoke_terms(&self);

    /// Waits until no term or shard is left. Cancel safe.
    fn terms_released(&self) -> impl Future<Output = ()> + Send;

    /// Waits for `duration`, in any runtime.
    fn pause(&self, duration: Duration) -> impl Future<Output = ()> + Send;

    /// Promises a resource to a caller. Panics unless the client is a node's proxy.
    fn promise(&self, type_id: TypeId, key: ResourceKey) -> Promise;
}

impl ClientExt for Client {
    fn with_own_terms(&self) -> Self {
        let mut client = self.clone();
        client.terms = Arc::default();
        client
    }

    fn revoke_terms(&self) {
        self.terms.revoke();
    }

    async fn terms_released(&self) {
        self.terms.released().await;
    }

    async fn pause(&self, duration: Duration) {
        tasks::pause_for(self, duration).await;
    }

    fn run_in_background<F>(&self, future: F) -> impl Future<Output = io::Result<F::Output>> + Send
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let context = &self.sessions("run_in_background").context;
        context.executor.run(future)
    }

    fn promise(&self, type_id: TypeId, key: ResourceKey) -> Promise {
        let proxy = self.sessions("promise").context.proxy();
        let proxy = proxy.expect("only a proxy makes promises");
        proxy.promise(self.domain(), (type_id, key))
    }

    fn on_warning(&self, listener: impl Fn(String) + Send + Sync + 'static) -> Vec<String> {
        let context = &self.sessions("on_warning").context;
        context.warnings.listen(Arc::new(listener))
    }

    fn boot(&self) -> Boot {
        self.sessions("boot").context.incarnation.boot
    }

    fn describe_unreachable_root(&self, type_id: TypeId, key: &ResourceKey) -> Option<String> {
        let cluster = &self.sessions("describe_unreachable_root").cluster;
        cluster.describe_unreachable_root(type_id, key)
    }
}
