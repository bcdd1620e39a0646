//! The ledgers that a member stores while it does not serve them.
//!
//! A view change can move millions of ledgers, most of which have one loan. Such a ledger is stored
//! without an allocation of its own. Small allocations would be interleaved with those of the
//! resources, and the heap could not shrink after the move.

use core::mem::take;
use std::collections::VecDeque;
use std::sync::Arc;

use rm_core::credit::Opaque;
use rm_core::handover::history::History;
use rm_core::handover::report::ReportedLedger;
use rm_core::id::{LoanId, ResourceKey, TypeId};
use rm_core::lease::LeaseTerms;
use rm_core::ledger::{Ledger, LedgerLoan, LoanHolder};
use rm_core::semaphore_limits::split_limit;
use rm_core::time::Time;
use rm_core::view::RootId;
use smallvec::SmallVec;

/// How many of the preceding copies a new copy is compared with, to share their common fields.
const NEIGHBORS: usize = 8;

pub(super) type Key = (TypeId, ResourceKey);

/// A copy of a ledger, for a resource that this member is not currently serving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LedgerCopy {
    /// The epoch of the last view in which the ledger was served.
    pub(super) version: u32,
    /// The roots to which later views have assigned the resource. Any of them may have lent it.
    pub(super) given: Vec<RootId>,
    /// Whether this member served the resource using this copy of the ledger. If `false`, the copy
    /// came from another member's handover report.
    pub(super) is_own: bool,
    /// Whether the member that served the ledger lists the possible holders of its unknown loans.
    pub(super) is_listed: bool,
    pub(super) ledger: Ledger<Opaque>,
    /// The expiry time of each loan, on this node's clock.
    pub(super) until: Vec<Time>,
}

impl LedgerCopy {
    /// Creates the copy of a ledger that this member served until the view `version`.
    pub(super) const fn own(version: u32, ledger: Ledger<Opaque>, until: Vec<Time>) -> Self {
        Self {
            version,
            given: Vec::new(),
            is_own: true,
            is_listed: false,
            ledger,
            until,
        }
    }

    pub(super) fn reported(self, now: Time, history: &History, key: Key) -> ReportedLedger {
        let (type_id, key) = key;
        let left = |until: &Time| LeaseTerms::remaining(until.since(now));
        ReportedLedger {
            revoked_for: history.revoked_for(now, &key),
            type_id,
            key,
            version: self.version,
            remaining: self.until.iter().map(left).collect(),
            is_listed: self.is_listed,
            given: self.given,
            book: self.ledger,
        }
    }
}

/// A sequence of ledger copies in packed form.
#[derive(Debug, Default)]
pub(super) struct Copies(VecDeque<PackedCopy>);

#[derive(Debug)]
struct PackedCopy {
    key: Key,
    fence: u64,
    last_loan: LoanId,
    loans: SmallVec<[(LedgerLoan<Opaque>, Time); 1]>,
    /// The copy without the fields above. It is usually the same for all resources.
    rest: Arc<LedgerCopy>,
}

impl Copies {
    pub(super) fn push(&mut self, key: Key, mut copy: LedgerCopy) {
        let loans = take(&mut copy.ledger.loans).into_iter();
        let loans = loans.zip(take(&mut copy.until)).collect();
        let fence = take(&mut copy.ledger.fence);
        let last_loan = take(&mut copy.ledger.last_loan);

        let mut neighbors = self.0.iter().rev().take(NEIGHBORS);
        let same = neighbors.find(|neighbor| *neighbor.rest == copy);
        let rest = same.map_or_else(|| Arc::new(copy), |same| Arc::clone(&same.rest));
        self.0.push_back(PackedCopy {
            key,
            fence,
            last_loan,
            loans,
            rest,
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `true` if a copy relies on a list of awaited processes.
    pub(super) fn needs_list(&self) -> bool {
        self.0.iter().any(|packed| packed.rest.is_listed)
    }

    /// Returns the copies from `index` on.
    pub(super) fn starting_at(&self, index: usize) -> impl Iterator<Item = (Key, LedgerCopy)> {
        self.0.range(index..).map(PackedCopy::unpack)
    }

    /// Returns the expiry time of each loan.
    pub(super) fn loans(&self) -> impl Iterator<Item = Time> {
        self.0
            .iter()
            .flat_map(|copy| &copy.loans)
            .map(|&(_, until)| until)
    }

    /// Revokes the loans of each resource whose name has the form of a semaphore's name.
    pub(super) fn revoke_semaphore_loans(&mut self) {
        let semaphores = (self.0.iter_mut()).filter(|copy| split_limit(&copy.key.1).is_some());
        let loans = semaphores.flat_map(|copy| &mut copy.loans);
        loans.for_each(|(loan, _)| loan.lessee = LoanHolder::Revoked);
    }

    /// Sorts the copies by resource, and keeps only the newest copy of each.
    pub(super) fn keep_newest(&mut self) {
        let mut copies = Vec::from(take(&mut self.0));
        copies.sort_unstable_by(|one, other| {
            let newest_first = || other.rest.version.cmp(&one.rest.version);
            one.key.cmp(&other.key).then_with(newest_first)
        });
        copies.dedup_by(|later, earlier| later.key == earlier.key);
        self.0 = copies.into();
    }
}

/// Removes the copies, starting with the first.
impl Iterator for Copies {
    type Item = (Key, LedgerCopy);

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.0.pop_front()?.unpack())
    }
}

impl PackedCopy {
    fn unpack(&self) -> (Key, LedgerCopy) {
        let mut copy = LedgerCopy::clone(&self.rest);
        copy.ledger.fence = self.fence;
        copy.ledger.last_loan = self.last_loan;
        (copy.ledger.loans, copy.until) = self.loans.iter().cloned().unzip();
        (self.key.clone(), copy)
    }
}
