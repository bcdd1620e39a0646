//! A client whose server is simulated by a model checker.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rm_core::runtime::Domain;

use super::{Client, ClientBackend};

/// The state that the clones of a simulated client share.
#[derive(Debug)]
pub(super) struct ModelClient {
    pub(super) name: String,
    lease: Duration,
    /// Relaxed ordering suffices, because a model has one thread.
    is_closed: AtomicBool,
}

impl ModelClient {
    pub(super) fn lease(&self) -> Option<Duration> {
        let is_connected = !self.is_closed.load(Ordering::Relaxed)
            && rm_core::monitor::current().is_none_or(|monitor| monitor.is_connected(&self.name));
        is_connected.then_some(self.lease)
    }

    /// Waits for the end of an outage. Returns `false` if the client is closed first.
    pub(super) async fn wait_for_connection(&self) -> bool {
        // The model's clock is simulated, and each check is a step of the search.
        while self.lease().is_none() && !self.is_closed.load(Ordering::Relaxed) {
            tokio::time::sleep(self.lease).await;
        }
        self.lease().is_some()
    }

    pub(super) fn close(&self) {
        if let Some(monitor) = rm_core::monitor::current() {
            monitor.close(&self.name);
        }
        self.is_closed.store(true, Ordering::Relaxed);
    }
}

/// Creates a client for the domain of a model's node, whose lease is `lease`.
#[must_use]
pub fn client_in_model(domain: Domain, name: &str, lease: Duration) -> Client {
    let backend = ClientBackend::Model(Arc::new(ModelClient {
        name: name.into(),
        lease,
        is_closed: AtomicBool::new(false),
    }));
    Client::new(domain, backend)
}
