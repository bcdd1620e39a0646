//! All resources of one type, sharded by name.
//!
//! This file defines [`Table`], which consists of [`shard`]s. A domain uses it through the
//! type-[`erased`] interface, which [`inputs`] implements. [`reclaim`] evicts idle resources,
//! [`quota`] limits each debtor, and [`pagination`] lists resources a page at a time.
//!
//! A resource is created when it is first used locally or requested by a peer. It is evicted when
//! it is unused and none of its credit is outstanding. A root's fencing counter and the loan IDs
//! must survive eviction, so each shard keeps the highest values of all its evicted resources.
//!
//! A resource that has been idle for a while is compacted ([`shard`]). It is compacted immediately
//! if its first request comes from a debtor and is granted. Any later lookup or message expands the
//! resource again.
//!
//! Node-wide events, such as the end of a session or a new epoch, are delivered to every live
//! (allocated) resource. A compact resource is expanded for an event only if one of its loans is
//! affected. Otherwise it catches up when it is next expanded, by checking whether it borrowed over
//! the current session. A resource with a handle is live even if its
//! [ledger](super::resource::compact) is compact.

pub(super) mod erased;
mod first_loan;
mod inputs;
mod leases;
pub(super) mod pagination;
pub(super) mod quota;
mod reclaim;
pub(super) mod shard;

use core::cell::Cell;
use core::sync::atomic::{AtomicBool, AtomicU64 as UnmodelledU64};
use std::collections::BTreeMap;
use std::sync::Arc;

use crossbeam_utils::CachePadded;

use self::pagination::ListCursors;
use self::quota::Quota;
use self::shard::{HighWaterMarks, Shard, ShardEntry};
use super::context::DomainContext;
use super::resource::Resource;
use super::resource::debtor_index::DebtorRelation;
use super::routing::fragments::{Reassembly, escape_of};
use super::routing::mismatch::any_resource;
use super::settings::{Role, UNKNOWN};
use crate::cluster::{MissingLedger, RootStatus};
use crate::effect::Effects;
use crate::id::TypeId;
use crate::id::{LoanId, PeerId, ResourceKey};
use crate::message::Message;
use crate::owner::Owner;
use crate::policy::Policy;
use crate::resource::ResourceType;
use crate::session::packet::Item;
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

/// Maximum number of compact resources that are expanded at a time when a debtor's session ends.
const WOKEN_MAX: usize = 256;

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
    quotas: Mutex<BTreeMap<PeerId, Quota>>,
    /// The incomplete messages. Present only if the credit consists of intervals.
    fragments: Option<Mutex<Reassembly>>,
    /// The cursors of paginated listings in progress.
    pub(super) walks: ListCursors,
}

/// The reason that a resource was not created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NoResource {
    /// A resource limit has been reached.
    Crowded,
    /// This kind of message does not create resources.
    Unwelcome,
}

impl<T: ResourceType> Table<T> {
    pub(super) fn new(resource_type: T, context: Arc<DomainContext>) -> Self {
        // An application model has one thread, and creates its tables again for each execution.
        let count = crate::monitor::current().map_or(SHARDS, |_| 1);
        let shards = (0..count).map(|_| CachePadded::new(Mutex::default()));
        Self {
            usual_capital: resource_type.capital(&any_resource()),
            resource_type,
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
        let most = self.context.resources_max as u64;
        self.resource_within(key, most, &[], || true).ok()
    }

    /// Like `resource`, but ignores the resource limit, because existing loans must be recorded.
    /// `debtors` lists the debtors whose loans are about to be recorded.
    pub(super) fn resource_ignoring_limit(
        &self,
        key: &ResourceKey,
        debtors: &[PeerId],
    ) -> Option<Arc<Resource<T>>> {
        self.resource_within(key, u64::MAX, debtors, || true).ok()
    }

    /// Returns the resource `key`. A missing resource is created if `may_create` returns `true` and
    /// there are fewer than `most` resources. Also adds the resource to the debtor index for each
    /// of `debtors`.
    fn resource_within(
        &self,
        key: &ResourceKey,
        most: u64,
        debtors: &[PeerId],
        may_create: impl FnOnce() -> bool,
    ) -> Result<Arc<Resource<T>>, NoResource> {
        let shard = self.shard(key);
        let resource = {
            let mut shard = shard.lock();
            let seen = shard.seen;
            if let Some(place) = shard.find(key) {
                let resource = self.wake(place, seen);
                shard.note_known(key, debtors);
                return Ok(resource);
            }
            if !may_create() {
                return Err(NoResource::Unwelcome);
            }
            // Relaxed: slightly exceeding the limit is harmless.
            if self.count.load(Ordering::Relaxed) >= most {
                return Err(NoResource::Crowded);
            }
            self.count.fetch_add(1, Ordering::Relaxed);
            self.live.fetch_add(1, Ordering::Relaxed);
            let (resource, absent) = self.fresh(key, shard.numbers);
            shard.insert(ShardEntry::of_live(Arc::clone(&resource)));
            shard.note_known(key, debtors);
            shard.note_known(key, absent.as_slice());
            self.note_filled(key);
            resource
        };
        self.on_insert(shard);
        Ok(resource)
    }

    /// Creates a resource whose fencing tokens and loan IDs continue above those of the shard's
    /// evicted resources. If all of its credit is assumed to be lent to unknown holders, also
    /// returns the placeholder debtor that represents them. The caller must hold the shard's lock.
    fn fresh(
        &self,
        key: &ResourceKey,
        numbers: HighWaterMarks,
    ) -> (Arc<Resource<T>>, Option<PeerId>) {
        let owner = self.new_owner(key, numbers, || self.context.host.now());
        let absent = owner.loans().next().map(|(peer, _)| peer);
        let resource = self.resource_of(key, owner);
        // Initialize the resource's route to its root under the shard's lock. A route change
        // updates the routes first and then scans all shards, so it cannot miss this resource.
        resource.on_new();
        if self.context.is_shut() {
            resource.shut_down();
        }
        if let Some(order) = self.context.shut_down_types.of(self.kind_id()) {
            resource.shut_down_gracefully(order, None);
        }
        (resource, absent)
    }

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

    fn new_owner(
        &self,
        key: &ResourceKey,
        numbers: HighWaterMarks,
        now: impl FnOnce() -> Time,
    ) -> Owner<T> {
        let settings = Arc::clone(&self.context.owner_settings);
        let capital = self.resource_type.capital(key);
        let HighWaterMarks {
            fence,
            loan,
            is_doubtful,
        } = numbers;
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
            if is_doubtful {
                owner.doubt_value();
            }
            if grace {
                owner.lend_all_to_unknown(UNKNOWN);
            }
            return owner;
        };
        let now = now();
        match term.root_status(now, self.kind_id(), key) {
            // Nothing is lent, so no recovery is needed. A newly created resource at a root already
            // has all its credit free.
            RootStatus::Active(MissingLedger::Free) if loan.epoch <= epoch => {}
            RootStatus::Active(absent) => {
                owner.gather(epoch);
                let opening = self.opening_without_ledger(key, absent);
                // There are no requests yet, so there are no effects to apply.
                owner.activate(now, epoch, opening, &mut Effects::new());
            }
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

    /// Tells the host that the resource `key` was evicted, if `owner` leaves no state behind.
    fn forget_name(&self, key: &ResourceKey, owner: &Owner<T>) {
        if T::PROTECTS_VALUE && owner.is_root() && owner.is_idle() && !self.context.is_shut() {
            self.context.host.forget_name(self.kind_id(), key);
        }
    }

    fn policy(&self, key: &ResourceKey) -> Policy {
        let of_type = self.context.policies.get(&self.kind_id()).copied();
        of_type
            .or_else(|| self.resource_type.policy(key))
            .unwrap_or(self.context.owner_settings.policy)
    }

    /// Returns the resource in a shard entry, expanding it if it is compact. The caller must hold
    /// the shard's lock.
    ///
    /// `seen` is the epoch of the view that the shard's compact resources use.
    pub(super) fn wake(&self, place: &mut ShardEntry<T>, seen: u32) -> Arc<Resource<T>> {
        let compact = match place {
            ShardEntry::Live(resource, _) => return Arc::clone(resource),
            ShardEntry::Compact(compact, _) => compact,
        };
        let creditor = compact.ledger.owner.creditor();
        let link = creditor.and_then(|peer| self.context.routes().find_peer(peer).cloned());
        let resource = if creditor.is_some() && link.is_none() {
            // The session has ended, so the borrowed credit is lost.
            let numbers = HighWaterMarks::of_compact(&compact.ledger.owner);
            self.fresh(&compact.key, numbers).0
        } else {
            let (capital, policy) = (self.capital(&compact.key), self.policy(&compact.key));
            let owner = compact.ledger.restore(&self.context, capital, policy);
            let resource = self.resource_of(&compact.key, owner);
            resource.go_on(link, compact.ledger.age, seen);
            if self.context.is_shut() {
                resource.shut_down();
            }
            resource
        };
        self.live.fetch_add(1, Ordering::Relaxed);
        *place = ShardEntry::of_live(Arc::clone(&resource));
        resource
    }

    pub(super) fn find(&self, key: &ResourceKey) -> Option<Arc<Resource<T>>> {
        let mut shard = self.shard(key).lock();
        let seen = shard.seen;
        shard.find(key).map(|place| self.wake(place, seen))
    }

    /// Calls `f` for every live (allocated) resource, without holding a shard's lock.
    pub(super) fn each_live(&self, mut f: impl FnMut(&Arc<Resource<T>>)) {
        for shard in &self.shards {
            let live = shard.lock().live();
            live.iter().for_each(&mut f);
        }
    }

    /// Like `each_live`, but skips resources with a compact ledger, which have no waiters and no
    /// value.
    pub(super) fn each_awake(&self, mut f: impl FnMut(&Arc<Resource<T>>)) {
        self.each_live(|resource| {
            if resource.is_awake() {
                f(resource);
            }
        });
    }

    /// Calls `f` for every resource. The shard's lock is held during calls for compact resources,
    /// but not during calls for live ones.
    pub(super) fn each(&self, mut f: impl FnMut(&ShardEntry<T>)) {
        for shard in &self.shards {
            let live = {
                let shard = shard.lock();
                shard.compact().for_each(&mut f);
                shard.live()
            };
            live.into_iter()
                .map(ShardEntry::of_live)
                .for_each(|place| f(&place));
        }
    }

    /// Removes the debtor `peer` from all resources in one shard that refer to it. Those resources
    /// are notified without holding the shard's lock. Other resources stay compact and are not
    /// marked as used. Returns the number of resources affected.
    fn forget_debtor(&self, shard: &Mutex<Shard<T>>, peer: PeerId) -> usize {
        let names = shard.lock().forget(peer);
        let mut count = 0;
        for names in names.chunks(WOKEN_MAX) {
            let (mut live, mut woken) = (Vec::new(), Vec::new());
            let mut locked = shard.lock();
            let seen = locked.seen;
            for &name in names {
                let known = locked.named(name);
                for place in known.filter(|place| place.concerns(peer, DebtorRelation::Known)) {
                    let to = match place {
                        ShardEntry::Live(..) => &mut live,
                        ShardEntry::Compact(..) => &mut woken,
                    };
                    to.push(self.wake(place, seen));
                }
            }
            drop(locked);
            count += live.len() + woken.len();
            let concerned = live.iter().chain(&woken);
            concerned.for_each(|resource| resource.on_debtor_down(peer));
            self.compact_again(shard, woken.into());
        }
        count
    }

    /// Calls `f` for every resource that a debtor is waiting for, without holding a shard's lock.
    fn each_awaited_by(&self, debtor: PeerId, f: impl FnMut(&Arc<Resource<T>>)) {
        let awaited = self
            .shards
            .iter()
            .flat_map(|shard| shard.lock().awaited_by(debtor));
        awaited.collect::<Vec<_>>().iter().for_each(f);
    }

    /// Expands all resources of one shard and calls `f` for each, without holding the shard's lock.
    pub(super) fn each_of(&self, shard: usize, f: impl FnMut(&Arc<Resource<T>>)) {
        let all: Vec<_> = {
            let mut shard = self.shards[shard].lock();
            let seen = shard.seen;
            let all = shard.iter_mut().map(|place| self.wake(place, seen));
            all.collect()
        };
        all.iter().for_each(f);
    }

    pub(super) fn shard(&self, key: &ResourceKey) -> &Mutex<Shard<T>> {
        &self.shards[self.shard_of(key)]
    }

    /// Marks the shard of `key` as non-empty. The caller must hold the shard's lock.
    fn note_filled(&self, key: &ResourceKey) {
        let bit = 1 << self.shard_of(key);
        // Both accesses are relaxed, because the shard's lock orders the changes to the shard's bit
        // in `filled`.
        if self.filled.load(Ordering::Relaxed) & bit == 0 {
            self.filled.fetch_or(bit, Ordering::Relaxed);
        }
    }

    /// Returns the resource that a message refers to. Some messages create the resource if it is
    /// missing, subject to the table's limit and the debtor's quota. Sets `is_made` if the resource
    /// was created.
    fn find_or_create(
        &self,
        from: PeerId,
        item: &Item,
        is_made: &Cell<bool>,
    ) -> Result<Arc<Resource<T>>, NoResource> {
        let is_debtors = matches!(item.message, Message::Want(_) | Message::Claim(_));
        let own = self.context.debtor_resources_max as u64;
        // This closure runs under a shard's lock, so it must not recount the debtor's resources.
        let take = || self.quotas.lock().entry(from).or_default().take(own);
        let most = self.context.resources_max as u64;
        let debtors = if is_debtors { &[from][..] } else { &[] };
        let find = |is_full: &Cell<bool>| {
            self.resource_within(&item.key, most, debtors, || {
                let is_welcome = self.creates_resource(item);
                is_full.set(is_welcome && is_debtors && !take());
                is_made.set(is_welcome && !is_full.get());
                is_made.get()
            })
        };
        let is_full = Cell::new(false);
        let found = find(&is_full);
        if !is_full.get() {
            return found;
        }
        let now = self.context.host.now();
        if !self.quotas.lock().entry(from).or_default().is_due(now) {
            return Err(NoResource::Crowded);
        }
        let count = self.resources_of(from);
        let mut quotas = self.quotas.lock();
        quotas.entry(from).or_default().recount(now, count);
        drop(quotas);
        is_full.set(false);
        let found = find(&is_full);
        if is_full.get() {
            Err(NoResource::Crowded)
        } else {
            found
        }
    }

    /// Returns the number of resources for which a debtor has borrowed or requested credit.
    fn resources_of(&self, debtor: PeerId) -> u64 {
        let shards = self.shards.iter();
        let counts = shards.map(|shard| shard.lock().count_of(debtor) as u64);
        counts.sum()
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
