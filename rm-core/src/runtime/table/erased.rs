//! The type-erased interface to a domain's tables.

use core::any::Any;
use core::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use crate::credit::Opaque;
use crate::error::PeerMisbehaved;
use crate::handover::history::History;
use crate::handover::pseudo_debtors::PseudoDebtor;
use crate::handover::summary::NameSummary;
use crate::id::{LoanId, NodeId, Order, PeerId, ResourceKey, TypeId};
use crate::inspect::{LongWait, ResourceView, Summary};
use crate::item::Item;
use crate::ledger::Ledger;
use crate::modes::ModeTable;
use crate::owner::ShutdownStage;
use crate::runtime::context::shutdown_report::{Draining, ShutdownReport};
use crate::runtime::resource::erased::AnyResource;
use crate::runtime::routing::node_event::NodeEvent;
use crate::runtime::routing::routes::{Connect, LeaseReview};
use crate::runtime::stats::totals::Totals;
use crate::semaphore_limits::{CloseRequest, Verdict};
use crate::time::Time;

/// A table of any resource type. Message handling uses this interface because it does not know the
/// credit type.
pub(in crate::runtime) trait AnyTable:
    Any + AnyInspect + AnyLeases + AnyLimits + AnyPermit + LenderTable + Send + Sync
{
    /// Returns the resource `key`, if it is in memory.
    fn find_any(&self, key: &ResourceKey) -> Option<Arc<dyn AnyResource>>;
    /// Passes a peer's message to its resource. `now` is the message's arrival time, if known.
    fn deliver(&self, now: Option<Time>, from: PeerId, item: Item) -> Result<(), PeerMisbehaved>;
    /// Passes an event to each affected resource.
    fn on_event(&self, event: NodeEvent<'_>);
    /// Counts the guards whose credit was borrowed or claimed over the session with `peer`.
    fn holds_over(&self, peer: PeerId) -> u64;
    /// Returns a resource that has a hold on credit borrowed or claimed over the session with
    /// `peer`.
    fn find_hold_over(&self, peer: PeerId) -> Option<Weak<dyn Connect>>;
    /// Reclaims a debtor's loans in one shard. Returns the number of resources affected.
    fn on_debtor_down(&self, shard: usize, peer: PeerId) -> usize;
    /// Counts the waiting requests of the debtor `of`, or of all debtors.
    fn count_wants(&self, of: Option<PeerId>) -> u64;
    fn has_waiters(&self) -> bool;
    /// Marks the values that this node does not know as possibly stale.
    fn doubt_values(&self);
    /// Returns the spare credit of resources whose value the creditor does not have yet, up to a
    /// limit on the values' total size.
    fn return_values(&self);
    /// Returns `true` if any resource needs its root to start a new epoch.
    fn needs_epoch(&self) -> bool;
    /// Runs one eviction sweep. Returns `true` if any credit was used or transferred since the
    /// previous sweep.
    fn sweep(&self) -> bool;
    fn totals(&self) -> Totals;
    /// Returns the approximate number of resources, in constant time.
    fn resource_count(&self) -> u64;
    /// Returns the approximate number of live (allocated) resources, in constant time.
    fn live_count(&self) -> u64;
    fn type_name(&self) -> &'static str;
    /// Returns the type's conflict table, which is empty if it has none.
    fn modes(&self) -> ModeTable;
    /// Returns a resource's total credit, as this node defines it.
    fn capital_of(&self, key: &ResourceKey) -> Opaque;
    /// Returns `true` if a resource's total credit differs from the type's default, which is that
    /// of the resource named `any`. A debtor with the same configuration then states the amount in
    /// its requests.
    fn has_own_capital(&self, key: &ResourceKey) -> bool;
    /// Returns a resource's total credit in human-readable form.
    fn describe_capital(&self, key: &ResourceKey) -> String;
    /// Returns the number of shards.
    fn shards(&self) -> usize;
    /// Starts the graceful shutdown of the resources in one shard. Returns the number that produced
    /// messages or other effects.
    fn shut_down_gracefully(
        &self,
        shard: usize,
        order: Order,
        stage: ShutdownStage,
        drain: &Arc<dyn Draining>,
    ) -> usize;
    fn shut_down_one_gracefully(&self, key: &ResourceKey, order: Order, drain: &Arc<dyn Draining>);
    /// Adds the shutdown blockers of the resource `key`, or of all resources, to `report`.
    fn list_shutdown_blockers(&self, key: Option<&ResourceKey>, report: &mut ShutdownReport);
}

/// A function that returns a peer's name and node ID, as far as its session knows them.
pub type PeerNames<'a> = dyn Fn(PeerId) -> (String, NodeId) + 'a;

/// A filter that decides which resources the sender of a query may see.
pub type Visible<'a> = dyn Fn(TypeId, &ResourceKey) -> bool + 'a;

/// The type-erased table operations for inspection.
pub(in crate::runtime) trait AnyInspect {
    /// Returns up to `limit` visible resources whose name starts with `prefix` and follows `after`,
    /// sorted by name.
    fn list(
        &self,
        prefix: &[u8],
        after: Option<&ResourceKey>,
        limit: usize,
        is_visible: &Visible<'_>,
    ) -> Vec<Summary>;
    /// Returns a consistent snapshot of the resource and all its debtors. The debtors are in the
    /// same order as their entries in the snapshot.
    fn show(
        &self,
        key: &ResourceKey,
        names: &PeerNames<'_>,
    ) -> Option<(ResourceView, Vec<(PeerId, String)>)>;
    /// Adds to `longest` the requests that are waiting on this node for resources whose name starts
    /// with `prefix`.
    fn waits(
        &self,
        prefix: &[u8],
        names: &PeerNames<'_>,
        longest: &mut LongestWaits,
        is_visible: &Visible<'_>,
    );
}

/// The longest-waiting requests seen so far.
#[derive(Debug)]
pub(in crate::runtime) struct LongestWaits {
    pub(crate) now: Time,
    limit: usize,
    pub(crate) seen: u64,
    pub(crate) waits: Vec<LongWait>,
}

impl LongestWaits {
    pub(crate) const fn new(now: Time, limit: usize) -> Self {
        Self {
            now,
            limit,
            seen: 0,
            waits: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, wait: LongWait) {
        self.seen += 1;
        self.waits.push(wait);

        // Trim in batches, so that not every addition needs a sort.
        if self.waits.len() >= 2 * self.limit {
            self.trim();
        }
    }

    /// Sorts the requests by age and discards those beyond the limit.
    pub(crate) fn trim(&mut self) {
        self.waits
            .sort_by_key(|wait| (Reverse(wait.age), wait.order));
        self.waits.truncate(self.limit);
    }
}

/// The type-erased table operations for enforcing access rules.
pub(in crate::runtime) trait AnyPermit {
    /// Revokes forbidden loans in one shard. Returns the number of resources visited. Resources
    /// whose debtors cannot be notified yet are added to `late`.
    fn enforce(&self, shard: usize, late: &mut Vec<ResourceKey>) -> usize;
    fn note_beyond_rules(&self, found: &mut BTreeSet<PeerId>);
}

/// The type-erased table operations on the resources that depend on one session.
pub(in crate::runtime) trait AnyLeases {
    /// Returns `true` if any resource has credit, a request or a claim at `creditor`.
    fn needs(&self, creditor: PeerId) -> bool;
    /// Returns idle credit until a send queue is full. Returns `true` if no idle credit remains.
    fn return_idle(&self) -> bool;
    /// Gives up all borrowed credit, as if the creditors had revoked it for `reason`.
    fn give_up_loans(&self, reason: &Arc<str>);
    /// Asks the debtors of one shard's resources to return their idle loans.
    fn recall_idle(&self, shard: usize);
    /// Applies the state of `leases` to a relay's resources, and collects each lease's debtors.
    fn review_loans(&self, leases: &mut [LeaseReview]);
    /// Calls `f` with each resource that is lent to `debtor`, and with the number of other nodes'
    /// requests that wait for it.
    fn each_lent_to(&self, debtor: PeerId, f: &mut dyn FnMut(&ResourceKey, usize));
    /// Shuts a relay's resources down and appends their state to `saved`. Returns the highest loan
    /// ID issued, or `None` if a resource cannot be saved.
    fn save(&self, saved: &mut Vec<(PeerId, Item)>) -> Option<LoanId>;
    /// Makes resources that are created from now on issue loan IDs above `last`.
    fn lend_above(&self, last: LoanId);
    /// Creates the resource `key` from its saved state. Returns `false` if the state is invalid.
    fn load(&self, key: &ResourceKey, saved: &[(PeerId, Item)]) -> bool;
}

/// The type-erased table operations for the limits of semaphores.
pub(in crate::runtime) trait AnyLimits {
    /// Answers a request to close a semaphore.
    fn on_close_request(&self, request: &CloseRequest) -> Verdict;
    /// Carries out the decisions that are due immediately.
    fn run_due_limits(&self);
}

/// A function that returns the holder and the expiry time of a peer's loans. The peer is a session
/// or a pseudo debtor.
pub(crate) type FreezeLoans<'a> = dyn Fn(PeerId) -> PseudoDebtor + 'a;

/// A ledger that was removed from a domain.
#[derive(Debug)]
pub struct RemovedLedger {
    /// The ledger, with encoded amounts.
    pub ledger: Ledger<Opaque>,
    /// The expiry time of each loan.
    pub until: Vec<Time>,
    /// The debtors of the loans for which the ledger has no holder.
    pub omitted: Vec<(PeerId, PseudoDebtor)>,
}

/// A function that receives each removed ledger.
pub(crate) type StoreLedger<'a> = dyn FnMut((TypeId, ResourceKey), RemovedLedger) + 'a;

/// A predicate that returns `true` if a resource stays at this member.
pub(crate) type IsAssignedHere<'a> = dyn Fn(TypeId, &ResourceKey) -> bool + 'a;

/// The type-erased table operations that a cluster member uses for failover.
pub(in crate::runtime) trait LenderTable {
    fn give_up(
        &self,
        is_mine: &IsAssignedHere<'_>,
        freeze: &FreezeLoans<'_>,
        store: &mut StoreLedger<'_>,
    );
    /// Restores a resource from its previous root's ledger. If the ledger is unreadable, records
    /// all of the resource's credit as lent to `unknown` and returns `false`.
    fn open(
        &self,
        key: &ResourceKey,
        ledger: Ledger<Opaque>,
        peers: &[PeerId],
        unknown: PeerId,
    ) -> bool;
    /// Resumes lending for the resources in one shard whose previous root sent no ledger. Returns
    /// the number of resources examined.
    fn open_recovering(&self, now: Time, term: &History, shard: usize) -> usize;
    /// Reclaims the loans of `pseudo_debtor` in one shard that are outside `kept`. Returns the
    /// number of resources examined.
    fn reclaim_outside(&self, shard: usize, pseudo_debtor: PeerId, kept: &NameSummary) -> usize;
    /// Appends the names of the resources in one shard that `debtor` has borrowed or requested.
    fn list_used(&self, shard: usize, debtor: PeerId, names: &mut Vec<ResourceKey>);
    /// Resumes lending for the resources of one shard. Returns the number of resources visited.
    fn resume(&self, shard: usize) -> usize;
    fn has_doubts(&self) -> bool;
    /// Returns the names of the resources that have a loan.
    fn lent_names(&self) -> BTreeSet<ResourceKey>;
}
