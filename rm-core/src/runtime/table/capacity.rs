//! The limits on a table's resources, and the recalls that keep idle caches from reaching them.
//!
//! One limit applies to the table, and a [quota](super::quota) applies to each debtor. Above three
//! quarters of a limit, each want or claim sends idle recalls for a few loans. Capacity is
//! therefore freed as fast as it is taken, and a request costs a bounded number of messages.
//!
//! A request for an existing resource adds a loan, but often only replaces another. Such requests
//! recall nothing while the usage is [steady](UsageTrend), as it is when holds cause it.
//!
//! A creditor cannot tell which loans are in use, so a cursor cycles through all of them. A new
//! loan waits half a cycle on average. The usage therefore stops growing once about an eighth of it
//! is idle. A frequently used lock is recalled once per cycle, and is then borrowed again.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use smallvec::smallvec;

use super::Table;
use super::quota::UsageTrend;
use super::shard::Cursor;
use crate::credit::Credit as _;
use crate::id::{PeerId, ResourceKey};
use crate::item::Item;
use crate::message::Message;
use crate::owner::Owner;
use crate::resource::{Lending, ResourceType};
use crate::runtime::context::DomainContext;
use crate::runtime::resource::Resource;
use crate::runtime::settings::Role;
use crate::sync::{Mutex, Ordering};

/// Maximum number of loans that one request recalls for one limit.
const RECALLS_MAX: usize = 4;

/// Maximum number of resources that one request visits to find those loans.
const VISITS_MAX: usize = 8;

/// The factor by which claims may exceed a debtor's quota. A refused claim ends holds, and a
/// failover can double the loans of a member.
const CLAIM_FACTOR: u64 = 2;

/// A limit on the number of resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResourceLimit {
    /// The limit for all resources of the table.
    Table,
    /// The limit for the resources of one debtor.
    Quota,
}

/// The capacity that a want or claim needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    /// The resource existed.
    Existing,
    /// The resource was created.
    Created,
    /// A limit prevented the resource's creation.
    Refused,
}

/// The state of a table's idle recalls.
pub(super) struct IdleRecalls {
    /// The number of resources below which neither limit is near.
    threshold: u64,
    /// The trend of the number of resources.
    trend: Mutex<UsageTrend>,
    /// The next resource to visit for the table's limit. Its lock is taken before a shard's lock.
    cursor: Mutex<Cursor>,
    /// The number of visits so far. It only numbers the recalls, so loom does not model it.
    visits: AtomicU64,
}

impl IdleRecalls {
    pub(super) fn new(context: &DomainContext) -> Self {
        // A debtor cannot use more resources than the table has.
        let lowest_limit = context.resources_max.min(context.debtor_resources_max);
        Self {
            threshold: threshold(lowest_limit as u64),
            trend: Mutex::default(),
            cursor: Mutex::default(),
            visits: AtomicU64::new(0),
        }
    }
}

impl<T: ResourceType> Table<T> {
    /// Returns the configured value of `limit`.
    #[inline]
    pub(super) fn value_of(&self, limit: ResourceLimit) -> u64 {
        match limit {
            ResourceLimit::Table => self.context.resources_max as u64,
            ResourceLimit::Quota => self.context.debtor_resources_max as u64,
        }
    }

    /// Returns the value of `limit` that applies to `item`.
    #[inline]
    pub(super) fn value_for(&self, limit: ResourceLimit, item: &Item) -> u64 {
        let Message::Claim(claim) = &item.message else {
            return self.value_of(limit);
        };

        // An empty claim protects no hold, and a want could follow it into the new resource.
        let amount = claim.amount.read::<T::Credit>();
        let may_protect_hold = amount.is_ok_and(|amount| !amount.is_empty());
        match (may_protect_hold, limit) {
            (false, _) => self.value_of(limit),
            (true, ResourceLimit::Quota) => self.value_of(limit).saturating_mul(CLAIM_FACTOR),
            // The former root has admitted the loan, and inherited ledgers exceed this limit too.
            (true, ResourceLimit::Table) => u64::MAX,
        }
    }

    /// Logs that `limit` has refused a request of `peer` or of this node.
    pub(super) fn warn_of_limit(&self, peer: Option<PeerId>, limit: ResourceLimit) {
        let setting = match limit {
            ResourceLimit::Table => "resources-max",
            ResourceLimit::Quota => "session-resources-max",
        };
        (self.context).warn_of_limit(peer, setting, self.value_of(limit));
    }

    /// Recalls idle loans after a want or claim of `debtor`, if a limit is near. The caller must
    /// hold no lock.
    #[inline]
    pub(super) fn free_capacity(&self, debtor: PeerId, admission: Admission) {
        // Relaxed: the limits do not need an exact count.
        let count = self.count.load(Ordering::Relaxed);
        if T::LENDING == Lending::Loaned && count >= self.idle_recalls.threshold {
            self.free_capacity_near_limit(debtor, admission, count);
        }
    }

    #[cold]
    #[inline(never)]
    fn free_capacity_near_limit(&self, debtor: PeerId, admission: Admission, count: u64) {
        let is_worthwhile =
            |trend: UsageTrend| admission != Admission::Existing || !trend.is_steady();

        let quota_threshold = threshold(self.value_of(ResourceLimit::Quota));
        if count >= quota_threshold {
            let trend = self.note_request_of(debtor, admission);
            if trend.usage() >= quota_threshold && is_worthwhile(trend) {
                self.recall_loans_of(debtor);
            }
        }

        let table_threshold = threshold(self.value_of(ResourceLimit::Table));
        if count >= table_threshold && is_worthwhile(self.note_request(count)) {
            let cursor = &self.idle_recalls.cursor;
            self.recall_loans(None, || self.advance(&mut cursor.lock(), None));
        }
    }

    /// Counts a request at a table that has `count` resources. Returns the table's trend.
    fn note_request(&self, count: u64) -> UsageTrend {
        let mut trend = self.idle_recalls.trend.lock();
        trend.note_request();
        if trend.is_outdated(self.value_of(ResourceLimit::Table)) {
            trend.record(count);
        }
        *trend
    }

    /// Counts a request of `debtor`. Returns the trend of the debtor's resources.
    fn note_request_of(&self, debtor: PeerId, admission: Admission) -> UsageTrend {
        let trend = {
            let mut quotas = self.quotas.lock();
            let quota = quotas.entry(debtor).or_default();

            // The quota has counted the request if it has admitted a new resource.
            if admission != Admission::Created {
                quota.trend.note_request();
            }
            quota.trend
        };

        match trend.is_outdated(self.value_of(ResourceLimit::Quota)) {
            true => self.update_trend_of(debtor),
            false => trend,
        }
    }

    /// Recounts the resources of a debtor that has used up its quota. Returns `false` and changes
    /// nothing if the previous recount was too recent.
    #[cold]
    pub(super) fn recount_quota(&self, debtor: PeerId) -> bool {
        let now = self.context.host.now();
        let quota = *self.quotas.lock().entry(debtor).or_default();

        if quota.bound.is_due(now) {
            let count = self.count_resources_of(debtor);
            let mut quotas = self.quotas.lock();
            let quota = quotas.entry(debtor).or_default();
            quota.bound.recount(now, count);
            quota.withheld = 0;
            return true;
        }

        let is_outdated = quota.trend.is_outdated(self.value_of(ResourceLimit::Quota));
        if is_outdated {
            self.update_trend_of(debtor);
        }
        is_outdated
    }

    /// Recounts the resources of `debtor` after many requests. Returns their new trend.
    fn update_trend_of(&self, debtor: PeerId) -> UsageTrend {
        let count = self.count_resources_of(debtor);
        let is_in_grace = self.is_in_grace();

        let mut quotas = self.quotas.lock();
        let quota = quotas.entry(debtor).or_default();
        quota.trend.record(count);

        // A grace period keeps the withheld resources that the debtor has left, which the count
        // omits. Only the interval between recounts then limits their number.
        if !is_in_grace {
            quota.withheld = 0;
        }
        quota.bound.lower_to(count + quota.withheld);
        quota.trend
    }

    /// Returns the number of resources for which a debtor has borrowed or requested credit. This
    /// locks every shard, so it must not run under the quotas' leaf lock.
    fn count_resources_of(&self, debtor: PeerId) -> u64 {
        let shards = self.shards.iter();
        let counts = shards.map(|shard| shard.lock().count_of(debtor) as u64);
        counts.sum()
    }

    /// Returns `true` if loans that are in no ledger may exist.
    fn is_in_grace(&self) -> bool {
        match self.context.term() {
            Some(term) => !term.grace(self.context.host.now()).is_zero(),
            None => matches!(self.context.role(), Role::Root { grace: true, .. }),
        }
    }

    /// Returns `true` if a grace period keeps the resource `key` even after its debtors have left.
    pub(super) fn is_withheld(&self, key: &ResourceKey) -> bool {
        match self.context.term() {
            Some(_) => !self.may_evict(self.context.host.now(), key),
            None => self.is_in_grace(),
        }
    }

    /// Sends idle recalls for the next few loans of `debtor`.
    fn recall_loans_of(&self, debtor: PeerId) {
        // A session's messages are delivered one at a time, so no other thread moves its cursor.
        let mut cursor = self.quotas.lock().entry(debtor).or_default().cursor;
        self.recall_loans(Some(debtor), || self.advance(&mut cursor, Some(debtor)));
        self.quotas.lock().entry(debtor).or_default().cursor = cursor;
    }

    /// Sends idle recalls for one loan of each of the first resources that `next` returns. Without
    /// `debtor`, a relay also returns the resources that it only caches.
    fn recall_loans(&self, debtor: Option<PeerId>, next: impl FnMut() -> Option<Arc<Resource<T>>>) {
        let mut recalls = 0;
        for resource in core::iter::from_fn(next).take(VISITS_MAX) {
            let shard = self.shard(resource.key());
            if debtor.is_none() && resource.with_owner(is_only_cached) {
                // An insertion evicts only from its own shard, which a small limit leaves empty.
                self.return_unused(vec![resource], shard);
                recalls += 1;
            } else {
                let number = self.next_recall_number();
                recalls += usize::from(resource.recall_if_idle(debtor, number));
                self.compact_again(shard, smallvec![resource]);
            }

            if recalls == RECALLS_MAX {
                break;
            }
        }
    }

    /// Returns the number of a new idle recall.
    pub(super) fn next_recall_number(&self) -> u64 {
        // Relaxed: the number only needs to be unique.
        self.idle_recalls.visits.fetch_add(1, Ordering::Relaxed)
    }

    /// Moves `cursor` to the next resource of `debtor`, or of the table. Returns that resource,
    /// expanded.
    fn advance(&self, cursor: &mut Cursor, debtor: Option<PeerId>) -> Option<Arc<Resource<T>>> {
        for _ in 0..=self.shards.len() {
            let mut shard = self.shards[cursor.shard].lock();
            let view_epoch = shard.seen;
            if let Some(entry) = shard.next_from(&mut cursor.position, debtor) {
                return Some(self.wake(entry, view_epoch));
            }

            *cursor = Cursor {
                shard: (cursor.shard + 1) % self.shards.len(),
                position: 0,
            };
        }
        None
    }
}

/// Returns `true` if `owner` has borrowed credit, and neither uses nor lends any of it.
fn is_only_cached<T: ResourceType>(owner: &Owner<T>) -> bool {
    !owner.is_root() && !owner.cached().is_empty() && owner.is_unused()
}

/// Returns the usage from which idle loans are recalled.
const fn threshold(limit: u64) -> u64 {
    limit - limit / 4
}
