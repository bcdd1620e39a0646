//! The connections that a new client opens to its other endpoints during its first handshake.
//!
//! The first server's view names the members. If an endpoint is a member's advertised address, the
//! session with that member then starts without waiting for TCP and TLS.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use rm_process::Unpoisoned as _;
use tokio::sync::oneshot;

use super::{Stream, Transport};
use crate::sys::task::TaskSet;

/// The unused early connections, by endpoint. Some may still be opening.
#[derive(Default)]
pub(crate) struct EarlyConnections(Mutex<BTreeMap<String, oneshot::Receiver<Stream>>>);

impl EarlyConnections {
    /// Starts to connect to `endpoints`. Dropping the result cancels the unfinished attempts.
    pub(crate) fn open(&self, transport: &Transport, endpoints: &[String]) -> TaskSet<()> {
        let mut attempts = TaskSet::default();
        for endpoint in endpoints {
            let (sender, receiver) = oneshot::channel();
            self.all().insert(endpoint.clone(), receiver);

            // After a failure, the user of the connection dials again and reports the error.
            let (transport, endpoint) = (transport.clone(), endpoint.clone());
            attempts.spawn(async move {
                if let Ok(stream) = transport.dial(&endpoint).await {
                    let _ = sender.send(stream);
                }
            });
        }
        attempts
    }

    /// Waits for the early connection to `endpoint`, if there is one.
    pub(crate) async fn take(&self, endpoint: &str) -> Option<Stream> {
        let opening = self.all().remove(endpoint)?;
        opening.await.ok()
    }

    /// Closes the unused connections.
    pub(crate) fn close(&self) {
        self.all().clear();
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<String, oneshot::Receiver<Stream>>> {
        self.0.lock().unpoisoned()
    }
}
