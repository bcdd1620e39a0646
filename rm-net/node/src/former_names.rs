//! Hidden aliases for renamed methods.

use std::time::Duration;

use rm_core::runtime::ShutdownReport;

use crate::client::Client;
use crate::node::{Node, NodeBuilder};
#[cfg(feature = "txn")]
use crate::objects::operation::{JournalEntry, OperationRequest};

impl Client {
    #[doc(hidden)]
    pub async fn wind_up(&self, within: Duration) -> ShutdownReport {
        self.shut_down_gracefully(within).await
    }
}

impl Node {
    #[doc(hidden)]
    #[must_use]
    pub fn standalone() -> Self {
        Self::in_process()
    }

    #[doc(hidden)]
    pub async fn wind_up(&self, within: Duration) -> ShutdownReport {
        self.shut_down_gracefully(within).await
    }
}

impl NodeBuilder {
    #[doc(hidden)]
    #[cfg(feature = "objects")]
    #[must_use]
    pub fn other_home(self, node: impl Into<String>, address: impl Into<String>) -> Self {
        self.object_server(node, address)
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn hello_patience(self, timeout: Duration) -> Self {
        self.hello_timeout(timeout)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn standalone(self) -> Node {
        self.in_process()
    }
}

#[cfg(feature = "txn")]
impl OperationRequest {
    #[doc(hidden)]
    pub fn alone(self, entity: impl AsRef<[u8]>) -> Self {
        self.exclusive(entity)
    }

    #[doc(hidden)]
    pub fn beside(self, entity: impl AsRef<[u8]>) -> Self {
        self.shared(entity)
    }

    #[doc(hidden)]
    pub const fn wait(self, timeout: Duration) -> Self {
        self.timeout(timeout)
    }
}

#[cfg(feature = "txn")]
impl JournalEntry {
    #[doc(hidden)]
    #[must_use]
    pub fn in_words(&self) -> String {
        self.describe()
    }
}
