//! A change of the cluster's lease duration, which an operator makes while the view has no members.
//!
//! The operator's process waits, and then rewrites the view on the condition that the view has not
//! been modified. If a member joins in the meantime, nothing changes.
//!
//! # Invariants
//!
//! * When a view with the lease `L` is written, at most `L` remains of any earlier lease. The next
//!   members wait that long for unknown loans anyway. Nothing else needs to be stored, so changes
//!   can follow each other.
//! * The view keeps its epoch and its origin. Saved ledgers therefore stay current, and no node
//!   mistakes the change for data loss. The two versions of the view differ in nothing that a node
//!   relies on, because a view without members lends nothing.

use core::time::Duration;

use rm_core::lease::LeaseTerms;
use thiserror::Error;

use super::store::{Change, Compare, Key, Snapshot, Transaction};

/// The steps that change a cluster's lease duration.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseChange {
    /// The cluster's current lease duration.
    pub former: Duration,
    /// How long to wait on the local clock between receiving the snapshot and sending the
    /// transaction.
    pub wait: Duration,
    /// The transaction that stores the new lease, or `None` if the cluster already has that lease.
    pub transaction: Option<Transaction>,
}

/// The reason why a cluster's lease duration cannot be changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LeaseChangeRefusal {
    /// The view has members.
    #[error(
        "cannot change the lease while the cluster has members ({names}): stop them one at a \
         time; if they have crashed, start one of them with --lease {lease:?}, wait until it is \
         the only member, and stop it with SIGTERM",
        names = names.join(", ")
    )]
    HasMembers {
        /// The names of the members.
        names: Vec<String>,
        /// The cluster's current lease duration.
        lease: Duration,
    },
    /// The cluster coordinator has no view.
    #[error(
        "cannot change the lease, because the coordinator has no record of this cluster: check \
         --cluster and --etcd-prefix; a new cluster takes the lease of its first member"
    )]
    NoCluster,
    /// The view was replaced during the wait.
    #[error("cannot change the lease, because the cluster has run in the meantime: try again")]
    ViewChanged,
}

impl LeaseChange {
    /// Plans the change to `lease` for the cluster in `snapshot`.
    ///
    /// # Errors
    ///
    /// Fails if there is no view, or if the view has members and another lease.
    pub fn plan(snapshot: &Snapshot, lease: LeaseTerms) -> Result<Self, LeaseChangeRefusal> {
        let stored = snapshot.view.as_ref();
        let stored = stored.ok_or(LeaseChangeRefusal::NoCluster)?;
        let (view, former) = (&stored.value, stored.value.lease().length());
        let is_needed = view.lease() != lease;
        if is_needed && !view.members().is_empty() {
            let names = view.members().iter();
            let names = names.map(|it| String::from_utf8_lossy(&it.name).into_owned());
            return Err(LeaseChangeRefusal::HasMembers {
                names: names.collect(),
                lease: former,
            });
        }

        // The next members wait only for the new lease, so the excess must elapse before the write.
        let excess = Some(former.saturating_sub(lease.length())).filter(|it| !it.is_zero());
        Ok(Self {
            former,
            wait: excess.map_or(Duration::ZERO, LeaseTerms::wait),
            transaction: is_needed.then(|| Transaction {
                compares: vec![Compare::Modified(Key::View, stored.modified)],
                changes: vec![Change::PutView(view.clone().with_lease(lease))],
            }),
        })
    }
}
