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

use super::Domain;
use super::batches::{BatchJob, BatchProgress};
use crate::access::{Access, Allowance, Forbidden};
use crate::credit::Classes;
use crate::error::PeerMisbehaved;
use crate::id::{PeerId, ResourceKey, TypeId};
use crate::message::Message;
use crate::owner::{CompactOwner, level_in};
use crate::resource::ResourceType;
use crate::runtime::resource::Resource;
use crate::runtime::table::Table;
use crate::runtime::table::erased::AnyPermit;
use crate::runtime::table::shard::ShardEntry;
use crate::session::packet::Item;
use crate::sync::Mutex;

impl<T: ResourceType> AnyPermit for Table<T> {
    fn enforce(&self, shard: usize, late: &mut Vec<ResourceKey>) -> usize {
        self.each_that_may_lend_too_much(shard, |resource| {
            if resource.can_enforce() {
                resource.enforce();
            } else {
                late.push(resource.key().clone());
            }
        })
    }

    fn enforce_one(&self, key: &ResourceKey) -> bool {
        let resource = self.find(key);
        let is_late = resource
            .as_ref()
            .is_some_and(|resource| !resource.can_enforce());
        if !is_late {
            resource.iter().for_each(|resource| resource.enforce());
        }
        is_late
    }

    fn note_beyond_rules(&self, found: &mut BTreeSet<PeerId>) {
        self.each(|place| match place {
            ShardEntry::Live(resource, _) => {
                let allowance = |peer| {
                    self.context
                        .host
                        .allowance(peer, self.kind_id(), resource.key())
                };
                resource.with_owner(|owner| found.extend(owner.beyond(&allowance)));
            }
            ShardEntry::Compact(compact, _) => {
                compact.ledger.owner.any_loan(&mut |peer, loan| {
                    if !self.may_have(&compact.key, peer, (loan, compact.ledger.owner.classes())) {
                        found.insert(peer);
                    }
                    false
                });
            }
        });
    }
}

impl<T: ResourceType> Table<T> {
    /// Checks a debtor's request or claim against the access rules. Returns the access that the
    /// debtor is allowed, or the reason why the message is forbidden. Records nothing.
    pub(in crate::runtime) fn allowed(
        &self,
        from: PeerId,
        item: &Item,
    ) -> Result<Result<Access, Forbidden>, PeerMisbehaved> {
        if !matches!(item.message, Message::Want(_) | Message::Claim(_)) {
            // A debtor may always return credit or withdraw a request. Access rules do not apply to
            // a creditor's messages.
            return Ok(Ok(Access::Exclusive));
        }
        let host = &self.context.host;
        let allowance = host.allowance(from, self.kind_id(), &item.key);
        let may_have = match &allowance {
            Allowance::Everything => return Ok(Ok(Access::Exclusive)),
            Allowance::Shares(_) => Access::Share,
            Allowance::Nothing(why) => return Ok(Err(why.clone())),
        };
        let capital = self.capital(&item.key);
        let level = match &item.message {
            Message::Want(want) => want.level.read_level::<T::Credit, T::Level>(),
            Message::Claim(claim) => {
                let credit = claim.amount.read::<T::Credit>();
                credit.map(|credit| level_in::<T>(&credit, claim.classes, &capital))
            }
            _ => return Ok(Ok(may_have)),
        };
        let level = level.map_err(|_| PeerMisbehaved::MalformedCredit)?;
        let access = T::access(&level, &capital);
        Ok(match allowance.check(access) {
            Ok(()) => Ok(may_have),
            Err(why) => Err(why.clone()),
        })
    }

    /// Calls `f` for every resource in a shard, but skips idle (compacted) resources unless they
    /// have a loan that the access rules forbid. The shard's lock is not held during the calls.
    /// Returns the number of calls.
    fn each_that_may_lend_too_much(&self, shard: usize, f: impl FnMut(&Arc<Resource<T>>)) -> usize {
        let shard = &self.shards[shard];
        let (live, woken) = {
            let mut shard = shard.lock();
            let (live, seen) = (shard.live(), shard.seen);
            let concerned = shard.iter_mut().filter(|place| match place {
                ShardEntry::Live(..) => false,
                ShardEntry::Compact(compact, _) => {
                    self.lends_too_much(&compact.key, &compact.ledger.owner)
                }
            });
            let woken: Vec<_> = concerned.map(|place| self.wake(place, seen)).collect();
            (live, woken)
        };
        let count = live.len() + woken.len();
        live.iter().chain(&woken).for_each(f);
        self.compact_again(shard, woken.into());
        count
    }

    fn lends_too_much(&self, key: &ResourceKey, owner: &CompactOwner<T::Credit>) -> bool {
        owner.any_loan(&mut |peer, loan| !self.may_have(key, peer, (loan, owner.classes())))
    }

    fn may_have(
        &self,
        key: &ResourceKey,
        peer: PeerId,
        (loan, classes): (&T::Credit, Classes),
    ) -> bool {
        let capital = self.capital(key);
        let access = T::access(&level_in::<T>(loan, classes, &capital), &capital);
        let allowance = self.context.host.allowance(peer, self.kind_id(), key);
        allowance.check(access).is_ok()
    }
}

/// The job that applies new access rules to all resources.
struct Enforcing(Mutex<NotEnforced>);

/// The shards and resources to which the new access rules have not yet been applied.
#[derive(Default)]
struct NotEnforced {
    /// Shards that have not been processed yet.
    shards: Vec<(TypeId, usize)>,
    /// Resources whose debtors could not be notified yet.
    late: VecDeque<(TypeId, ResourceKey)>,
}

impl BatchJob for Enforcing {
    fn next_batch(&self, domain: &Domain) -> BatchProgress {
        let batch = domain.context().batch;
        let NotEnforced {
            mut shards,
            mut late,
        } = core::mem::take(&mut *self.0.lock());
        for _ in 0..late.len().min(batch) {
            let next = late.pop_front();
            late.extend(next.filter(|(type_id, key)| {
                let table = domain.table(*type_id);
                table.is_some_and(|table| table.enforce_one(key))
            }));
        }
        let mut done = 0;
        while done < batch
            && let Some((type_id, shard)) = shards.pop()
        {
            let mut more = Vec::new();
            let table = domain.table(type_id);
            done += table.map_or(0, |table| table.enforce(shard, &mut more));
            late.extend(more.into_iter().map(|key| (type_id, key)));
        }
        if shards.is_empty() && late.is_empty() {
            return BatchProgress::Done;
        }
        *self.0.lock() = NotEnforced { shards, late };
        BatchProgress::More
    }
}

impl Domain {
    /// Applies changed access rules ([`Host::allowance`](crate::runtime::Host::allowance)) to every
    /// resource, in batches.
    ///
    /// Waiting requests that the new rules forbid are denied. Debtors are asked to give up loans
    /// that exceed the rules, as with [`release`](Self::release).
    ///
    /// A debtor that does not respond keeps its loan. Call [`beyond_rules`](Self::beyond_rules)
    /// later to find such debtors.
    #[doc(hidden)]
    pub fn enforce(&self) {
        let left = NotEnforced {
            shards: self.shards(),
            late: VecDeque::new(),
        };
        self.run_job(Arc::new(Enforcing(Mutex::new(left))));
    }

    /// Returns the debtors that have more credit than the rules allow, because they have not
    /// returned what [`enforce`](Self::enforce) revoked. Visits every resource.
    #[doc(hidden)]
    #[must_use]
    pub fn beyond_rules(&self) -> BTreeSet<PeerId> {
        let mut found = BTreeSet::new();
        self.each(|table| table.note_beyond_rules(&mut found));
        found
    }
}
