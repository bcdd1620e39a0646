//! A table's operations on the resources that depend on one session and its lease.
//!
//! # When a lease expires
//!
//! The debtor and the creditor act independently, and the debtor's deadline comes first.
//!
//! * **The debtor loses the credit.** Each live resource checks its own lease, marks its holds as
//!   lost and discards the borrowed credit (see
//!   [`lease_deadline`](crate::runtime::routing::lease_deadline)). A compact resource in a shard
//!   has no holders to notify. It checks the lease if it is expanded, and
//!   [`Table::take_borrowed`] removes it when the end of the session is reported.
//! * **The creditor reclaims the credit.** The host reports that the debtor's session has ended.
//!   [`Table::reclaim_from_debtor`] then ends that debtor's loans and requests, so that other
//!   waiters can be granted the credit.
//! * **A relay does both.** When it loses credit that it has lent, it never renews the leases of
//!   the affected debtors again. [`AnyLeases::review_loans`] finds those debtors.
//!
//! This file also returns idle credit on request, and saves and loads a relay's resources for a
//! handover to its successor.

use std::sync::Arc;

use super::Table;
use super::erased::AnyLeases;
use super::shard::{Shard, ShardEntry};
use crate::credit::Credit as _;
use crate::id::{LoanId, PeerId, ResourceKey};
use crate::item::Item;
use crate::message::Message;
use crate::owner::{CompactOwner, Owner};
use crate::resource::{Lending, ResourceType};
use crate::runtime::resource::Resource;
use crate::runtime::resource::debtor_index::DebtorRelation;
use crate::runtime::resource::erased::AnyResource;
use crate::runtime::routing::routes::LeaseReview;
use crate::runtime::table::erased::AnyTable as _;
use crate::sync::Mutex;

/// Maximum number of compact resources that are expanded at a time when a debtor's session ends.
const EXPANDED_MAX: usize = 256;

impl<T: ResourceType> AnyLeases for Table<T> {
    fn needs(&self, creditor: PeerId) -> bool {
        let needs_creditor = |entry: &ShardEntry<T>| match entry {
            ShardEntry::Live(resource, _) => resource.needs(creditor),
            ShardEntry::Compact(compact, _) => compact.ledger.owner.creditor() == Some(creditor),
        };

        let mut shards = self.shards.iter();
        shards.any(|shard| shard.lock().entries().any(needs_creditor))
    }

    fn return_idle(&self) -> bool {
        // Consumable credit cannot be reused once it is returned.
        if T::LENDING == Lending::Consumable {
            return true;
        }

        let mut has_orphans = false;
        let has_capacity = self.shards.iter().all(|shard| {
            let mut idle = self.live_or_expanded(shard, &CompactOwner::has_spare);
            idle.retain(|resource| {
                resource.with_owner(|owner| {
                    let has_spare = !owner.cached().is_empty();
                    // A loan cannot shrink until its new root has confirmed it.
                    has_orphans |= has_spare && owner.is_orphan();
                    has_spare
                })
            });

            // Stop at the first shard whose returns fill a send queue. The caller tries again.
            self.return_unused(idle, shard);
            self.flush_returns()
        });

        has_capacity && !has_orphans
    }

    fn recall_idle(&self, shard: usize) {
        let shard = &self.shards[shard];
        let resources = self.live_or_expanded(shard, &|owner| owner.debtors() > 0);
        for resource in &resources {
            for debtor in resource.debtors() {
                resource.recall_if_idle(Some(debtor), self.next_recall_number());
            }
        }
        self.compact_again(shard, resources.into());
    }

    fn review_loans(&self, leases: &mut [LeaseReview]) {
        let creditors: Vec<_> = leases.iter().map(|lease| Some(lease.link.peer)).collect();
        let is_lent = |owner: &CompactOwner<T::Credit>| {
            owner.debtors() > 0 && creditors.contains(&owner.creditor())
        };

        // A compact resource must be expanded if it has lent credit from such a session, because its
        // debtors depend on the lease too.
        for shard in &self.shards {
            for resource in self.live_or_expanded(shard, &is_lent) {
                resource.review_loans(leases);
            }
        }
    }

    fn give_up_loans(&self, reason: &Arc<str>) {
        for shard in &self.shards {
            for resource in &self.live_or_expanded(shard, &|_| true) {
                resource.give_up_loan(reason);
            }
        }
    }

    fn each_lent_to(&self, debtor: PeerId, f: &mut dyn FnMut(&ResourceKey, usize)) {
        let count_others = |owner: &Owner<T>| {
            let others = owner
                .waiting()
                .filter(|request| request.debtor != Some(debtor));
            owner.loan_id(debtor).map(|_| others.count())
        };

        for shard in &self.shards {
            shard.lock().each_known_to(debtor, |entry| {
                let waiting = match entry {
                    ShardEntry::Live(resource, _) => resource.with_owner(count_others),
                    // A compact resource has no waiters.
                    ShardEntry::Compact(compact, _) => {
                        compact.ledger.owner.lends_to(debtor).then_some(0)
                    }
                };
                if let Some(waiting) = waiting {
                    f(entry.key(), waiting);
                }
            });
        }
    }

    fn save(&self, saved: &mut Vec<(PeerId, Item)>) -> Option<LoanId> {
        let mut last_loan = LoanId::default();
        for shard in &self.shards {
            for resource in self.live_or_expanded(shard, &|_| true) {
                saved.extend(resource.save()?);
                last_loan = last_loan.max(resource.with_owner(Owner::last_lent));
            }

            // Include evicted resources. A debtor that remembers one of their loan IDs would reject
            // the successor's grants with lower IDs.
            last_loan = last_loan.max(shard.lock().numbers.loan);
        }

        // The sessions resume in the successor, so delivered fragments are not sent again.
        if let Some(buffers) = &self.fragments {
            saved.extend(buffers.lock().save(self.kind_id()));
        }
        Some(last_loan)
    }

    fn lend_above(&self, last: LoanId) {
        for shard in &self.shards {
            let marks = &mut shard.lock().numbers;
            marks.loan = marks.loan.max(last);
        }
    }

    fn load(&self, key: &ResourceKey, saved: &[(PeerId, Item)]) -> bool {
        // Trailing fragments belong to messages that had only partly arrived.
        let is_complete =
            |(_, item): &(PeerId, Item)| !matches!(item.message, Message::Fragment(_));
        let end = saved
            .iter()
            .rposition(is_complete)
            .map_or(0, |last| last + 1);
        let (complete, partial) = saved.split_at(end);

        let deliver =
            |(peer, item): &(PeerId, Item)| self.deliver(None, *peer, item.clone()).is_ok();
        if !partial.iter().all(deliver) {
            return false;
        }

        if complete.is_empty() {
            return true;
        }

        let resource = self.resource_ignoring_limit(key, &[]);
        let Some(resource) = resource.filter(|resource| resource.load(complete)) else {
            return false;
        };

        // Rebuild the debtor index. Without it, the end of a debtor's session would not reach this
        // resource.
        let mut shard = self.shard(key).lock();
        for (peer, item) in complete {
            if resource.concerns(*peer, DebtorRelation::Known) {
                shard.note(*peer, DebtorRelation::Known, key);
            }
            if let Message::Want(_) = item.message {
                shard.note(*peer, DebtorRelation::Waits, key);
            }
        }
        true
    }
}

impl<T: ResourceType> Table<T> {
    /// Removes a shard's compact resources whose credit was borrowed over the ended session with
    /// `creditor`. The caller must drop them after unlocking the shard.
    pub(super) fn take_borrowed(
        &self,
        shard: &mut Shard<T>,
        creditor: PeerId,
    ) -> Vec<ShardEntry<T>> {
        // A resource that is stored compactly in the shard has no holders to notify that its credit
        // is lost. If it stayed, the next session with the same peer would restore that credit.
        let lost = shard.extract(|entry| match entry {
            ShardEntry::Live(..) => false,
            ShardEntry::Compact(compact, _) => compact.ledger.owner.creditor() == Some(creditor),
        });

        for entry in &lost {
            self.on_gone(shard, entry);
        }
        lost
    }

    /// Reclaims the loans of `debtor` in one shard and discards its requests, because its session
    /// has ended. Returns the number of resources affected.
    ///
    /// Those resources are notified without holding the shard's lock. Other resources stay compact
    /// and are not marked as used.
    pub(super) fn reclaim_from_debtor(&self, shard: &Mutex<Shard<T>>, debtor: PeerId) -> usize {
        let names = shard.lock().forget(debtor);

        let mut count = 0;
        for batch in names.chunks(EXPANDED_MAX) {
            // Compact resources are included, because their loans would otherwise never end. The
            // debtor index may be stale, so check each entry.
            let mut affected = Vec::new();
            let mut locked = shard.lock();
            let view_epoch = locked.seen;
            for &name in batch {
                let entries = locked.named(name);
                let known = entries.filter(|entry| entry.concerns(debtor, DebtorRelation::Known));
                affected.extend(known.map(|entry| self.wake(entry, view_epoch)));
            }
            drop(locked);

            count += affected.len();
            affected
                .iter()
                .for_each(|resource| resource.on_debtor_down(debtor));

            // An agent's short-lived clients can leave resources faster than sweeps compact them.
            self.compact_again(shard, affected.into());
        }
        count
    }

    /// Returns the live resources of a shard, after expanding the compact ones for which
    /// `is_selected` returns `true`.
    pub(crate) fn live_or_expanded(
        &self,
        shard: &Mutex<Shard<T>>,
        is_selected: &dyn Fn(&CompactOwner<T::Credit>) -> bool,
    ) -> Vec<Arc<Resource<T>>> {
        let mut shard = shard.lock();
        let view_epoch = shard.seen;

        let entries = shard.iter_mut().filter(|entry| match entry {
            ShardEntry::Live(..) => true,
            ShardEntry::Compact(compact, _) => is_selected(&compact.ledger.owner),
        });
        entries.map(|entry| self.wake(entry, view_epoch)).collect()
    }
}
