//! The domain's failover operations. A member's `Lender` decides when to
//! call them.
//!
//! **Invariant.** A resource is created under its shard's lock, according to the root assignment at
//! that moment. A change first updates the assignment and then visits all shards, so no resource
//! can miss the change.

use core::convert::Infallible;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use smallvec::SmallVec;

use super::Driver;
use crate::credit::{Credit, Opaque};
use crate::handover::history::{History, MissingLedger, RootStatus};
use crate::handover::report::{LEDGER_LOANS_MAX, PART_BYTES};
use crate::handover::summary::NameSummary;
use crate::id::{PeerId, ResourceKey, TypeId};
use crate::ledger::{CapitalDigest, Ledger, LedgerLoan, LoanHolder, Opening};
use crate::message::CREDIT_BYTES_MAX;
use crate::owner::{CompactOwner, Owner};
use crate::resource::{FIRST_CUSTOM_ID, ResourceType};
use crate::runtime::Host;
use crate::runtime::own_list::OwnList;
use crate::runtime::resource::Resource;
use crate::runtime::resource::debtor_index::DebtorRelation;
use crate::runtime::resource::erased::AnyResource;
use crate::runtime::table::Table;
use crate::runtime::table::erased::{
    FreezeLoans, IsAssignedHere, LenderTable, RemovedLedger, StoreLedger,
};
use crate::runtime::table::shard::{Shard, ShardEntry};
use crate::semaphore_limits::{CloseRequest, Limits, Verdict};
use crate::sync::{Mutex, Ordering};
use crate::time::Time;
use crate::value::Value;

impl<'a> Driver<'a> {
    /// Approximate number of resources that a job processes per batch.
    pub fn batch(self) -> usize {
        self.context().batch
    }

    /// Returns the clocks and send queues of the node.
    pub fn host(self) -> &'a dyn Host {
        &*self.0.context().host
    }

    /// Sends the messages that are queued for `peers`.
    pub fn flush(self, peers: impl IntoIterator<Item = PeerId>) {
        peers.into_iter().for_each(|peer| self.host().flush(peer));
    }

    /// Returns this member's borrower list. From now on, the domain records each loan in the list
    /// before it sends the loan to the debtor.
    pub fn list_borrowers(self) -> Arc<Mutex<OwnList>> {
        Arc::clone(self.context().own_list.get_or_init(Arc::default))
    }

    /// Calls `f` with the decisions about the limits of semaphores.
    pub fn with_limits<R>(self, f: impl FnOnce(&mut Limits) -> R) -> R {
        self.context().with_limits(f)
    }

    /// Answers another member's request to close a semaphore.
    pub fn on_close_request(self, request: &CloseRequest) -> Verdict {
        let type_id = self.with_limits(|limits| limits.type_id());
        let table = type_id.and_then(|type_id| self.table(type_id));
        table.map_or(Verdict::Undecided, |table| table.on_close_request(request))
    }

    /// Carries out the decisions about limits without waiting for the timer.
    pub fn run_due_limits(self) {
        self.each(|table| table.run_due_limits());
    }

    /// Returns the resources that `debtor` has borrowed or requested, or `None` if there are more
    /// than `limit`.
    pub fn names_used_by(self, debtor: PeerId, limit: usize) -> Option<Vec<ResourceKey>> {
        let mut keys = Vec::new();
        for (type_id, shard) in self.shards() {
            self.table(type_id)?.list_used(shard, debtor, &mut keys);
            if keys.len() > limit {
                return None;
            }
        }
        Some(keys)
    }

    /// Stores the view history, which determines the resources for which this node is the root. The
    /// history applies to resources created from now on.
    pub fn set_term(self, term: &History) {
        let term = Arc::new(term.clone());
        *self.context().term.lock() = Some(term);
    }

    /// Applies `change` to the stored history, which may lag behind the lender's.
    pub fn change_term(self, change: impl FnOnce(&mut History)) {
        if let Some(term) = &mut *self.context().term.lock() {
            change(Arc::make_mut(term));
        }
    }

    /// Allows lending only before `until`. If `until` is later than `now`, resources that had
    /// stopped lending resume in batches. A resource that is used before its batch runs resumes at
    /// that point.
    pub fn set_good_until(self, now: Time, until: Time) {
        // Release pairs with the acquire in `is_suspended`.
        let good_until = &self.context().good_until;
        good_until.store(until.as_nanos(), Ordering::Release);

        // Clear the flag only if lending can resume. Otherwise a later call would skip the job.
        let has_waited = || self.context().has_suspended.swap(false, Ordering::AcqRel);
        if now < until && has_waited() {
            self.run_by_shard(|table, shard| table.resume(shard));
        }
    }

    /// Resumes lending a resource whose name the host has [recorded](Host::record_name).
    pub fn resume(self, type_id: TypeId, key: &ResourceKey) {
        if let Some(resource) = self.find(type_id, key) {
            resource.resume();
        }
    }

    /// Schedules a batch job that reclaims the loans of the pseudo debtors in `peers`.
    pub fn on_debtors_down(self, peers: Vec<PeerId>) {
        if peers.is_empty() {
            return;
        }

        self.run_by_shard(move |table, shard| {
            let counts = peers.iter().map(|&peer| table.on_debtor_down(shard, peer));
            counts.sum()
        });
    }

    /// Schedules a batch job that reclaims the loans of `pseudo_debtor` that are outside `kept`.
    pub fn reclaim_outside(self, pseudo_debtor: PeerId, kept: NameSummary) {
        self.run_by_shard(move |table, shard| table.reclaim_outside(shard, pseudo_debtor, &kept));
    }

    /// Removes all resources that now belong to another root and passes their ledgers to `store`.
    /// Resources whose loans were still being recovered have no ledger and are simply dropped.
    pub fn give_up(
        self,
        is_mine: &IsAssignedHere<'_>,
        freeze: &FreezeLoans<'_>,
        store: &mut StoreLedger<'_>,
    ) {
        self.each(|table| table.give_up(is_mine, freeze, store));
    }

    /// Restores one resource from its previous root's ledger, and assigns the loans to the pseudo
    /// debtors in `peers`. If the ledger is unreadable, records all of the resource's credit as
    /// lent to `unknown` and returns `false`.
    pub fn open(
        self,
        type_id: TypeId,
        key: &ResourceKey,
        ledger: Ledger<Opaque>,
        peers: &[PeerId],
        unknown: PeerId,
    ) -> bool {
        let table = self.table(type_id);
        table.is_none_or(|table| table.open(key, ledger, peers, unknown))
    }

    /// Returns the types of the resources that were evicted while their value was possibly stale.
    pub fn doubted_types(self) -> impl Iterator<Item = TypeId> {
        let has_doubts = move |&type_id: &TypeId| {
            self.0
                .table(type_id)
                .is_some_and(|table| table.has_doubts())
        };
        self.0.type_ids().filter(has_doubts)
    }

    /// Returns the names of the lent resources of each type that has more than `limit` loans.
    pub fn loans_above(self, limit: u64) -> BTreeMap<TypeId, BTreeSet<ResourceKey>> {
        let names = |type_id| {
            let table = self.table(type_id)?;
            (table.totals().loans > limit).then(|| (type_id, table.lent_names()))
        };
        self.type_ids().filter_map(names).collect()
    }

    /// Returns the names of the resources that have no state worth keeping.
    #[cfg(feature = "testing")]
    pub fn idle_resources<T: ResourceType>(self) -> Vec<ResourceKey> {
        let Some(table) = self.typed_table::<T>(T::ID) else {
            return Vec::new();
        };

        let mut keys = Vec::new();
        table.each(|entry| {
            let is_idle = match entry {
                ShardEntry::Live(resource, _) => resource.with_owner(Owner::is_idle),
                ShardEntry::Compact(compact, _) => table.restore(compact).is_idle(),
            };
            keys.extend(is_idle.then(|| entry.key().clone()));
        });
        keys
    }

    /// Returns `true` if the type is registered.
    #[must_use]
    pub fn knows_type(self, type_id: TypeId) -> bool {
        self.table(type_id).is_some()
    }

    /// Resumes lending for the resources in one shard whose previous root sent no ledger. The view
    /// history `term` determines their initial state. Returns the number of resources examined.
    pub fn open_recovering(
        self,
        now: Time,
        term: &History,
        type_id: TypeId,
        shard: usize,
    ) -> usize {
        let table = self.table(type_id);
        table.map_or(0, |table| table.open_recovering(now, term, shard))
    }
}

impl<T: ResourceType> LenderTable for Table<T> {
    fn give_up(
        &self,
        is_mine: &IsAssignedHere<'_>,
        freeze: &FreezeLoans<'_>,
        store: &mut StoreLedger<'_>,
    ) {
        for shard in &self.shards {
            for entry in self.remove_reassigned(shard, is_mine) {
                if let Some(removed) = self.export(&entry, freeze) {
                    store((self.kind_id(), entry.key().clone()), removed);
                }
            }
        }
    }

    fn open(
        &self,
        key: &ResourceKey,
        ledger: Ledger<Opaque>,
        peers: &[PeerId],
        unknown: PeerId,
    ) -> bool {
        let capital = self.capital(key);

        let is_usable = match ledger.capital_digest {
            // Loans that were made under another capital say nothing about the free credit.
            Some(CapitalDigest::Assumed(digest)) => {
                ledger.loans.is_empty() || digest == Opaque::of(&capital).digest()
            }
            Some(CapitalDigest::Omitted(_)) => false,
            None => true,
        };

        let mut peers = peers.iter().copied();
        let decoded = ledger
            .try_map(|credit| credit.read::<T::Credit>())
            .map(|ledger| Opening::from_ledger(ledger, |_| peers.next().unwrap_or(unknown)))
            .ok()
            .filter(|opening| is_usable && opening.is_sound(&capital));
        let is_readable = decoded.is_some();

        // Without a usable ledger, any of the credit may be in use, so none of it is free.
        let opening = decoded.unwrap_or_else(|| {
            tracing::warn!(target: "rm_core::runtime::lending", kind = self.kind_name(), resource = %key, "cannot read a ledger received in a handover");
            Opening::unknown(unknown, capital)
        });

        // These loans already exist, so they must be recorded even beyond the resource limit.
        let debtors: Vec<_> = opening.loans.iter().map(|loan| loan.peer).collect();
        if let Some(resource) = self.resource_ignoring_limit(key, &debtors) {
            resource.open(opening);
            self.compact_again(self.shard(key), [resource].into());
        }
        is_readable
    }

    fn open_recovering(&self, now: Time, term: &History, shard: usize) -> usize {
        let shard = &self.shards[shard];
        let mut resources = self.live_or_expanded(shard, &CompactOwner::is_recovering);
        let examined = shard.lock().len();

        resources.retain(|resource| resource.is_recovering());
        for resource in &resources {
            let key = resource.key();
            if let RootStatus::Active(absent) = term.root_status(now, self.kind_id(), key) {
                // Index the loan first, because reclaiming visits only a debtor's indexed
                // resources.
                if let MissingLedger::Unknown(peer, _) = absent {
                    self.shard(key).lock().note_known(key, &[peer]);
                }
                resource.open(self.opening_without_ledger(key, absent));
            }
        }

        self.compact_again(shard, resources.into());
        examined
    }

    fn reclaim_outside(&self, shard: usize, pseudo_debtor: PeerId, kept: &NameSummary) -> usize {
        let mut lent = Vec::new();
        self.list_used(shard, pseudo_debtor, &mut lent);

        let outside = lent.iter().filter(|key| !kept.covers(key));
        for resource in outside.filter_map(|key| self.find(key)) {
            resource.on_debtor_down(pseudo_debtor);
            self.compact_again(&self.shards[shard], [resource].into());
        }
        lent.len()
    }

    fn list_used(&self, shard: usize, debtor: PeerId, names: &mut Vec<ResourceKey>) {
        self.shards[shard].lock().each_known_to(debtor, |entry| {
            if entry.concerns(debtor, DebtorRelation::Known) {
                names.push(entry.key().clone());
            }
        });
    }

    fn resume(&self, shard: usize) -> usize {
        let live = self.shards[shard].lock().live();
        live.iter().for_each(|resource| resource.resume());
        live.len()
    }

    fn lent_names(&self) -> BTreeSet<ResourceKey> {
        let mut names = BTreeSet::new();
        self.each(|entry| {
            if entry.totals().loans > 0 {
                names.insert(entry.key().clone());
            }
        });
        names
    }

    fn has_doubts(&self) -> bool {
        let mut shards = self.shards.iter();
        shards.any(|shard| shard.lock().numbers.is_doubtful)
    }
}

impl<T: ResourceType> Table<T> {
    /// Removes the resources of one shard that now belong to another root, and returns them.
    fn remove_reassigned(
        &self,
        shard: &Mutex<Shard<T>>,
        is_mine: &IsAssignedHere<'_>,
    ) -> Vec<ShardEntry<T>> {
        let mut shard = shard.lock();
        let was_possibly_stale = shard.numbers.is_doubtful;
        let removed = shard.extract(|entry| !is_mine(self.kind_id(), entry.key()));
        for entry in &removed {
            self.on_gone(&mut shard, entry);
        }

        // Removing a resource with a possibly stale value sets the shard's staleness flag, so
        // restore it. Each exported ledger has its own flag, and the resources that stay in the
        // shard must not be affected.
        shard.numbers.is_doubtful = was_possibly_stale;
        removed
    }

    /// Shuts down a resource that has left its shard, and returns its ledger. Returns `None` if the
    /// resource was still recovering its loans after a change of root.
    fn export(&self, entry: &ShardEntry<T>, freeze: &FreezeLoans<'_>) -> Option<RemovedLedger> {
        let resource = match entry {
            ShardEntry::Live(resource, _) => resource,
            // No caller can reach a compact resource, so there is nothing to shut down.
            ShardEntry::Compact(compact, _) => return ledger_of(&self.restore(compact), freeze),
        };

        resource.lend(|owner, _, fx| {
            if self.context.is_shut() {
                // A standalone server may hold the lock itself. A ledger cannot describe such
                // holds, so end them first.
                owner.shut_down(fx);
            }
            let removed = ledger_of(owner, freeze);
            owner.shut_down(fx);
            removed
        })
    }

    /// Returns the initial state for a resource that has no ledger.
    pub(crate) fn opening_without_ledger(
        &self,
        key: &ResourceKey,
        absent: MissingLedger,
    ) -> Opening<T::Credit> {
        match absent {
            _ if self.is_new_name(key) => Opening::free(),
            MissingLedger::Free => Opening::free(),
            MissingLedger::Doubtful => Opening {
                value: Some(Arc::new(Value::unknown())),
                ..Opening::free()
            },
            MissingLedger::Unknown(peer, _) => Opening::unknown(peer, self.capital(key)),
        }
    }
}

impl<T: ResourceType> Resource<T> {
    /// Activates the resource with the initial state `opening`, unless it is already active.
    fn open(&self, opening: Opening<T::Credit>) {
        let epoch = self.context().epoch();
        self.lend(|owner, now, fx| {
            if owner.is_recovering() {
                owner.activate(now, epoch, opening, fx);
            }
        });
    }
}

/// Encodes the ledger of `owner` for its successor. A recovering owner has none.
fn ledger_of<T: ResourceType>(owner: &Owner<T>, freeze: &FreezeLoans<'_>) -> Option<RemovedLedger> {
    if owner.is_recovering() {
        return None;
    }

    let capital = owner.capital();
    let mut debtors = SmallVec::<[_; 2]>::new();
    let mut ledger = owner.ledger(|peer| {
        let debtor = freeze(peer);
        debtors.push((peer, debtor));
        debtor.holder
    });
    let mut until = debtors.iter().map(|(_, debtor)| debtor.until).collect();
    let loans_max = owner.thresholds().ledger_loans_max.min(LEDGER_LOANS_MAX);
    collapse(&mut ledger, &mut until, capital, loans_max);

    // A merged loan has replaced the loans of all debtors.
    let holders = ledger.loans.iter().map(|loan| loan.lessee);
    let holders = holders.chain(core::iter::repeat(LoanHolder::Unknown));
    let omitted = (debtors.into_iter().zip(holders))
        .filter_map(|(debtor, holder)| (holder == LoanHolder::Unknown).then_some(debtor))
        .collect();

    let encode = |credit| Ok::<_, Infallible>(T::encode_credit(&credit, capital));
    let Ok(mut ledger) = ledger.try_map(encode);

    // The successor may define a custom type with another capital. The digest reveals that.
    let (type_id, _) = T::identity(capital);
    ledger.capital_digest =
        (type_id >= FIRST_CUSTOM_ID).then(|| CapitalDigest::Assumed(Opaque::of(capital).digest()));
    omit_large_capital(&mut ledger);
    Some(RemovedLedger {
        ledger,
        until,
        omitted,
    })
}

/// Omits the credit of a [merged](collapse) loan that covers a capital too large for a ledger. The
/// successor then also assumes that the whole capital is lent.
fn omit_large_capital(ledger: &mut Ledger<Opaque>) {
    if let [loan] = &mut ledger.loans[..]
        && loan.credit.0.len() > CREDIT_BYTES_MAX
    {
        ledger.capital_digest = Some(CapitalDigest::Omitted(loan.credit.digest()));
        loan.credit.0.clear();
    }
}

/// Upper bound on the encoded size of a loan, excluding its credit.
const LOAN_BYTES: usize = 64;

/// Merges a ledger's loans into one if they do not fit in one part of a handover report. The merged
/// loan has an unknown holder, and the latest of the expiry times `until`. If its credit is too large
/// to encode, it covers the whole capital instead.
fn collapse<C: Credit>(
    ledger: &mut Ledger<C>,
    until: &mut Vec<Time>,
    capital: &C,
    loans_max: usize,
) {
    let fits = |credit: &C| Opaque::of(credit).0.len() <= CREDIT_BYTES_MAX;
    let bytes = |loan: &LedgerLoan<C>| Opaque::of(&loan.credit).0.len() + LOAN_BYTES;
    let is_small = || ledger.loans.iter().map(bytes).sum::<usize>() <= PART_BYTES;
    if ledger.loans.len() <= loans_max
        && is_small()
        && ledger.loans.iter().all(|loan| fits(&loan.credit))
    {
        return;
    }

    let loans = core::mem::take(&mut ledger.loans);
    let add = |lent: C, loan: &LedgerLoan<C>| {
        let sum = lent.join(&loan.credit);
        sum.expect("the loans of a resource never add up to more than its capital")
    };
    let lent = loans.iter().fold(C::empty(), add);

    ledger.loans.push(LedgerLoan {
        lessee: LoanHolder::Unknown,
        credit: if fits(&lent) { lent } else { capital.clone() },
        id: Some(ledger.last_loan),
        is_granted: false,
        limit: loans.iter().map(|loan| loan.limit).max().unwrap_or(0),
    });
    *until = Vec::from_iter(until.iter().copied().max());
}
