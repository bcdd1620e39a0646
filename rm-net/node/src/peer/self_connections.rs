//! The connections that a node made to itself, by which it knows itself among its callers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use rm_process::Unpoisoned as _;

use crate::transport::Stream;

/// Both ends of the connections that this node made, here and there.
///
/// Where it called itself, a connection that it accepted has the same ends. Nobody else's has, and nothing of it is told
/// anybody: unlike the ticket, which each creditor knows.
#[derive(Debug, Default)]
pub(crate) struct SelfConnections {
    made: Mutex<BTreeSet<Ends>>,
}

/// The addresses of a connection: this end's, and the other's.
type Ends = (SocketAddr, SocketAddr);

/// A connection that this node made, for as long as it is open.
#[derive(Debug)]
pub(crate) struct MadeConnection {
    all: Arc<SelfConnections>,
    ends: Ends,
}

impl Drop for MadeConnection {
    fn drop(&mut self) {
        self.all.made().remove(&self.ends);
    }
}

impl SelfConnections {
    /// Notes a connection that this node made, perhaps to itself, for as long as what is returned lives.
    pub(crate) fn note(self: &Arc<Self>, stream: &Stream) -> Option<MadeConnection> {
        let ends = stream.ends()?;
        self.made().insert(ends);
        let all = Arc::clone(self);
        Some(MadeConnection { all, ends })
    }

    /// Returns whether it was this node itself that made a connection which it accepted.
    pub(crate) fn has(&self, accepted: &Stream) -> bool {
        let ends = accepted.ends();
        ends.is_some_and(|(here, there)| self.made().contains(&(there, here)))
    }

    fn made(&self) -> MutexGuard<'_, BTreeSet<Ends>> {
        self.made.lock().unpoisoned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_what_a_node_called_itself_is_its_own_and_only_while_it_is_open() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("listens");
        let address = listener.local_addr().expect("it listens");
        let connection = async || {
            let called = tokio::net::TcpStream::connect(address).await;
            let (accepted, _) = listener.accept().await.expect("accepted");
            (
                Stream::tcp(called.expect("connected")),
                Stream::tcp(accepted),
            )
        };
        let connections = Arc::new(SelfConnections::default());
        let (ours, own) = connection().await;
        let (_theirs, other) = connection().await;
        let made = connections.note(&ours);
        assert!(connections.has(&own));
        assert!(!connections.has(&other), "another connection");
        assert!(!connections.has(&ours), "it was made, not accepted");
        drop(made);
        assert!(!connections.has(&own));
    }
}
