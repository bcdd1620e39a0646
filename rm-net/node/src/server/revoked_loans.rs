//! The loans that a cooperative release still waits for, so that a query can say so.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use rm_core::id::{LoanId, ResourceKey, TypeId};
use rm_core::inspect::ResourceView;
use rm_core::time::Time;
use rm_process::Unpoisoned as _;

/// The latest cooperative release of each resource.
#[derive(Debug, Default)]
pub(super) struct RevokedLoans(Mutex<BTreeMap<(TypeId, ResourceKey), Revocation>>);

#[derive(Debug)]
struct Revocation {
    loans: BTreeSet<LoanId>,
    /// The time by which the revoked holds have ended.
    until: Time,
}

impl RevokedLoans {
    /// Records that the holds under `loans` end by `until`, and forgets the ended releases.
    pub(super) fn insert(
        &self,
        now: Time,
        resource: (TypeId, ResourceKey),
        loans: BTreeSet<LoanId>,
        until: Time,
    ) {
        let mut revocations = self.0.lock().unpoisoned();
        revocations.retain(|_, revocation| now < revocation.until);
        revocations.insert(resource, Revocation { loans, until });
    }

    /// Marks the entries of the revoked loans.
    pub(super) fn mark(&self, now: Time, view: &mut ResourceView) {
        let revocations = self.0.lock().unpoisoned();
        let revocation = revocations.get(&(view.type_id, view.key.clone()));
        let Some(revocation) = revocation.filter(|revocation| now < revocation.until) else {
            return;
        };

        for entry in &mut view.entries {
            entry.is_revoked |= entry.loan.is_some_and(|id| revocation.loans.contains(&id));
        }
    }
}
