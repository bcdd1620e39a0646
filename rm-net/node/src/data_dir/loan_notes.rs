//! A server's access to its data directory, which a relay or a stopped server does not have.

use std::collections::BTreeMap;
use std::io;

use rm_core::id::{Incarnation, NodeId};

use super::Store;
use super::borrowers::BorrowerList;

/// The persistent record of whether credit is lent, and to which clients.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "there is only one per node")]
pub(crate) enum LoanNotes {
    Disk(Store),
    /// The node is a relay, which needs no record.
    Needless,
    /// The node has stopped and has unlocked the directory.
    Closed,
}

impl LoanNotes {
    /// Records that clients may hold locks. Must be called before any credit is lent.
    pub(crate) fn set_lent(&mut self) -> io::Result<()> {
        match self {
            Self::Disk(store) => store.set_lent(),
            Self::Needless => Ok(()),
            Self::Closed => stopped(),
        }
    }

    /// Records that no client holds a valid loan. Returns `false` without recording it if the node
    /// has stopped.
    pub(crate) fn set_all_back(&mut self) -> io::Result<bool> {
        match self {
            Self::Disk(store) => store.set_all_back().map(|()| true),
            Self::Needless => Ok(true),
            Self::Closed => Ok(false),
        }
    }

    /// Records the start of a session with `incarnation`. If this fails, nothing may be lent over
    /// that session.
    pub(crate) fn add_borrower(&mut self, incarnation: Incarnation, name: &str) -> io::Result<()> {
        match self {
            Self::Disk(store) => {
                let borrowers = store.borrowers()?;
                borrowers.add(incarnation)?;
                borrowers.add_name(name);

                let recorded = store.write_records(store.epoch());
                recorded.inspect_err(|_| self.remove_borrower(incarnation))
            }
            Self::Needless => Ok(()),
            Self::Closed => stopped(),
        }
    }

    /// Records that a session with `incarnation` has ended and that its loans have been returned.
    pub(crate) fn remove_borrower(&mut self, incarnation: Incarnation) {
        self.shorten_list(|borrowers| borrowers.remove(incarnation));
    }

    /// Records that the client `incarnation` has reported all of the loans that it still holds from
    /// the previous server process.
    pub(crate) fn on_claims_said(&mut self, incarnation: Incarnation) {
        self.shorten_list(|borrowers| borrowers.on_claims_said(incarnation));
    }

    /// Records that the grace period has ended, so no client holds a loan from the previous
    /// process.
    pub(crate) fn on_grace_over(&mut self) {
        self.shorten_list(BorrowerList::on_grace_over);
    }

    /// Returns the stored names of the borrowers.
    pub(crate) fn borrower_names(&self) -> BTreeMap<NodeId, String> {
        match self {
            Self::Disk(store) => store.borrowers.names.all().clone(),
            Self::Needless | Self::Closed => BTreeMap::new(),
        }
    }

    /// Applies a change that can only remove borrowers, so that skipping it is safe.
    fn shorten_list(&mut self, change: impl FnOnce(&mut BorrowerList)) {
        if let Self::Disk(store) = self
            && let Ok(borrowers) = store.borrowers()
        {
            change(borrowers);
            store.update_records();
        }
    }

    /// Returns the data directory of a running standalone server.
    pub(crate) fn store(&mut self) -> io::Result<&mut Store> {
        match self {
            Self::Disk(store) => Ok(store),
            Self::Needless | Self::Closed => stopped(),
        }
    }
}

fn stopped<T>() -> io::Result<T> {
    Err(io::Error::other("the server is stopping"))
}
