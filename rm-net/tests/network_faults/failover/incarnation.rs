//! A node with its own runtime, so that a test can simulate its crash.

use std::mem;

use rm_net::{Node, NodeBuilder};
use rm_test_support::net::{TIMEOUT, count_panics};
use tokio::runtime::{Builder, Runtime};

/// One run of a node, from its start until it is stopped or killed.
pub(crate) struct NodeIncarnation {
    pub(crate) node: Node,
    /// The node's runtime, or `None` after the node was killed.
    runtime: Option<Runtime>,
}

impl NodeIncarnation {
    pub(crate) async fn start(builder: NodeBuilder) -> Self {
        count_panics();
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        // Run the node on the runtime built above, so that shutting down the runtime stops the
        // node.
        let builder = builder.without_thread();
        let node = runtime.spawn(async move { builder.start().await }).await;
        let node = node.expect("no panic").expect("started");
        let runtime = Some(runtime);
        Self { node, runtime }
    }

    pub(crate) fn endpoint(&self) -> String {
        self.node
            .local_addr()
            .expect("the node is listening")
            .to_string()
    }

    /// Stops the node without notifying its peers.
    pub(crate) async fn kill(mut self) {
        let runtime = self.runtime.take().expect("the node is running");
        let ended = tokio::task::spawn_blocking(move || {
            // Stop the tasks first, because dropping the last handle of a running node makes it
            // disconnect cleanly.
            runtime.shutdown_timeout(TIMEOUT);
            drop(self);
        });
        ended.await.expect("no panic");
    }
}

impl Drop for NodeIncarnation {
    fn drop(&mut self) {
        // Dropping the runtime would block, which is not allowed in an async test.
        if let Some(runtime) = mem::take(&mut self.runtime) {
            runtime.shutdown_background();
        }
    }
}
