//! Enforcement of access rules on debtors. The rules are checked for each want (request for credit)
//! and each claim, and again whenever the rules change.
//!
//! **Invariant.** Credit that the current rules forbid never stays granted for long. A rule change
//! first increments the rules' generation number and then scans every resource. A request that was
//! checked against the old rules may reach its resource before or after the scan does. If it
//! arrives before, the scan finds it. If it arrives after, the new generation number causes it to
//! be checked again.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::batches::BatchProgress;
use super::{Domain, Driver};
use crate::access::{Access, Allowance, Forbidden};
use crate::credit::Classes;
use crate::error::PeerMisbehaved;
use crate::id::{PeerId, ResourceKey, TypeId};
use crate::item::Item;
use crate::message::Message;
use crate::owner::{CompactOwner, level_in};
use crate::resource::ResourceType;
use crate::runtime::host::check_level;
use crate::runtime::resource::Resource;
use crate::runtime::resource::erased::AnyResource;
use crate::runtime::table::Table;
use crate::runtime::table::erased::AnyPermit;
use crate::runtime::table::shard::ShardEntry;
use crate::sync::Mutex;

impl<T: ResourceType> AnyPermit for Table<T> {
    fn enforce(&self, shard: usize, late: &mut Vec<ResourceKey>) -> usize {
        self.each_that_may_lend_too_much(shard, |resource| {
            if !resource.try_enforce() {
                late.push(resource.key().clone());
            }
        })
    }

    fn note_beyond_rules(&self, found: &mut BTreeSet<PeerId>) {
        self.each(|entry| match entry {
            ShardEntry::Live(resource, _) => {
                let check = resource.access_check();
                resource.with_owner(|owner| found.extend(owner.beyond(&check)));
            }
            ShardEntry::Compact(compact, _) => {
                let owner = &compact.ledger.owner;
                owner.any_loan(&mut |peer, loan| {
                    if !self.may_have(&compact.key, peer, loan, owner.classes()) {
                        found.insert(peer);
                    }
                    // Never stop early, because every offending debtor must be found.
                    false
                });
            }
        });
    }
}

impl<T: ResourceType> Table<T> {
    /// Checks a debtor's request or claim against the access rules. Returns the access that the
    /// debtor is allowed, or the reason why the message is forbidden. Records nothing.
    ///
    /// A debtor with any restriction gets `Access::Share`, which limits its extra credit. On a
    /// path, such credit suffices only for the intention to read, which every debtor may have.
    pub(crate) fn allowed(
        &self,
        from: PeerId,
        item: &Item,
    ) -> Result<Result<Access, Forbidden>, PeerMisbehaved> {
        if !matches!(item.message, Message::Want(_) | Message::Claim(_)) {
            // A debtor may always return credit or withdraw a request. Access rules do not apply to
            // a creditor's messages.
            return Ok(Ok(Access::Exclusive));
        }

        let (host, type_id) = (&*self.context.host, self.kind_id());
        if host.allowance(from, type_id, &item.key) == Allowance::Everything {
            return Ok(Ok(Access::Exclusive));
        }
        if let Allowance::Nothing(why) = host.intention_allowance(from, type_id, &item.key) {
            return Ok(Err(why));
        }

        // The debtor may use only some modes, so the decision depends on the requested level.
        let capital = self.capital(&item.key);
        let level = match &item.message {
            Message::Want(want) => want.level.read_level::<T::Credit, T::Level>(),
            Message::Claim(claim) => {
                let credit = claim.amount.read::<T::Credit>();
                credit.map(|credit| level_in::<T>(&credit, claim.classes, &capital))
            }
            _ => return Ok(Ok(Access::Share)),
        };
        let level = level.map_err(|_| PeerMisbehaved::MalformedCredit)?;

        let checked = check_level::<T>(host, from, (type_id, &item.key), &level, &capital);
        Ok(checked.map(|()| Access::Share))
    }

    /// Calls `visit` for every resource in a shard, but skips idle (compacted) resources unless
    /// they have a loan that the access rules forbid. The shard's lock is not held during the
    /// calls. Returns the number of calls.
    fn each_that_may_lend_too_much(
        &self,
        index: usize,
        visit: impl FnMut(&Arc<Resource<T>>),
    ) -> usize {
        let shard = &self.shards[index];
        let (live, woken) = {
            let mut locked = shard.lock();
            let live = locked.live();
            let seen = locked.seen;
            let offending = locked.iter_mut().filter(|entry| match entry {
                ShardEntry::Live(..) => false,
                ShardEntry::Compact(compact, _) => {
                    self.lends_too_much(&compact.key, &compact.ledger.owner)
                }
            });
            let woken: Vec<_> = offending.map(|entry| self.wake(entry, seen)).collect();
            (live, woken)
        };

        let count = live.len() + woken.len();
        live.iter().chain(&woken).for_each(visit);
        self.compact_again(shard, woken.into());
        count
    }

    /// Returns `true` if the access rules forbid any loan of a compacted resource.
    fn lends_too_much(&self, key: &ResourceKey, owner: &CompactOwner<T::Credit>) -> bool {
        owner.any_loan(&mut |peer, loan| !self.may_have(key, peer, loan, owner.classes()))
    }

    /// Returns `true` if the access rules allow `peer` to have `loan`.
    fn may_have(
        &self,
        key: &ResourceKey,
        peer: PeerId,
        loan: &T::Credit,
        classes: Classes,
    ) -> bool {
        let capital = self.capital(key);
        let level = level_in::<T>(loan, classes, &capital);
        let resource = (self.kind_id(), key);
        check_level::<T>(&*self.context.host, peer, resource, &level, &capital).is_ok()
    }
}

/// The shards and resources to which the new access rules have not yet been applied.
#[derive(Default)]
struct NotEnforced {
    /// Shards that have not been processed yet.
    shards: Vec<(TypeId, usize)>,
    /// Resources whose debtors could not be notified yet.
    postponed: VecDeque<PostponedResource>,
}

/// A resource with a debtor whose send queue had no capacity for the revocation.
struct PostponedResource {
    type_id: TypeId,
    key: ResourceKey,
}

impl NotEnforced {
    /// Retries up to one batch of postponed resources. Those that fail again move to the back.
    fn retry_postponed(&mut self, domain: &Domain) {
        for _ in 0..self.postponed.len().min(domain.context().batch) {
            if let Some(resource) = self.postponed.pop_front()
                && let Some(found) = domain.find(resource.type_id, &resource.key)
                && !found.try_enforce()
            {
                self.postponed.push_back(resource);
            }
        }
    }

    /// Applies the rules to further shards, until about one batch of resources has been visited.
    fn enforce_shards(&mut self, domain: &Domain) {
        let mut visited = 0;
        while visited < domain.context().batch
            && let Some((type_id, shard)) = self.shards.pop()
        {
            let mut late = Vec::new();
            let table = domain.table(type_id);
            visited += table.map_or(0, |table| table.enforce(shard, &mut late));

            let postpone = |key| PostponedResource { type_id, key };
            self.postponed.extend(late.into_iter().map(postpone));
        }
    }
}

impl Driver<'_> {
    /// Applies changed access rules ([`Host::allowance`](crate::runtime::Host::allowance)) to every
    /// resource, in batches.
    ///
    /// Waiting requests that the new rules forbid are denied. Debtors are asked to give up loans
    /// that exceed the rules, as with [`release`](Self::release).
    ///
    /// A debtor that does not respond keeps its loan. Call [`beyond_rules`](Self::beyond_rules)
    /// later to find such debtors.
    pub fn enforce(self) {
        let remaining = Mutex::new(NotEnforced {
            shards: self.shards(),
            postponed: VecDeque::new(),
        });

        self.run_job(Box::new(move |domain| {
            // Take the work out of the mutex, so that no resource is locked under it.
            let mut work = core::mem::take(&mut *remaining.lock());
            work.retry_postponed(domain);
            work.enforce_shards(domain);

            if work.shards.is_empty() && work.postponed.is_empty() {
                return BatchProgress::Done;
            }
            *remaining.lock() = work;
            BatchProgress::More
        }));
    }

    /// Returns the debtors that have more credit than the rules allow, because they have not
    /// returned what [`enforce`](Self::enforce) revoked. Visits every resource.
    #[must_use]
    pub fn beyond_rules(self) -> BTreeSet<PeerId> {
        let mut found = BTreeSet::new();
        self.each(|table| table.note_beyond_rules(&mut found));
        found
    }
}
