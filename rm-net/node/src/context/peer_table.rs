//! The table of a node's peers, indexed by ID.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use rm_core::id::{Incarnation, NodeId, PeerId};
use rm_process::Unpoisoned as _;

use crate::peer::Peer;

/// The sessions of a node.
#[derive(Default)]
pub(crate) struct PeerTable {
    /// The peers by ID. There are few peers, or their IDs are consecutive, so a tree is faster than
    /// a hash map with a DoS-resistant hasher.
    peers: RwLock<BTreeMap<PeerId, Arc<Peer>>>,
    /// The IDs of each node's sessions.
    by_node: RwLock<BTreeSet<(NodeId, PeerId)>>,
    /// The most recently assigned ID. 0 is never assigned.
    last: AtomicU64,
}

impl PeerTable {
    /// Returns a peer ID that has never been used.
    pub(crate) fn fresh_id(&self) -> PeerId {
        // Relaxed: the ID only has to be unique.
        PeerId(self.last.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Prevents `id`, which a restored session keeps, from being assigned again.
    pub(crate) fn reserve(&self, id: PeerId) {
        // Relaxed: see `fresh_id`.
        self.last.fetch_max(id.0, Ordering::Relaxed);
    }

    pub(crate) fn add(&self, peer: &Arc<Peer>) {
        let indexed = (peer.incarnation.node, peer.id);
        self.by_node.write().unpoisoned().insert(indexed);
        let mut peers = self.peers.write().unpoisoned();
        peers.insert(peer.id, Arc::clone(peer));
    }

    pub(crate) fn remove(&self, id: PeerId) {
        let mut peers = self.peers.write().unpoisoned();
        let removed = peers.remove(&id);
        drop(peers);
        if let Some(peer) = removed {
            let indexed = (peer.incarnation.node, id);
            self.by_node.write().unpoisoned().remove(&indexed);
        }
    }

    pub(crate) fn get(&self, id: PeerId) -> Option<Arc<Peer>> {
        let peers = self.peers.read().unpoisoned();
        peers.get(&id).cloned()
    }

    /// Returns the incarnation that the peer announced, which identifies one run of the peer's
    /// process.
    pub(crate) fn party(&self, id: PeerId) -> Option<Incarnation> {
        let peers = self.peers.read().unpoisoned();
        peers.get(&id).map(|peer| peer.incarnation)
    }

    /// Returns the sessions with `node`, without visiting the others.
    pub(crate) fn of_node(&self, node: NodeId) -> Vec<Arc<Peer>> {
        let by_node = self.by_node.read().unpoisoned();
        let sessions = by_node.range((node, PeerId(0))..=(node, PeerId(u64::MAX)));
        sessions.filter_map(|&(_, id)| self.get(id)).collect()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Peer>> {
        let peers = self.peers.read().unpoisoned();
        peers.values().cloned().collect()
    }
}
