//! All resources of one type, sharded by name.
//!
//! This file defines [`Table`], which consists of [`shard`]s. A domain uses it through the
//! type-[`erased`] interface, which [`inputs`] implements. [`reclaim`] evicts idle resources,
//! [`quota`] limits each debtor, and [`pagination`] lists resources a page at a time.
//!
//! A resource comes to be when it is first named here or first asked for by a peer, and vanishes when nobody
//! uses it and nothing of its credit is out. What must not be forgotten with it, a root's fencing number and the
//! names of loans, is kept as the highest of all that vanished from the shard.
//!
//! A resource that is not used for a while is compacted ([`shard`]); one that a debtor asks for first, and gets, is
//! so at once. Whoever names it, and every message about it,
//! wakes it first. What happens to all resources at once (a session ends, an epoch begins) reaches the live ones as an
//! input, and compact ones in one of two ways: they are woken for it, where a loan of theirs is concerned; or they find
//! out when they wake, which compares the session that they borrowed over with the present one. A resource with a handle is live,
//! even while its [book](super::resource::compact) is compact.

pub(super) mod erased;
mod first_loan;
mod inputs;
pub(super) mod pagination;
pub(super) mod quota;
mod reclaim;
pub(super) mod shard;

use core::cell::Cell;
use core::sync::atomic::{AtomicBool, AtomicU64 as UnmodelledU64};
use std::collections::BTreeMap;
use std::sync::Arc;

use crossbeam_utils::CachePadded;

use self::pagination::Walks;
use self::quota::Quota;
use self::shard::{HighWaterMarks, Shard, ShardEntry};
use super::context::DomainContext;
use super::resource::Resource;
use super::resource::debtor_index::Concern;
use super::routing::mismatch::any_resource;
use super::settings::{Role, UNKNOWN};
use crate::cluster::{MissingBook, Stance};
use crate::effect::Effects;
use crate::id::{LoanId, PeerId, ResourceKey};
use crate::message::Message;
use crate::owner::Owner;
use crate::policy::Policy;
use crate::resource::ResourceType;
use crate::session::packet::Item;
use crate::sync::{AtomicU64, IS_MODELLED, Mutex, Ordering};
use crate::time::Time;

/// Few enough to walk, many enough that two threads seldom meet.
const SHARDS: usize = if IS_MODELLED { 1 } else { u64::BITS as usize };

/// The most bytes of values that are sent home at once, and what each counts beside its own: more might not fit into
/// the session's window either.
const VALUES_HOME_BYTES_MAX: usize = 16 << 20;
const VALUE_HOME_WEIGHT: usize = 256;

/// So many compact resources are awake at once when a debtor's session has ended.
const WOKEN_MAX: usize = 256;

pub(super) struct Table<T: ResourceType> {
    resource_type: T,
    /// The capital that debtors and creditors compare when they meet.
    usual_capital: T::Credit,
    pub(super) context: Arc<DomainContext>,
    /// Apart in memory, so that two threads in two shards do not meet in one cache line.
    pub(super) shards: Vec<CachePadded<Mutex<Shard<T>>>>,
    /// How many resources there are: the limits need no exact number.
    pub(super) count: AtomicU64,
    /// How many of them are live.
    pub(super) live: AtomicU64,
    /// A bit for each shard that may have resources or memory, changed under that shard's lock: a sweep passes over the others.
    /// A hint, and so no step of a model.
    pub(super) filled: UnmodelledU64,
    /// Credit that goes home is queued, and may not have left.
    pub(super) has_unflushed: AtomicBool,
    /// How many were made for each debtor.
    quotas: Mutex<BTreeMap<PeerId, Quota>>,
    /// Lists of it that are being read.
    pub(super) walks: Walks,
}

/// The reason why a table has no such resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NoResource {
    /// There are too many.
    Crowded,
    /// What is said of it makes none.
    Unwelcome,
}

impl<T: ResourceType> Table<T> {
    pub(super) fn new(resource_type: T, context: Arc<DomainContext>) -> Self {
        let shards = (0..SHARDS).map(|_| CachePadded::new(Mutex::default()));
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
            walks: Walks::default(),
        }
    }

    /// The resource `key`; `None` where there are too many.
    pub(super) fn resource(&self, key: &ResourceKey) -> Option<Arc<Resource<T>>> {
        let most = self.context.resources_max as u64;
        self.resource_within(key, most, &[], || true).ok()
    }

    /// The same, however many there are: of what is lent something must be known. `debtors` are about to have something
    /// of it.
    pub(super) fn resource_at_any_rate(
        &self,
        key: &ResourceKey,
        debtors: &[PeerId],
    ) -> Option<Arc<Resource<T>>> {
        self.resource_within(key, u64::MAX, debtors, || true).ok()
    }

    /// The resource `key`. It is made if it is not here, `may_be_made`, and there are no more than `most`. `debtors` are
    /// about to be known there.
    fn resource_within(
        &self,
        key: &ResourceKey,
        most: u64,
        debtors: &[PeerId],
        may_be_made: impl FnOnce() -> bool,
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
            if !may_be_made() {
                return Err(NoResource::Unwelcome);
            }
            // Relaxed: a limit that is passed by a few does no harm.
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

    /// A resource that nothing is known of but the numbers of those that vanished; and who stands for those to whom all of
    /// it may be lent. The caller holds the shard's lock.
    fn fresh(
        &self,
        key: &ResourceKey,
        numbers: HighWaterMarks,
    ) -> (Arc<Resource<T>>, Option<PeerId>) {
        let owner = self.new_owner(key, numbers, || self.context.host.now());
        let absent = owner.loans().next().map(|(peer, _)| peer);
        let resource = self.resource_of(key, owner);
        // Under the shard's lock: whoever changes the routes changes them first, and then visits all shards.
        resource.on_new();
        if self.context.is_shut() {
            resource.shut_down();
        }
        if let Some(order) = self.context.wound_up_types.of(T::ID) {
            resource.wind_up(order, None);
        }
        (resource, absent)
    }

    fn resource_of(&self, key: &ResourceKey, owner: Owner<T>) -> Arc<Resource<T>> {
        let context = Arc::clone(&self.context);
        Resource::new(key.clone(), context, owner, &self.usual_capital)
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
            // Its fencing number went home with its last credit, and comes again with the next.
            let mut owner = Owner::debtor(settings, capital, 0, LoanId::default());
            owner.lend_above(loan);
            if !is_doubtful {
                owner.start_with_receipt();
            }
            return owner.with_policy(self.policy(key));
        };
        let mut owner = Owner::root(settings, capital, epoch, fence, loan);
        owner.set_policy(self.policy(key));
        let Some(tenure) = self.context.tenure() else {
            if is_doubtful {
                owner.doubt_value();
            }
            if grace {
                owner.lend_all_to_unknown(UNKNOWN);
            }
            return owner;
        };
        let now = now();
        match tenure.stance(now, T::ID, key) {
            // A new root is what gathering and a free opening come to.
            Stance::Active(MissingBook::Free) if loan.epoch <= epoch => {}
            Stance::Active(absent) => {
                owner.gather(epoch);
                let opening = self.opening_without_book(key, absent);
                // Nobody has asked for anything yet, so nothing is to be said.
                owner.activate(now, epoch, opening, &mut Effects::new());
            }
            Stance::Gathering | Stance::NotMine => {
                owner.gather(epoch);
                return owner;
            }
        }
        if is_doubtful {
            owner.doubt_value();
        }
        owner
    }

    fn policy(&self, key: &ResourceKey) -> Policy {
        let of_type = self.context.policies.get(&T::ID).copied();
        of_type
            .or_else(|| self.resource_type.policy(key))
            .unwrap_or(self.context.owner_settings.policy)
    }

    /// The resource in a place of a shard whose lock the caller holds.
    ///
    /// `seen` is the view by which the compact ones of that shard go.
    pub(super) fn wake(&self, place: &mut ShardEntry<T>, seen: u32) -> Arc<Resource<T>> {
        let compact = match place {
            ShardEntry::Live(resource, _) => return Arc::clone(resource),
            ShardEntry::Compact(compact, _) => compact,
        };
        let creditor = compact.book.owner.creditor();
        let link = creditor.and_then(|peer| self.context.routes().find_peer(peer).cloned());
        let resource = if creditor.is_some() && link.is_none() {
            // The session is over, and what was borrowed is lost.
            let numbers = HighWaterMarks::of_compact(&compact.book.owner);
            self.fresh(&compact.key, numbers).0
        } else {
            let (capital, policy) = (self.capital(&compact.key), self.policy(&compact.key));
            let owner = compact.book.restore(&self.context, capital, policy);
            let resource = self.resource_of(&compact.key, owner);
            resource.go_on(link, compact.book.age, seen);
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

    /// Visits all live resources, none of them under a shard's lock.
    pub(super) fn each_live(&self, mut f: impl FnMut(&Arc<Resource<T>>)) {
        for shard in &self.shards {
            let live = shard.lock().live();
            live.iter().for_each(&mut f);
        }
    }

    /// The same without those whose book is compact: nothing waits for them, and no value is known there.
    pub(super) fn each_awake(&self, mut f: impl FnMut(&Arc<Resource<T>>)) {
        self.each_live(|resource| {
            if resource.is_awake() {
                f(resource);
            }
        });
    }

    /// Visits all resources: the compact ones under their shard's lock, the live ones not.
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

    /// Visits all resources of one shard that know `peer` as a debtor, none of them under the shard's lock, and forgets it.
    /// The others stay as they are: they go on sleeping, and the reclaimer takes it for no use of them. Returns how many
    /// there were.
    fn forget_debtor(&self, shard: &Mutex<Shard<T>>, peer: PeerId) -> usize {
        let names = shard.lock().forget(peer);
        let mut count = 0;
        for names in names.chunks(WOKEN_MAX) {
            let (mut live, mut woken) = (Vec::new(), Vec::new());
            let mut locked = shard.lock();
            let seen = locked.seen;
            for &name in names {
                let known = locked.named(name);
                for place in known.filter(|place| place.concerns(peer, Concern::Known)) {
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

    /// Visits all resources in which a debtor waits, none of them under a shard's lock.
    fn each_awaited_by(&self, debtor: PeerId, f: impl FnMut(&Arc<Resource<T>>)) {
        let awaited = self
            .shards
            .iter()
            .flat_map(|shard| shard.lock().awaited_by(debtor));
        awaited.collect::<Vec<_>>().iter().for_each(f);
    }

    /// Wakes all resources of one shard, and visits them, not under its lock.
    fn each_of(&self, shard: usize, f: impl FnMut(&Arc<Resource<T>>)) {
        let all: Vec<_> = {
            let mut shard = self.shards[shard].lock();
            let seen = shard.seen;
            let all = shard.iter_mut().map(|place| self.wake(place, seen));
            all.collect()
        };
        all.iter().for_each(f);
    }

    pub(super) fn shard(&self, key: &ResourceKey) -> &Mutex<Shard<T>> {
        &self.shards[shard_of(key)]
    }

    /// Notes that a resource has come into its shard, whose lock the caller holds.
    fn note_filled(&self, key: &ResourceKey) {
        let bit = 1 << shard_of(key);
        // Relaxed, both: the shard's lock orders the changes of its bit.
        if self.filled.load(Ordering::Relaxed) & bit == 0 {
            self.filled.fetch_or(bit, Ordering::Relaxed);
        }
    }

    /// The resource that a message is about. Some make it, if there are not too many, nor too many of that debtor; then `is_made`
    /// says so.
    fn found_or_made(
        &self,
        from: PeerId,
        item: &Item,
        is_made: &Cell<bool>,
    ) -> Result<Arc<Resource<T>>, NoResource> {
        let is_debtors = matches!(item.message, Message::Want(_) | Message::Claim(_));
        let own = self.context.debtor_resources_max as u64;
        // Under a shard's lock: so nothing is counted anew there.
        let take = || self.quotas.lock().entry(from).or_default().take(own);
        let most = self.context.resources_max as u64;
        let debtors = if is_debtors { &[from][..] } else { &[] };
        let find = |is_full: &Cell<bool>| {
            self.resource_within(&item.key, most, debtors, || {
                let is_welcome = self.makes_a_resource(item);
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

    /// In how many resources a debtor has anything.
    fn resources_of(&self, debtor: PeerId) -> u64 {
        let shards = self.shards.iter();
        let counts = shards.map(|shard| shard.lock().count_of(debtor) as u64);
        counts.sum()
    }

    /// Returns whether this node lends it, as far as it knows: a member's lender only what the view gives it. What is said of the
    /// others went astray between two views, and is said again to whom it concerns.
    fn is_mine(&self, key: &ResourceKey) -> bool {
        let tenure = self.context.tenure();
        tenure.is_none_or(|tenure| tenure.is_mine(T::ID, key))
    }

    /// Only these make a resource: a want or a claim of a debtor, and a grant of the creditor, which must not get lost. Anything
    /// else about a resource that is not here is late, and says nothing.
    fn makes_a_resource(&self, item: &Item) -> bool {
        match item.message {
            Message::Want(_) => self.is_mine(&item.key),
            Message::Claim(_) => self.is_mine(&item.key),
            Message::Grant(_) => self.context.role() == Role::Debtor,
            _ => false,
        }
    }
}

/// The number of the shard of a name, from bits of its hash that place nothing within a shard.
fn shard_of(key: &ResourceKey) -> usize {
    ((key.hash() >> 32) % SHARDS as u64) as usize
}
