//! All resources of one type, sharded by name.
//!
//! This file defines [`Table`], which consists of [`shard`]s. A domain uses it through the
//! type-[`erased`] interface, which [`inputs`] implements. [`reclaim`] evicts idle resources,
//! [`leases`] handles the end of a session, [`quota`] limits each debtor, [`capacity`] recalls
//! idle loans near a limit, and [`pagination`] lists resources a page at a time.
//!
//! A resource is created when it is first used locally or requested by a peer. It is evicted when
//! it is unused and none of its credit is outstanding. A root's fencing counter and the loan IDs
//! must survive eviction, so each shard keeps the highest values of all its evicted resources.
//!
//! A resource that has been idle for a while is compacted ([`shard`]). It is compacted immediately
//! if its first request comes from a debtor and is granted, and after each step of a move to this
//! root. Any later lookup or message expands the resource again.
//!
//! Node-wide events, such as the end of a session or a new epoch, are delivered to every live
//! (allocated) resource. A compact resource is expanded for an event only if one of its loans is
//! affected. Otherwise it catches up when it is next expanded, by checking whether it borrowed over
//! the current session. A resource with a handle is live even if its
//! [ledger](super::resource::compact) is compact.

mod capacity;
pub(crate) mod erased;
mod first_loan;
mod inputs;
mod leases;
pub(super) mod pagination;
pub(super) mod quota;
mod reclaim;
mod semaphore_limits;
pub(super) mod shard;

use core::cell::Cell;
use core::sync::atomic::{AtomicBool, AtomicU64 as UnmodelledU64};
use std::collections::BTreeMap;
use std::sync::Arc;

use crossbeam_utils::CachePadded;

use self::capacity::{IdleRecalls, ResourceLimit};
use self::pagination::ListCursors;
use self::quota::ResourceQuota;
use self::shard::{CompactResource, HighWaterMarks, Shard, ShardEntry};
use super::context::DomainContext;
use super::resource::Resource;
use super::routing::fragments::{Reassembly, escape_of};
use super::routing::mismatch::any_resource;
use super::settings::{Role, UNKNOWN};
use crate::handover::history::{MissingLedger, RootStatus};
use crate::id::TypeId;
use crate::id::{LoanId, PeerId, ResourceKey};
use crate::item::Item;
use crate::ledger::Opening;
use crate::message::Message;
use crate::owner::Owner;
use crate::owner::effect::Effects;
use crate::policy::Policy;
use crate::resource::ResourceType;
use crate::sync::{AtomicU64, IS_MODELLED, Mutex, Ordering};
use crate::time::Time;

/// The number of shards, which is small enough to iterate over and large enough to make contention
/// rare.
const SHARDS: usize = if IS_MODELLED { 1 } else { u64::BITS as usize };

/// Maximum total size of the resource values that one call sends back to the creditor. More might
/// not fit in the session's send window. Each value counts as its length plus
/// `RETURNED_VALUE_WEIGHT`.
const RETURNED_VALUE_BYTES_MAX: usize = 16 << 20;
const RETURNED_VALUE_WEIGHT: usize = 256;

pub(super) struct Table<T: ResourceType> {
    resource_type: T,
    /// The type's default total credit per resource, which debtors and creditors compare when they
    /// connect.
    usual_capital: T::Credit,
    pub(super) context: Arc<DomainContext>,
    /// The shards, padded to avoid false sharing.
    pub(super) shards: Vec<CachePadded<Mutex<Shard<T>>>>,
    /// The number of resources. The limits do not need it to be exact.
    pub(super) count: AtomicU64,
    /// The number of live resources, which are allocated instead of being stored compactly in a
    /// shard.
    pub(super) live: AtomicU64,
    /// One bit per shard, set if the shard may have resources or allocated memory. Sweeps skip the
    /// other shards. A bit changes only under its shard's lock. It is only a hint, so loom does not
    /// model it.
    pub(super) filled: UnmodelledU64,
    /// Whether there are queued credit returns that may not have been flushed.
    pub(super) has_unflushed: AtomicBool,
    /// The number of resources created for each debtor.
    quotas: Mutex<BTreeMap<PeerId, ResourceQuota>>,
    idle_recalls: IdleRecalls,
    /// The incomplete messages. Present only if the credit consists of intervals.
    fragments: Option<Mutex<Reassembly>>,
    /// The cursors of paginated listings in progress.
    pub(super) walks: ListCursors,
}

/// The reason that a resource was not created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NoResource {
    /// A resource limit has been reached.
    LimitReached(ResourceLimit),
    /// The message is stale or misrouted, so it must not create a resource.
    StaleMessage,
}

impl<T: ResourceType> Table<T> {
    pub(super) fn new(resource_type: T, context: Arc<DomainContext>) -> Self {
        // An application model has one thread, and creates its tables again for each execution.
        let shard_count = crate::monitor::current().map_or(SHARDS, |_| 1);
        let shards = (0..shard_count).map(|_| CachePadded::new(Mutex::default()));

        Self {
            usual_capital: resource_type.capital(&any_resource()),
            resource_type,
            idle_recalls: IdleRecalls::new(&context),
            context,
            shards: shards.collect(),
            count: AtomicU64::new(0),
            live: AtomicU64::new(0),
            filled: 0.into(),
            has_unflushed: AtomicBool::new(false),
            quotas: Mutex::new(BTreeMap::new()),
            fragments: escape_of::<T>().map(|_| Mutex::default()),
            walks: ListCursors::default(),
        }
    }

    /// Returns the resource `key`, creating it if necessary. Returns `None` if the resource limit
    /// has been reached.
    pub(super) fn resource(&self, key: &ResourceKey) -> Option<Arc<Resource<T>>> {
        let limit = self.context.resources_max as u64;
        let resource = self.resource_within(key, limit, &[], || Ok(())).ok();
        if resource.is_none() {
            self.warn_of_limit(None, ResourceLimit::Table);
        }
        resource
    }

    /// Like `resource`, but ignores the resource limit, because existing loans must be recorded.
    /// `debtors` lists the debtors whose loans are about to be recorded.
    pub(super) fn resource_ignoring_limit(
        &self,
        key: &ResourceKey,
        debtors: &[PeerId],
    ) -> Option<Arc<Resource<T>>> {
        self.resource_within(key, u64::MAX, debtors, || Ok(())).ok()
    }

    /// Returns the resource `key`. A missing resource is created if `may_create` succeeds and there
    /// are fewer than `limit` resources. Also adds the resource to the debtor index for each of
    /// `debtors`.
    fn resource_within(
        &self,
        key: &ResourceKey,
        limit: u64,
        debtors: &[PeerId],
        may_create: impl FnOnce() -> Result<(), NoResource>,
    ) -> Result<Arc<Resource<T>>, NoResource> {
        let shard = self.shard(key);
        let mut locked = shard.lock();
        let view_epoch = locked.seen;
        if let Some(entry) = locked.find(key) {
            let resource = self.wake(entry, view_epoch);
            locked.note_known(key, debtors);
            return Ok(resource);
        }

        may_create()?;
        // Relaxed: slightly exceeding the limit is harmless.
        if self.count.load(Ordering::Relaxed) >= limit {
            return Err(NoResource::LimitReached(ResourceLimit::Table));
        }

        self.count.fetch_add(1, Ordering::Relaxed);
        self.live.fetch_add(1, Ordering::Relaxed);
        let (resource, placeholder) = self.new_resource(key, locked.numbers);
        locked.insert(ShardEntry::of_live(Arc::clone(&resource)));

        // A debtor's loan is reclaimed only if the debtor index leads to the resource.
        locked.note_known(key, debtors);
        locked.note_known(key, placeholder.as_slice());
        self.mark_filled(key);
        drop(locked);

        // The eviction pass locks the shard itself.
        self.on_insert(shard);
        Ok(resource)
    }

    /// Creates a resource whose fencing tokens and loan IDs continue above those of the shard's
    /// evicted resources. If all of its credit is assumed to be lent to unknown holders, also
    /// returns the pseudo debtor that represents them. The caller must hold the shard's lock.
    #[inline(never)]
    fn new_resource(
        &self,
        key: &ResourceKey,
        marks: HighWaterMarks,
    ) -> (Arc<Resource<T>>, Option<PeerId>) {
        let owner = self.new_owner(key, marks, || self.context.host.now());
        let placeholder = owner.loans().next().map(|(peer, _)| peer);
        let resource = self.resource_of(key, owner);

        // Initialize the resource's route to its root under the shard's lock. A route change
        // updates the routes first and then scans all shards, so it cannot miss this resource.
        resource.on_new();

        // A shutdown may have scanned this shard already. The resource would then miss the shutdown
        // and grant new requests.
        if self.context.is_shut() {
            resource.shut_down();
        }
        if let Some((order, stage)) = self.context.shut_down_types.of(self.kind_id()) {
            resource.shut_down_gracefully(order, stage, None);
        }

        (resource, placeholder)
    }

    /// Wraps `owner` in a resource that is not yet connected or in a shard.
    fn resource_of(&self, key: &ResourceKey, owner: Owner<T>) -> Arc<Resource<T>> {
        let context = Arc::clone(&self.context);
        Resource::new(key.clone(), context, owner, &self.usual_capital)
    }

    /// Returns the ID of the resource type.
    #[inline]
    pub(super) fn kind_id(&self) -> TypeId {
        T::identity(&self.usual_capital).0
    }

    /// Returns the name of the resource type.
    #[inline]
    pub(super) fn kind_name(&self) -> &'static str {
        T::identity(&self.usual_capital).1
    }

    pub(super) fn capital(&self, key: &ResourceKey) -> T::Credit {
        self.resource_type.capital(key)
    }

    /// Creates the owner for a resource that has no state on this node. `now` is called only if the
    /// resource's root status is needed.
    fn new_owner(
        &self,
        key: &ResourceKey,
        marks: HighWaterMarks,
        now: impl FnOnce() -> Time,
    ) -> Owner<T> {
        let settings = Arc::clone(&self.context.owner_settings);
        let capital = self.resource_type.capital(key);
        let HighWaterMarks {
            fence,
            loan,
            is_doubtful,
        } = marks;

        let Role::Root { epoch, grace } = self.context.role() else {
            // A debtor can start the fencing counter at 0. It passes the counter to the creditor
            // when it returns its last credit, and gets it back with the next grant.
            let mut owner = Owner::debtor(settings, capital, 0, LoanId::default());
            owner.lend_above(loan);
            if !is_doubtful {
                owner.start_with_receipt();
            }
            return owner.with_policy(self.policy(key));
        };

        let mut owner = Owner::root(settings, capital, epoch, fence, loan);
        owner.set_policy(self.policy(key));

        let Some(term) = self.context.term() else {
            if grace {
                // Debtors of the previous process may still be using the credit.
                let opening = Opening::unknown(UNKNOWN, self.capital(key));
                owner.gather(epoch);
                owner.activate(now(), epoch, opening, &mut Effects::new());
            }
            if is_doubtful {
                owner.doubt_value();
            }
            return owner;
        };

        let now = now();
        match term.root_status(now, self.kind_id(), key) {
            // Nothing is lent, so no recovery is needed. A newly created resource at a root already
            // has all its credit free.
            RootStatus::Active(MissingLedger::Free) if loan.epoch <= epoch => {}
            RootStatus::Active(missing) => {
                owner.gather(epoch);
                let opening = self.opening_without_ledger(key, missing);
                // There are no requests yet, so there are no effects to apply.
                owner.activate(now, epoch, opening, &mut Effects::new());
            }
            // Another member may have lent the credit. A recovering owner lends nothing.
            RootStatus::Recovering | RootStatus::NotMine => {
                owner.gather(epoch);
                return owner;
            }
        }

        if is_doubtful && !self.is_new_name(key) {
            owner.doubt_value();
        }
        owner
    }

    /// Returns `true` if the host can prove that the resource has neither a loan nor a value.
    pub(super) fn is_new_name(&self, key: &ResourceKey) -> bool {
        T::PROTECTS_VALUE && self.context.host.is_new_name(self.kind_id(), key)
    }

    /// Reports that the resource `key` was evicted, if `owner` leaves no state behind.
    fn forget_name(&self, key: &ResourceKey, owner: &Owner<T>) {
        if T::IS_POOL && owner.is_root() && owner.is_idle() {
            self.on_evicted(key);
        }
        if T::PROTECTS_VALUE && owner.is_root() && owner.is_idle() && !self.context.is_shut() {
            self.context.host.forget_name(self.kind_id(), key);
        }
    }

    /// Returns the lending policy for the resource `key`. The domain's setting for the type
    /// overrides the type's own choice, which overrides the domain's default.
    fn policy(&self, key: &ResourceKey) -> Policy {
        let configured = self.context.policies.get(&self.kind_id()).copied();
        configured
            .or_else(|| self.resource_type.policy(key))
            .unwrap_or(self.context.owner_settings.policy)
    }

    /// Returns the resource in a shard entry, expanding it if it is compact. The caller must hold
    /// the shard's lock.
    ///
    /// `view_epoch` is the epoch of the view that the shard's compact resources use.
    #[inline(never)]
    pub(super) fn wake(&self, entry: &mut ShardEntry<T>, view_epoch: u32) -> Arc<Resource<T>> {
        let compact = match entry {
            ShardEntry::Live(resource, _) => return Arc::clone(resource),
            ShardEntry::Compact(compact, _) => compact,
        };

        let creditor = compact.ledger.owner.creditor();
        let link = creditor.and_then(|peer| self.context.routes().find_peer(peer).cloned());

        let resource = if creditor.is_some() && link.is_none() {
            // The session has ended, so the borrowed credit is lost.
            let marks = HighWaterMarks::of_compact(&compact.ledger.owner);
            let (resource, _) = self.new_resource(&compact.key, marks);
            resource
        } else {
            let resource = self.resource_of(&compact.key, self.restore(compact));

            // Without its link, the resource would use borrowed credit after the lease has ended.
            resource.go_on(link, compact.ledger.age, view_epoch);

            // The shutdown event skips compact resources.
            if self.context.is_shut() {
                resource.shut_down();
            }
            resource
        };

        // Replace the entry, or the next lookup would create a second owner of the same credit.
        self.live.fetch_add(1, Ordering::Relaxed);
        *entry = ShardEntry::of_live(Arc::clone(&resource));
        resource
    }

    /// Rebuilds the state machine of a compact resource.
    pub(super) fn restore(&self, compact: &CompactResource<T>) -> Owner<T> {
        let CompactResource { key, ledger } = compact;
        ledger.restore(&self.context, self.capital(key), self.policy(key))
    }

    /// Returns the resource `key` if it exists, expanding it if it is compact.
    pub(super) fn find(&self, key: &ResourceKey) -> Option<Arc<Resource<T>>> {
        let mut shard = self.shard(key).lock();
        let view_epoch = shard.seen;
        shard.find(key).map(|entry| self.wake(entry, view_epoch))
    }

    /// Returns every live (allocated) resource. No shard is locked between two items.
    fn live_resources(&self) -> impl Iterator<Item = Arc<Resource<T>>> {
        self.shards.iter().flat_map(|shard| shard.lock().live())
    }

    /// Like `live_resources`, but skips resources with a compact ledger, which have no waiters.
    pub(super) fn awake_resources(&self) -> impl Iterator<Item = Arc<Resource<T>>> {
        self.live_resources().filter(|resource| resource.is_awake())
    }

    /// Calls `f` for every resource. The shard's lock is held during calls for compact resources,
    /// but not during calls for live ones.
    pub(super) fn each(&self, mut f: impl FnMut(&ShardEntry<T>)) {
        for shard in &self.shards {
            let shard = shard.lock();
            let is_compact = |entry: &&ShardEntry<T>| matches!(entry, ShardEntry::Compact(..));
            shard.entries().filter(is_compact).for_each(&mut f);
            let live = shard.live();
            drop(shard);

            for resource in live {
                f(&ShardEntry::of_live(resource));
            }
        }
    }

    /// Calls `f` for every resource that a debtor is waiting for, without holding a shard's lock.
    fn each_awaited_by(&self, debtor: PeerId, f: impl FnMut(&Arc<Resource<T>>)) {
        let shards = self.shards.iter();
        let awaited = shards.flat_map(|shard| shard.lock().awaited_by(debtor));
        awaited.collect::<Vec<_>>().iter().for_each(f);
    }

    pub(super) fn shard(&self, key: &ResourceKey) -> &Mutex<Shard<T>> {
        &self.shards[self.shard_of(key)]
    }

    /// Marks the shard of `key` as non-empty. The caller must hold the shard's lock.
    fn mark_filled(&self, key: &ResourceKey) {
        let bit = 1 << self.shard_of(key);
        // Both accesses are relaxed, because the shard's lock orders the changes to the shard's bit
        // in `filled`.
        if self.filled.load(Ordering::Relaxed) & bit == 0 {
            self.filled.fetch_or(bit, Ordering::Relaxed);
        }
    }

    /// Returns the resource that a message refers to. Some messages create the resource if it is
    /// missing, subject to the table's limit and the debtor's quota. Sets `is_created` if the
    /// resource was created.
    fn find_or_create(
        &self,
        from: PeerId,
        item: &Item,
        is_created: &Cell<bool>,
    ) -> Result<Arc<Resource<T>>, NoResource> {
        let is_from_debtor = matches!(item.message, Message::Want(_) | Message::Claim(_));
        // This closure runs under a shard's lock, so it must not recount the debtor's resources.
        let take_quota = || {
            let limit = self.value_for(ResourceLimit::Quota, item);
            let is_withheld = self.is_withheld(&item.key);

            let mut quotas = self.quotas.lock();
            let quota = quotas.entry(from).or_default();
            let has_capacity = quota.take(limit);
            quota.withheld += u64::from(has_capacity && is_withheld);
            has_capacity
        };

        let over_quota = NoResource::LimitReached(ResourceLimit::Quota);
        let may_create = || {
            if !self.creates_resource(item) {
                return Err(NoResource::StaleMessage);
            }
            if is_from_debtor && !take_quota() {
                return Err(over_quota);
            }
            is_created.set(true);
            Ok(())
        };

        let limit = self.value_for(ResourceLimit::Table, item);
        let debtors = if is_from_debtor { &[from][..] } else { &[] };
        let find = || self.resource_within(&item.key, limit, debtors, may_create);

        match find() {
            // A quota counts only an upper bound, so the debtor may be below its limit after all.
            Err(why) if why == over_quota && self.recount_quota(from) => find(),
            found => found,
        }
    }

    /// Returns `true` if this node is responsible for lending the resource, as far as it knows. A
    /// cluster member is responsible only for the resources that the view assigns to it. A message
    /// about any other resource was misrouted during a view change and will be resent to the
    /// correct root.
    fn is_mine(&self, key: &ResourceKey) -> bool {
        let term = self.context.term();
        term.is_none_or(|term| term.is_mine(self.kind_id(), key))
    }

    /// Returns `true` if the message should cause a missing resource to be created. This is the
    /// case for a debtor's request or claim, and for a creditor's grant, which must not be lost.
    /// Any other message about a missing resource is stale and can be ignored.
    fn creates_resource(&self, item: &Item) -> bool {
        match item.message {
            Message::Want(_) => self.is_mine(&item.key),
            Message::Claim(_) => self.is_mine(&item.key),
            Message::Grant(_) => self.context.role() == Role::Debtor,
            _ => false,
        }
    }

    /// Returns the shard index for a name. It uses hash bits that are not used for placement within
    /// the shard. The number of shards is a power of two.
    fn shard_of(&self, key: &ResourceKey) -> usize {
        (key.hash() >> 32) as usize & (self.shards.len() - 1)
    }
}
