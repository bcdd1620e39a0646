//! A relay's record of which debtors depend on one of its leases.
//!
//! See `domain::relay` for the rules. The loom models have no relay leases, so this state uses the
//! standard synchronization types and adds no steps to the models.

use core::sync::atomic::{AtomicBool, Ordering};
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};

use rm_process::Unpoisoned as _;

use crate::id::PeerId;

/// The state of lending onward the credit that one lease covers.
#[derive(Debug, Default)]
pub(in crate::runtime) struct OnwardLending {
    /// Whether the credit is withheld from debtors. Accesses are relaxed, because the thread that
    /// sets the flag then locks each resource before it relies on the flag.
    is_withheld: AtomicBool,
    /// Whether the credit is to be withheld even if its lease does not lag.
    is_stopped: AtomicBool,
    dependents: Mutex<DependentDebtors>,
}

#[derive(Debug, Default)]
struct DependentDebtors {
    /// The debtors that may have some of the credit. `None` stands for all debtors.
    known: Option<BTreeSet<PeerId>>,
    /// Increases whenever a scan in progress may miss a debtor.
    generation: u64,
}

/// A search for the debtors that depend on one lease.
pub(in crate::runtime) struct DebtorScan {
    generation: u64,
    pub(crate) found: BTreeSet<PeerId>,
}

impl OnwardLending {
    pub(crate) fn is_withheld(&self) -> bool {
        self.is_withheld.load(Ordering::Relaxed)
    }

    pub(crate) fn set_withheld(&self, is_withheld: bool) {
        self.is_withheld.store(is_withheld, Ordering::Relaxed);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    pub(crate) fn set_stopped(&self, is_stopped: bool) {
        self.is_stopped.store(is_stopped, Ordering::Relaxed);
    }

    /// Returns `true` if `debtor` may have some of the credit.
    pub(crate) fn may_reach(&self, debtor: PeerId) -> bool {
        let dependents = self.dependents();
        (dependents.known.as_ref()).is_none_or(|known| known.contains(&debtor))
    }

    /// Returns `true` if any debtor may have some of the credit.
    pub(crate) fn may_be_lent(&self) -> bool {
        let dependents = self.dependents();
        (dependents.known.as_ref()).is_none_or(|known| !known.is_empty())
    }

    /// Assumes that every debtor depends on the lease, until the next complete scan.
    pub(crate) fn forget_debtors(&self) {
        let mut dependents = self.dependents();
        dependents.known = None;
        dependents.generation += 1;
    }

    /// Starts a search for the debtors that depend on the lease.
    pub(crate) fn begin_scan(&self) -> DebtorScan {
        DebtorScan {
            generation: self.dependents().generation,
            found: BTreeSet::new(),
        }
    }

    /// Records the debtors that `scan` has found, unless loans moved to this lease during the scan.
    /// The credit must have been withheld throughout.
    pub(crate) fn learn_debtors(&self, scan: DebtorScan) {
        let mut dependents = self.dependents();
        if dependents.generation == scan.generation {
            dependents.known = Some(scan.found);
        }
    }

    fn dependents(&self) -> MutexGuard<'_, DependentDebtors> {
        self.dependents.lock().unpoisoned()
    }
}
