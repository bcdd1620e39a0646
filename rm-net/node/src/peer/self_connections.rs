//! Recognizes connections that a node makes to itself.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use rm_process::Unpoisoned as _;

use crate::transport::Stream;

/// The local and remote addresses of this node's outgoing connections.
///
/// If the node connects to itself, the accepted connection has the same pair of addresses. No other
/// process's connection can have that pair. The node's ticket (the secret that it sends when
/// connecting) would not prove the origin, because every creditor knows it.
#[derive(Debug, Default)]
pub(crate) struct SelfConnections {
    made: Mutex<BTreeSet<AddressPair>>,
}

/// The local and remote address of a connection.
type AddressPair = (SocketAddr, SocketAddr);

/// A guard that keeps an outgoing connection recorded while it is open.
#[derive(Debug)]
pub(crate) struct MadeConnection {
    all: Arc<SelfConnections>,
    ends: AddressPair,
}

impl Drop for MadeConnection {
    fn drop(&mut self) {
        self.all.made().remove(&self.ends);
    }
}

impl SelfConnections {
    /// Records an outgoing connection until the returned guard is dropped.
    pub(crate) fn note(self: &Arc<Self>, stream: &Stream) -> Option<MadeConnection> {
        let ends = stream.ends()?;
        self.made().insert(ends);
        let all = Arc::clone(self);
        Some(MadeConnection { all, ends })
    }

    /// Returns `true` if the accepted connection originates from this node.
    pub(crate) fn has(&self, accepted: &Stream) -> bool {
        let ends = accepted.ends();
        ends.is_some_and(|(here, there)| self.made().contains(&(there, here)))
    }

    fn made(&self) -> MutexGuard<'_, BTreeSet<AddressPair>> {
        self.made.lock().unpoisoned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_open_connections_from_this_node_count_as_its_own() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("listens");
        let address = listener.local_addr().expect("it listens");
        let connection = async || {
            let called = tokio::net::TcpStream::connect(address).await;
            let (accepted, _) = listener.accept().await.expect("accepted");
            (
                Stream::tcp(called.expect("connected")).expect("a stream"),
                Stream::tcp(accepted).expect("a stream"),
            )
        };
        let connections = Arc::new(SelfConnections::default());
        let (ours, own) = connection().await;
        let (_theirs, other) = connection().await;
        let made = connections.note(&ours);
        assert!(connections.has(&own));
        assert!(!connections.has(&other), "another connection");
        assert!(
            !connections.has(&ours),
            "this end is outgoing, not accepted"
        );
        drop(made);
        assert!(!connections.has(&own));
    }
}
