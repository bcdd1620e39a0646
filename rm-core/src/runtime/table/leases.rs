//! A table's operations on the resources that depend on one session and its lease.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Table;
use super::erased::AnyLeases;
use super::shard::{Shard, ShardEntry};
use crate::credit::Credit as _;
use crate::id::{LoanId, PeerId, ResourceKey};
use crate::message::Message;
use crate::owner::{CompactOwner, Owner};
use crate::resource::{Lending, ResourceType};
use crate::runtime::resource::Resource;
use crate::runtime::resource::debtor_index::DebtorRelation;
use crate::runtime::routing::routes::CreditorLink;
use crate::runtime::table::erased::AnyTable as _;
use crate::session::packet::Item;
use crate::sync::Mutex;
use crate::time::Time;

impl<T: ResourceType> AnyLeases for Table<T> {
    fn needs(&self, creditor: PeerId) -> bool {
        let needs = |place: &ShardEntry<T>| match place {
            ShardEntry::Live(resource, _) => resource.needs(creditor),
            ShardEntry::Compact(compact, _) => compact.ledger.owner.creditor() == Some(creditor),
        };
        let mut shards = self.shards.iter();
        shards.any(|shard| shard.lock().places().any(needs))
    }

    fn return_idle(&self) -> bool {
        if T::LENDING == Lending::UsedUp {
            return true;
        }
        let mut has_orphans = false;
        let has_room = self.shards.iter().all(|shard| {
            let mut idle = self.live_or_woken(shard, &CompactOwner::has_spare);
            idle.retain(|resource| {
                resource.with_owner(|owner| {
                    let has_spare = !owner.cached().is_empty();
                    // A loan cannot shrink until its new root has confirmed it.
                    has_orphans |= has_spare && owner.is_orphan();
                    has_spare
                })
            });
            self.return_unused(idle, shard);
            self.flush_returns()
        });
        has_room && !has_orphans
    }

    fn review_loans(&self, link: &Arc<CreditorLink>, debtors: &mut BTreeSet<PeerId>) {
        let is_lent = |owner: &CompactOwner<T::Credit>| {
            owner.creditor() == Some(link.peer) && owner.debtors() > 0
        };
        for shard in &self.shards {
            for resource in self.live_or_woken(shard, &is_lent) {
                resource.review_loans(link, debtors);
            }
        }
    }

    fn borrowed_loan(&self, key: &ResourceKey) -> Option<LoanId> {
        self.find(key)?.with_owner(Owner::borrowed_loan)
    }

    fn lent_until(&self, key: &ResourceKey, loan: LoanId) -> Option<Time> {
        self.find(key)?.lent_until(loan)
    }

    fn each_lent_to(&self, debtor: PeerId, f: &mut dyn FnMut(&ResourceKey, usize)) {
        let waiting = |owner: &Owner<T>| {
            let others = owner.waiting().filter(|one| one.debtor != Some(debtor));
            owner.loan_id(debtor).map(|_| others.count())
        };
        for shard in &self.shards {
            shard.lock().each_known_to(debtor, |place| {
                let waiting = match place {
                    ShardEntry::Live(resource, _) => resource.with_owner(waiting),
                    ShardEntry::Compact(..) => {
                        place.concerns(debtor, DebtorRelation::Known).then_some(0)
                    }
                };
                if let Some(waiting) = waiting {
                    f(place.key(), waiting);
                }
            });
        }
    }

    fn save(&self, saved: &mut Vec<(PeerId, Item)>) -> Option<LoanId> {
        let mut last = LoanId::default();
        for shard in &self.shards {
            for resource in self.live_or_woken(shard, &|_| true) {
                saved.extend(resource.save()?);
                last = last.max(resource.with_owner(Owner::last_lent));
            }
            last = last.max(shard.lock().numbers.loan);
        }
        if let Some(buffers) = &self.fragments {
            saved.extend(buffers.lock().save(self.kind_id()));
        }
        Some(last)
    }

    fn lend_above(&self, last: LoanId) {
        for shard in &self.shards {
            let numbers = &mut shard.lock().numbers;
            numbers.loan = numbers.loan.max(last);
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
        let (saved, partial) = saved.split_at(end);
        let deliver =
            |(peer, item): &(PeerId, Item)| self.deliver(None, *peer, item.clone()).is_ok();
        if !partial.iter().all(deliver) {
            return false;
        }
        if saved.is_empty() {
            return true;
        }
        let resource = self.resource_ignoring_limit(key, &[]);
        let Some(resource) = resource.filter(|resource| resource.load(saved)) else {
            return false;
        };
        let mut shard = self.shard(key).lock();
        for (peer, item) in saved {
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
    /// Returns the live resources of a shard, after expanding the compact ones that `wanted`
    /// selects.
    fn live_or_woken(
        &self,
        shard: &Mutex<Shard<T>>,
        wanted: &dyn Fn(&CompactOwner<T::Credit>) -> bool,
    ) -> Vec<Arc<Resource<T>>> {
        let mut shard = shard.lock();
        let seen = shard.seen;
        let places = shard.iter_mut().filter(|place| match place {
            ShardEntry::Live(..) => true,
            ShardEntry::Compact(compact, _) => wanted(&compact.ledger.owner),
        });
        places.map(|place| self.wake(place, seen)).collect()
    }
}
