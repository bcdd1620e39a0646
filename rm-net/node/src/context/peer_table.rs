//! The table of a node's peers, by number.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use rm_core::id::{Party, PeerId};
use rm_process::Unpoisoned as _;

use crate::peer::Peer;

/// The sessions of a node.
#[derive(Default)]
pub(crate) struct PeerTable {
    /// Few, or their numbers follow each other: a tree finds them sooner than a table that hashes as if somebody chose them.
    peers: RwLock<BTreeMap<PeerId, Arc<Peer>>>,
    /// The last number that was given. 0 is nobody.
    last: AtomicU64,
}

impl PeerTable {
    /// A number that no other peer has or had.
    pub(crate) fn fresh_id(&self) -> PeerId {
        // Relaxed: only uniqueness counts.
        PeerId(self.last.fetch_add(1, Ordering::Relaxed) + 1)
    }

    pub(crate) fn add(&self, peer: &Arc<Peer>) {
        let mut peers = self.peers.write().unpoisoned();
        peers.insert(peer.id, Arc::clone(peer));
    }

    pub(crate) fn remove(&self, id: PeerId) {
        let mut peers = self.peers.write().unpoisoned();
        let removed = peers.remove(&id);
        drop(peers);
        drop(removed);
    }

    pub(crate) fn get(&self, id: PeerId) -> Option<Arc<Peer>> {
        let peers = self.peers.read().unpoisoned();
        peers.get(&id).cloned()
    }

    /// The run of that peer, as far as it said.
    pub(crate) fn party(&self, id: PeerId) -> Option<Party> {
        let peers = self.peers.read().unpoisoned();
        peers.get(&id).map(|peer| peer.party)
    }

    pub(crate) fn all(&self) -> Vec<Arc<Peer>> {
        let peers = self.peers.read().unpoisoned();
        peers.values().cloned().collect()
    }
}
