//! The options of a client's sessions.

use std::sync::{Arc, Mutex};

use rm_process::Unpoisoned as _;
use rm_protocol::session::packet::HelloOptions;

use super::NodeContext;
use super::peer_table::PeerTable;
use super::promises::Proxy;
use crate::data_dir::state_file::ClientStateFile;
use crate::sys::exit_proof::OfferedProof;

/// The options that apply to all sessions of a client.
#[derive(Debug)]
pub(crate) struct ClientOptions {
    pub(crate) hello: HelloOptions,
    /// Whether the client keeps idle credit.
    pub(crate) caches: bool,
    pub(crate) exit_proof: OfferedProof,
    pub(crate) state_file: Mutex<Option<ClientStateFile>>,
    pub(crate) proxy: Option<Arc<Proxy>>,
}

impl NodeContext {
    /// Returns the state of a client that holds locks for others.
    pub(crate) fn proxy(&self) -> Option<&Arc<Proxy>> {
        self.client.get()?.proxy.as_ref()
    }
}

impl ClientOptions {
    /// Stops offering any proof of this process's exit. Returns `true` if a creditor may keep such
    /// a proof until its session is resumed.
    pub(super) fn withdraw_exit_proofs(&self, peers: &PeerTable) -> bool {
        if let Some(file) = &*self.state_file.lock().unpoisoned() {
            file.clear();
        }
        let was_offered = self.exit_proof.lock().unpoisoned().take().is_some();
        let mut may_be_kept = false;
        for peer in peers.all().iter().filter(|_| was_offered) {
            may_be_kept |= peer.drop_exit_proof() || !peer.is_open();
        }
        may_be_kept
    }

    /// Unlocks the state file, if there is one, after `invalidate` has ended all holds.
    pub(crate) fn release_state_file(&self, invalidate: impl FnOnce()) {
        let file = self.state_file.lock().unpoisoned().take();
        if file.is_some() {
            invalidate();
        }
    }
}
