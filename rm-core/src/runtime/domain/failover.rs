//! The domain's failover operations. A member's [`Lender`](crate::cluster::Lender) decides when to
//! call them.
//!
//! **Invariant.** A resource is created under its shard's lock, according to the root assignment at
//! that moment. A change first updates the assignment and then visits all shards, so no resource
//! can miss the change.

use core::cell::RefCell;
use core::convert::Infallible;
use std::sync::Arc;

use super::Domain;
use super::batches::ByShard;
use crate::cluster::{BOOK_LOANS_MAX, History, MissingBook, PART_BYTES, Stance};
use crate::credit::{Credit, Opaque};
use crate::id::{PeerId, ResourceKey, TypeId};
use crate::ledger::{Book, BookLoan, Lessee, Opening};
use crate::resource::ResourceType;
use crate::runtime::resource::Resource;
use crate::runtime::table::Table;
use crate::runtime::table::erased::{AnyTable, GivenUp, IsMine, LenderTable, Lessees};
use crate::sync::Ordering;
use crate::time::Time;
use crate::value::Value;

impl Domain {
    /// Approximate number of resources that a job processes per batch.
    pub(crate) fn batch(&self) -> usize {
        self.context().batch
    }

    /// Sets the root assignment that applies to resources created from now on.
    pub(crate) fn set_tenure(&self, tenure: &History) {
        self.set_tenure_to(Arc::new(tenure.clone()));
    }

    /// Forbids lending at or after `until`. If `until` is later than `now`, suspended resources
    /// resume in batches. A resource that is used before its batch runs resumes at that point.
    pub(crate) fn set_good_until(&self, now: Time, until: Time) {
        self.set_good_until_to(until);
        let has_waited = || self.context().has_suspended.swap(false, Ordering::AcqRel);
        if now < until && has_waited() {
            let resume = |table: &dyn AnyTable, shard| table.resume(shard);
            self.run_job_soon(Arc::new(ByShard::new(self, resume)));
        }
    }

    /// Schedules a batch job that reclaims the loans of disconnected debtors whose leases have
    /// expired.
    pub(crate) fn on_debtors_down(&self, peers: Vec<PeerId>) {
        if peers.is_empty() {
            return;
        }
        let take_back = move |table: &dyn AnyTable, shard| {
            let counts = peers.iter().map(|&peer| table.on_debtor_down(shard, peer));
            counts.sum()
        };
        self.run_job_soon(Arc::new(ByShard::new(self, take_back)));
    }

    /// Removes all resources that now belong to another root and returns their current ledgers.
    /// Resources that were not yet open are dropped.
    pub(crate) fn give_up(
        &self,
        is_mine: &IsMine<'_>,
        lessee: &mut dyn FnMut(PeerId) -> Lessee,
    ) -> Vec<GivenUp> {
        let lessee = RefCell::new(lessee);
        let mut books = Vec::new();
        self.each(|table| table.give_up(is_mine, &lessee, &mut books));
        books
    }

    /// Opens one resource from a ledger, assigning the loans to the pseudo debtors in `peers`. If
    /// the ledger is unreadable, records the entire capital as lent to `unknown` and returns
    /// `false`.
    pub(crate) fn open(
        &self,
        (type_id, key): (TypeId, &ResourceKey),
        book: Book<Opaque>,
        peers: &[PeerId],
        unknown: PeerId,
    ) -> bool {
        let table = self.table(type_id);
        table.is_none_or(|table| table.open(key, book, peers, unknown))
    }

    /// Returns the types for which a resource with a possibly stale value was evicted.
    pub(crate) fn doubted_types(&self) -> impl Iterator<Item = TypeId> {
        let has_doubts = |&type_id: &TypeId| self.table(type_id).is_some_and(|it| it.has_doubts());
        self.type_ids().filter(has_doubts)
    }

    /// Returns the types that have more than `most` loans.
    pub(crate) fn types_with_loans_above(&self, most: u64) -> Vec<TypeId> {
        let loans = |type_id| self.table(type_id).map_or(0, |table| table.totals().loans);
        self.type_ids().filter(|&id| loans(id) > most).collect()
    }

    /// Returns `true` if the type is registered.
    pub(crate) fn knows_type(&self, type_id: TypeId) -> bool {
        self.table(type_id).is_some()
    }

    /// Opens the recovering resources of one shard, using what is known about resources without a
    /// ledger. Returns the number of resources visited.
    pub(crate) fn open_gathering(
        &self,
        now: Time,
        tenure: &History,
        (type_id, shard): (TypeId, usize),
    ) -> usize {
        let table = self.table(type_id);
        table.map_or(0, |table| table.open_gathering(now, tenure, shard))
    }
}

impl<T: ResourceType> LenderTable for Table<T> {
    fn give_up(&self, is_mine: &IsMine<'_>, lessee: &Lessees<'_>, books: &mut Vec<GivenUp>) {
        for shard in &self.shards {
            let gone: Vec<_> = {
                let mut shard = shard.lock();
                let others = shard.keys().filter(|key| !is_mine(T::ID, key));
                let others: Vec<_> = others.cloned().collect();
                let (seen, is_doubtful) = (shard.seen, shard.numbers.is_doubtful);
                let gone = others.iter().filter_map(|key| {
                    let place = shard.find(key)?;
                    let resource = self.wake(place, seen);
                    let place = shard.remove(key)?;
                    self.on_gone(&mut shard, &place);
                    Some(resource)
                });
                let gone = gone.collect();
                // A ledger has its own possibly-stale flag, which must not spread to the resources
                // that stay in the shard.
                shard.numbers.is_doubtful = is_doubtful;
                gone
            };
            for resource in gone {
                if let Some((book, is_collapsed)) = resource.close_loan(lessee) {
                    books.push(GivenUp {
                        type_id: T::ID,
                        key: resource.key().clone(),
                        book,
                        is_collapsed,
                    });
                }
            }
        }
    }

    fn open(
        &self,
        key: &ResourceKey,
        book: Book<Opaque>,
        peers: &[PeerId],
        unknown: PeerId,
    ) -> bool {
        let capital = self.capital(key);
        let mut peers = peers.iter().copied();
        let opening = book
            .try_map(|credit| credit.read::<T::Credit>())
            .map(|book| Opening::of_book(book, |_| peers.next().unwrap_or(unknown)));
        let opening = opening.ok().filter(|opening| opening.is_sound(&capital));
        let is_readable = opening.is_some();
        let opening = opening.unwrap_or_else(|| {
            tracing::warn!(kind = T::NAME, resource = %key, "cannot read a ledger received in a handover");
            Opening::unknown(unknown, capital)
        });
        let debtors: Vec<_> = opening.loans.iter().map(|loan| loan.peer).collect();
        if let Some(resource) = self.resource_at_any_rate(key, &debtors) {
            resource.open(opening);
        }
        is_readable
    }

    fn open_gathering(&self, now: Time, tenure: &History, shard: usize) -> usize {
        let live = self.shards[shard].lock().live();
        for resource in live.iter().filter(|resource| resource.is_gathering()) {
            let key = resource.key();
            if let Stance::Active(absent) = tenure.stance(now, T::ID, key) {
                if let MissingBook::Unknown(peer, _) = absent {
                    self.shard(key).lock().note_known(key, &[peer]);
                }
                resource.open(self.opening_without_book(key, absent));
            }
        }
        live.len()
    }

    fn resume(&self, shard: usize) -> usize {
        let live = self.shards[shard].lock().live();
        live.iter().for_each(|resource| resource.resume());
        live.len()
    }

    fn has_doubts(&self) -> bool {
        let mut shards = self.shards.iter();
        shards.any(|shard| shard.lock().numbers.is_doubtful)
    }
}

impl<T: ResourceType> Table<T> {
    /// Returns the initial state for a resource that has no ledger.
    pub(in crate::runtime) fn opening_without_book(
        &self,
        key: &ResourceKey,
        absent: MissingBook,
    ) -> Opening<T::Credit> {
        match absent {
            MissingBook::Free => Opening::free(),
            MissingBook::Doubtful => Opening {
                value: Some(Arc::new(Value::unknown())),
                ..Opening::free()
            },
            MissingBook::Unknown(peer, _) => Opening::unknown(peer, self.capital(key)),
        }
    }
}

impl<T: ResourceType> Resource<T> {
    /// Shuts down the resource's owner so that it makes no further decisions. If the resource was
    /// open, returns its ledger and whether the loans were collapsed.
    fn close_loan(&self, lessee: &Lessees<'_>) -> Option<(Book<Opaque>, bool)> {
        let mut book = None;
        self.lend(|owner, _, fx| {
            if self.context().is_shut() {
                // A standalone server has holds of its own, which a ledger cannot describe.
                owner.shut_down(fx);
            }
            if !owner.is_gathering() {
                let found = owner.book(|peer| (lessee.borrow_mut())(peer));
                let (found, is_collapsed) = collapse(found);
                let opaque = found.try_map(|credit| Ok::<_, Infallible>(Opaque::of(&credit)));
                book = opaque.ok().map(|book| (book, is_collapsed));
            }
            owner.shut_down(fx);
        });
        book
    }

    /// Returns `true` if the resource is recovering and has not been opened yet. A compact resource
    /// is never recovering.
    fn is_gathering(&self) -> bool {
        self.is_awake() && self.with_owner(|owner| owner.is_gathering())
    }

    /// Opens the resource unless it is already open.
    fn open(&self, opening: Opening<T::Credit>) {
        let epoch = self.context().epoch();
        self.lend(|owner, now, fx| {
            if owner.is_gathering() {
                owner.activate(now, epoch, opening, fx);
            }
        });
    }

    fn resume(&self) {
        // Any input makes the owner check whether it may lend again.
        self.lend(|_, _, _| {});
    }
}

/// Upper bound on the encoded size of a loan, excluding its credit.
const LOAN_BYTES: usize = 64;

/// Merges a ledger's loans into a single loan with an unknown holder if they are too numerous or do
/// not fit in one part of a report. Returns the ledger and whether the loans were merged.
fn collapse<C: Credit>(mut book: Book<C>) -> (Book<C>, bool) {
    let bytes = |loan: &BookLoan<C>| Opaque::of(&loan.credit).0.len() + LOAN_BYTES;
    let is_small = || book.loans.iter().map(bytes).sum::<usize>() <= PART_BYTES;
    if book.loans.len() <= BOOK_LOANS_MAX && is_small() {
        return (book, false);
    }
    let loans = core::mem::take(&mut book.loans);
    let sum = |lent: C, loan: &BookLoan<C>| {
        let sum = lent.join(&loan.credit);
        sum.expect("the loans of a resource never add up to more than its capital")
    };
    book.loans.push(BookLoan {
        lessee: Lessee::Unknown,
        credit: loans.iter().fold(C::empty(), sum),
        id: book.last_loan,
        limit: loans.iter().map(|loan| loan.limit).max().unwrap_or(0),
    });
    (book, true)
}
