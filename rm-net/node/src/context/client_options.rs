//! The options of a client's sessions.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use rm_core::runtime::{Domain, Prefetch};
use rm_core::session::DebtorSession;
use rm_core::session::packet::{EARLY_ITEMS_MAX, HelloOptions};
use rm_core::view::{RootId, View};
use rm_process::Unpoisoned as _;
use rm_rwlock::all::LOCKS_MAX;

use super::NodeContext;
use super::peer_table::PeerTable;
use super::promises::Proxy;
use crate::data_dir::state_file::ClientStateFile;
use crate::transport::exit_proof::OfferedProof;

/// The options that apply to all sessions of a client.
#[derive(Debug)]
pub(crate) struct ClientOptions {
    pub(crate) hello: HelloOptions,
    /// Whether the client keeps idle credit.
    pub(crate) caches: bool,
    pub(crate) exit_proof: OfferedProof,
    pub(crate) state_file: Mutex<Option<ClientStateFile>>,
    pub(crate) prefetches: Mutex<Prefetches>,
    pub(crate) proxy: Option<Arc<Proxy>>,
}

/// The credit that a client requests with the hellos of its first sessions.
///
/// The first hello precedes the view, so its server may not be the root of the resources. Each
/// prefetch is therefore repeated in the hello to its root, if that is another member.
#[derive(Clone, Debug)]
pub(crate) struct Prefetches {
    for_first_server: Vec<Prefetch>,
    for_roots: Vec<Prefetch>,
    /// Whether the client uses no other resources.
    pub(crate) are_complete: bool,
}

impl Prefetches {
    pub(crate) const fn new() -> Self {
        Self {
            for_first_server: Vec::new(),
            for_roots: Vec::new(),
            are_complete: false,
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.for_first_server.is_empty()
    }

    /// Adds a prefetch, unless there are [`LOCKS_MAX`] already.
    pub(crate) fn add(&mut self, prefetch: Prefetch) {
        if self.for_roots.len() < LOCKS_MAX {
            self.for_first_server.push(prefetch.clone());
            self.for_roots.push(prefetch);
        }
    }

    /// Removes the prefetches for a new session with `root`, or with the first server.
    fn take(&mut self, root: Option<RootId>, view: Option<&View>) -> Vec<Prefetch> {
        let Some((root, view)) = root.zip(view) else {
            return std::mem::take(&mut self.for_first_server);
        };
        let is_of_root = |prefetch: &mut Prefetch| prefetch.root_in(view) == Some(root);
        self.for_roots.extract_if(.., is_of_root).collect()
    }
}

impl NodeContext {
    /// Returns the state of a client that holds locks for others.
    pub(crate) fn proxy(&self) -> Option<&Arc<Proxy>> {
        self.client.get()?.proxy.as_ref()
    }
}

impl ClientOptions {
    /// Drops the prefetches that have not been sent to their roots.
    pub(crate) fn end_prefetching(&self) {
        let mut prefetches = self.prefetches.lock().unpoisoned();
        prefetches.for_roots = Vec::new();
        prefetches.are_complete = false;
    }

    /// Returns the roots of all resources that the client uses, if they are known.
    pub(crate) fn only_roots(&self, view: &View) -> Option<BTreeSet<RootId>> {
        let prefetches = self.prefetches.lock().unpoisoned();
        let roots = prefetches
            .for_roots
            .iter()
            .map(|prefetch| prefetch.root_in(view));
        prefetches.are_complete.then(|| roots.collect())?
    }

    /// Applies the options to a new session. `root` is its member, if that is known.
    pub(crate) fn prepare(
        &self,
        session: DebtorSession,
        root: Option<RootId>,
        domain: Option<Domain>,
    ) -> DebtorSession {
        if self.proxy.is_some() {
            return session.with_options(self.hello.clone()).for_relay();
        }

        let view = domain.as_ref().and_then(Domain::view);
        let prefetches = self
            .prefetches
            .lock()
            .unpoisoned()
            .take(root, view.as_deref());
        let count = if self.caches { EARLY_ITEMS_MAX } else { 0 };
        let messages = prefetches.into_iter().take(count);
        let messages = messages.filter_map(|prefetch| prefetch.into_messages(domain.as_ref()?));
        let (requests, withdrawals): (Vec<_>, Vec<_>) = messages.unzip();
        let queue = |mut session: DebtorSession, items: Vec<_>| {
            // The window of a new session has room for these few messages.
            let _ = items.into_iter().try_for_each(|item| session.push(item));
            session
        };
        let session = queue(session.with_options(self.hello.clone()), requests);
        queue(session.with_early_data(), withdrawals)
    }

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
