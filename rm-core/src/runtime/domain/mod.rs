//! The domain: one node's resources of all registered types.
//!
//! This file defines [`Domain`] and its handles. Each other file adds one group of operations to
//! it, such as message delivery ([`messages`]), session changes ([`sessions`]), [`failover`],
//! deadlock detection ([`deadlocks`]) and graceful [`shutdown`]. Operations that touch very many
//! resources run in [`batches`].

mod access;
mod batches;
mod capitals;
mod cooperation;
mod deadlocks;
mod failover;
mod forced_release;
mod inspect;
mod messages;
mod reconnect;
mod sessions;
pub(super) mod shutdown;

use core::fmt;
use core::ops::Deref;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use rm_process::Process;

use super::context::eviction::CacheBudget;
use super::context::release_reasons::Reasons;
use super::context::shutdown_report::{Drains, WoundUpTypes};
use super::context::timers::Jobs;
use super::context::{DomainContext, Silent};
use super::error::AcquireError;
use super::host::Host;
use super::resource::Resource;
use super::routing::lease_deadline::EndedSessions;
use super::routing::mismatch::ToldCapitals;
use super::routing::node_event::NodeEvent;
use super::routing::routes::Routes;
use super::settings::{DomainSettings, Role, UNKNOWN};
use super::stats::hot_keys::HotKeys;
use super::stats::totals::DomainCounters;
use super::table::Table;
use super::table::erased::AnyTable;
use crate::cluster::History;
use crate::id::{ResourceKey, Stamp, TypeId};
use crate::resource::ResourceType;
use crate::sync::{AtomicBool, AtomicU64, Mutex, Ordering};
use crate::time::Time;
use crate::timestamp::HybridClock;
use crate::view::View;

/// One node's resources of all registered types. Cheap to clone.
///
/// It is in use as long as a clone or a [`Handle`] of it lives. The thread that drops the last one tells the host
/// ([`Host::on_domain_dropped`]).
#[derive(Clone)]
pub struct Domain(Reference);

/// A reference to a domain.
#[derive(Clone)]
enum Reference {
    /// One that counts as a use. The count is the one of this `Arc`: each request clones it, so there is no other.
    User(Arc<User>),
    /// One of the node's own tasks, which is no use.
    Task(Arc<Tables>),
}

/// All users of a domain together: it is dropped with the last of them.
struct User {
    types: Arc<Tables>,
}

/// A reference to a domain that is not counted as a use of it: for the node's own tasks.
#[derive(Clone)]
pub struct WeakDomain {
    types: Weak<Tables>,
    /// Of a reference that counts as a use.
    user: Weak<User>,
}

/// The tables of a domain.
struct Tables {
    tables: BTreeMap<TypeId, Arc<dyn AnyTable>>,
    context: Arc<DomainContext>,
    drains: Drains,
    /// The work on very many resources that is under way.
    jobs: Jobs,
    is_used: AtomicBool,
}

impl Drop for User {
    fn drop(&mut self) {
        let types = &self.types;
        if types.context.is_inherited() {
            // The tables own every resource and the host, so none of them is ever dropped.
            core::mem::forget(Arc::clone(types));
            return;
        }
        // Release pairs with the acquire in `upgrade`.
        types.is_used.store(false, Ordering::Release);
        for table in types.tables.values() {
            table.return_values();
        }
        types.context.host.on_domain_dropped();
    }
}

impl WeakDomain {
    /// The domain, if it is still in use. The result, its clones and its handles are not counted as a use.
    #[must_use]
    pub fn upgrade(&self) -> Option<Domain> {
        let types = self.types.upgrade()?;
        // Acquire pairs with the release of the last user.
        let is_used = types.is_used.load(Ordering::Acquire);
        is_used.then_some(Domain(Reference::Task(types)))
    }

    /// The domain, if somebody uses it. This is a use as well: the domain lives on where it becomes the last one.
    #[must_use]
    pub fn upgrade_as_user(&self) -> Option<Domain> {
        let user = self.user.upgrade()?;
        Some(Domain(Reference::User(user)))
    }

    /// Hands over the wind-ups under way, also where the domain is no longer in use.
    pub(super) fn with_drains(&self, f: impl FnOnce(&DomainContext, &Drains)) {
        if let Some(types) = self.types.upgrade() {
            f(&types.context, &types.drains);
        }
    }
}

/// A resource, and the domain that keeps it in touch with the world.
#[derive(Clone, Debug)]
pub struct Handle<T: ResourceType> {
    resource: Arc<Resource<T>>,
    domain: Domain,
}

impl<T: ResourceType> Handle<T> {
    /// The domain it belongs to.
    #[must_use]
    pub const fn domain(&self) -> &Domain {
        &self.domain
    }
}

impl<T: ResourceType> Deref for Handle<T> {
    type Target = Resource<T>;

    fn deref(&self) -> &Resource<T> {
        &self.resource
    }
}

impl Domain {
    /// A domain without types.
    #[must_use]
    pub fn new(settings: DomainSettings, role: Role, host: Arc<dyn Host>) -> Self {
        let context = DomainContext {
            observer: host.observer(),
            host,
            process: Process::current(),
            name: settings.name,
            owner_settings: Arc::new(settings.owner),
            policies: settings.policies,
            timers: Arc::default(),
            priority_max: settings.priority_max,
            resources_max: settings.resources_max,
            debtor_resources_max: settings.debtor_resources_max,
            budget: CacheBudget {
                idle_time: settings.idle_time,
                resources: settings.cached_max as u64,
                bytes: settings.cached_bytes_max as u64,
            },
            batch: settings.batch.max(1),
            role: Mutex::new(role),
            routes: Mutex::new(Routes::default()),
            tenure: Mutex::new(None),
            good_until: AtomicU64::new(u64::MAX),
            has_suspended: AtomicBool::new(false),
            ended: Arc::new(EndedSessions::new()),
            stamps: Mutex::new(HybridClock::default()),
            seq: AtomicU64::new(0),
            is_shut: AtomicBool::new(false),
            wound_up_types: WoundUpTypes::default(),
            unknown: AtomicU64::new(0),
            tally: DomainCounters::default(),
            plain_notes: Mutex::default(),
            hot_keys: HotKeys::default(),
            reasons: Reasons::default(),
            silent: Silent::default(),
            told_capitals: ToldCapitals::default(),
            looks: Arc::default(),
            patrol: Mutex::default(),
        };
        let types = Tables {
            tables: BTreeMap::new(),
            context: Arc::new(context),
            drains: Drains::default(),
            jobs: Jobs::default(),
            is_used: AtomicBool::new(true),
        };
        let types = Arc::new(types);
        Self(Reference::User(Arc::new(User { types })))
    }

    /// Adds a resource type to the domain.
    ///
    /// # Panics
    /// If another type has its number, or the domain is already shared: types are registered at the start.
    #[must_use]
    pub fn with_type<T: ResourceType>(mut self, resource_type: T) -> Self {
        let table = Arc::new(Table::new(resource_type, Arc::clone(self.context())));
        let types = match &mut self.0 {
            Reference::User(user) => Arc::get_mut(user).map(|user| &mut user.types),
            Reference::Task(types) => Some(types),
        };
        let types = types.and_then(Arc::get_mut);
        let types = types.expect("types are registered before use");
        let former = types.tables.insert(T::ID, table);
        assert!(former.is_none(), "type {} is registered twice", T::ID.0);
        self
    }

    /// A reference that does not keep it alive.
    #[must_use]
    pub fn downgrade(&self) -> WeakDomain {
        let user = match &self.0 {
            Reference::User(user) => Arc::downgrade(user),
            Reference::Task(_) => Weak::new(),
        };
        WeakDomain {
            types: Arc::downgrade(self.types()),
            user,
        }
    }

    /// Returns `true` if the domain belongs to a process that this one was forked from.
    ///
    /// Requests then fail with [`AcquireError::Inherited`], and all guards are invalid. Dropping or
    /// stopping the domain has no effect on the parent.
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        self.context().is_inherited()
    }

    /// The resource `key` of a registered type.
    ///
    /// # Errors
    /// [`AcquireError::Refused`] where there are too many resources already, and
    /// [`AcquireError::Inherited`] in a forked child.
    ///
    /// # Panics
    /// If the type was not registered.
    pub fn resource<T: ResourceType>(&self, key: &ResourceKey) -> Result<Handle<T>, AcquireError> {
        if self.is_inherited() {
            return Err(AcquireError::Inherited);
        }
        let table = self
            .types()
            .tables
            .get(&T::ID)
            .and_then(|table| table.as_any().downcast_ref());
        let table: &Table<T> = table.expect("the type is registered");
        let resource = table.resource(key).ok_or(AcquireError::Refused)?;
        Ok(Handle {
            resource,
            domain: self.clone(),
        })
    }

    /// The wind-ups under way.
    pub(super) fn drains(&self) -> &Drains {
        &self.types().drains
    }

    /// The jobs under way.
    pub(super) fn jobs(&self) -> &Jobs {
        &self.types().jobs
    }

    /// The view that a debtor goes by.
    #[must_use]
    pub fn view(&self) -> Option<Arc<View>> {
        if self.is_inherited() {
            return None;
        }
        self.context().routes().view().cloned()
    }

    /// The leases of a former life have run out: what it may have lent is here again.
    #[doc(hidden)]
    pub fn end_grace(&self) {
        if let Role::Root { grace, .. } = &mut *self.context().role.lock() {
            *grace = false;
        }
        self.on_debtor_down(UNKNOWN);
    }

    /// A former life of this root may have known values, which are lost with it: until they are written again, all
    /// are doubtful. To be called before the domain is used.
    #[doc(hidden)]
    pub fn doubt_values(&self) {
        self.each(|table| table.doubt_values());
    }

    /// Sends home values that the creditor would doubt without this node, with the credit they came with: to be
    /// called before a goodbye. At most 16 MiB of them; the others will be doubtful.
    #[doc(hidden)]
    pub fn return_values(&self) {
        self.each(|table| table.return_values());
    }

    /// The root enters a new epoch.
    #[doc(hidden)]
    pub fn on_epoch(&self, new: u32) {
        if let Role::Root { epoch, .. } = &mut *self.context().role.lock() {
            *epoch = new.max(*epoch);
        }
        self.tell(NodeEvent::Epoch(new));
    }

    /// Returns whether the fencing numbers of this epoch run out somewhere.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_epoch(&self) -> bool {
        self.types()
            .tables
            .values()
            .any(|table| table.needs_epoch())
    }

    /// The node stops: its own holds are lost, its own requests denied, now and later. Nothing is granted any
    /// more, here or to debtors.
    pub fn shut_down(&self) {
        if self.is_inherited() {
            return;
        }
        // Release pairs with the acquire in `is_shut`: a resource made after this is shut from the start.
        self.context().is_shut.store(true, Ordering::Release);
        self.tell(NodeEvent::ShutDown);
        self.drains().stop_all();
    }

    /// Takes over another's highest stamp.
    #[doc(hidden)]
    pub fn observe_stamp(&self, stamp: Stamp) {
        self.context().stamps.lock().observe(stamp);
    }

    /// The stamps seen so far.
    #[doc(hidden)]
    #[must_use]
    pub fn stamps(&self) -> HybridClock {
        *self.context().stamps.lock()
    }

    /// The next time at which [`on_deadline`](Self::on_deadline) has something to do.
    #[doc(hidden)]
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        let expiry = self.context().routes().next_expiry();
        self.next_timer().into_iter().chain(expiry).min()
    }

    /// Returns the earliest deadline of a request or a job, ignoring leases.
    pub(crate) fn next_timer(&self) -> Option<Time> {
        self.context().timers.next()
    }

    /// Time has passed. Calling it early does nothing.
    #[doc(hidden)]
    pub fn on_deadline(&self, now: Time) {
        self.expire_leases(now);
        self.context().timers.run(now);
        self.look_for_deadlocks(now);
    }

    /// Evicts or compacts idle resources, and lets, at a debtor, credit go home that was not used for long or for which there
    /// is no room. To be called about once a second; one call looks at a bounded number of resources.
    #[doc(hidden)]
    pub fn sweep(&self) {
        let _ = self.sweep_once();
    }

    /// As [`sweep`](Self::sweep). Returns whether anything was used or moved since the last one: if not, the next may be later.
    #[doc(hidden)]
    pub fn sweep_once(&self) -> bool {
        let mut is_busy = false;
        self.each(|table| is_busy |= table.sweep());
        is_busy
    }

    pub(super) fn tables(&self) -> &BTreeMap<TypeId, Arc<dyn AnyTable>> {
        &self.types().tables
    }

    fn types(&self) -> &Arc<Tables> {
        match &self.0 {
            Reference::User(user) => &user.types,
            Reference::Task(types) => types,
        }
    }

    pub(super) fn context(&self) -> &Arc<DomainContext> {
        &self.types().context
    }

    pub(crate) fn type_ids(&self) -> impl Iterator<Item = TypeId> {
        self.types().tables.keys().copied()
    }

    pub(super) fn table(&self, type_id: TypeId) -> Option<&dyn AnyTable> {
        let table = self.types().tables.get(&type_id)?;
        (!self.is_inherited()).then_some(&**table)
    }

    pub(super) fn set_tenure_to(&self, tenure: Arc<History>) {
        *self.context().tenure.lock() = Some(tenure);
    }

    pub(super) fn set_good_until_to(&self, until: Time) {
        // Release pairs with the acquire in `is_suspended`.
        self.context()
            .good_until
            .store(until.as_nanos(), Ordering::Release);
    }

    /// Hands an event to all tables.
    pub(super) fn tell(&self, event: NodeEvent<'_>) {
        self.each(|table| table.on_event(event));
    }

    pub(super) fn each(&self, mut f: impl FnMut(&dyn AnyTable)) {
        if self.is_inherited() {
            return;
        }
        self.types().tables.values().for_each(|table| f(&**table));
    }
}

impl fmt::Debug for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Domain")
            .field("name", &self.context().name)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for WeakDomain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WeakDomain").finish_non_exhaustive()
    }
}
