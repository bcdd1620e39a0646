//! A table's input handlers, which dispatch messages and node events to the affected resources.

use core::cell::Cell;
use std::sync::{Arc, Weak};

use smallvec::SmallVec;

use super::capacity::Admission;
use super::{NoResource, RETURNED_VALUE_BYTES_MAX, RETURNED_VALUE_WEIGHT, Table};
use crate::credit::Opaque;
use crate::error::PeerMisbehaved;
use crate::id::{Order, PeerId, ResourceKey};
use crate::item::Item;
use crate::message::{Blockers, Message, Refusal};
use crate::modes::{Layout, ModeTable};
use crate::owner::ShutdownStage;
use crate::owner::features::size::too_large;
use crate::owner::{Owner, WaitingView};
use crate::resource::FIRST_CUSTOM_ID;
use crate::resource::ResourceType;
use crate::runtime::context::refusal_of;
use crate::runtime::context::shutdown_report::{Draining, ShutdownReport};
use crate::runtime::resource::Resource;
use crate::runtime::resource::debtor_index::DebtorRelation;
use crate::runtime::resource::erased::AnyResource;
use crate::runtime::routing::fragments;
use crate::runtime::routing::node_event::NodeEvent;
use crate::runtime::routing::routes::{Adoption, Connect};
use crate::runtime::stats::totals::Totals;
use crate::runtime::table::erased::{AnyLimits as _, AnyTable};
use crate::runtime::table::shard::{Shard, ShardEntry};
use crate::sync::Ordering;
use crate::time::Time;

impl<T: ResourceType> AnyTable for Table<T> {
    fn find_any(&self, key: &ResourceKey) -> Option<Arc<dyn AnyResource>> {
        Some(self.find(key)?)
    }

    fn deliver(
        &self,
        now: Option<Time>,
        from: PeerId,
        mut item: Item,
    ) -> Result<(), PeerMisbehaved> {
        if const { fragments::escape_of::<T>().is_some() } {
            match self.receive_growing(from, item)? {
                Some(complete) => item = complete,
                None => return Ok(()),
            }
        }

        // Read the generation before checking the rules, so that no change of the rules is missed.
        let is_request = matches!(item.message, Message::Want(_) | Message::Claim(_));
        let generation = is_request.then(|| self.context.host.rules_generation());
        let may_have = match self.allowed(from, &item)? {
            Ok(may_have) => may_have,
            Err(why) => {
                self.context.forbid(from, item, &why);
                return Ok(());
            }
        };

        // The access rules may change after this message was checked, and `enforce` may then
        // process the resource before the message reaches it.
        let has_new_rules =
            || generation.is_some_and(|checked| checked != self.context.host.rules_generation());

        // These three cases need no live resource. Each one changes nothing unless it applies.
        if self.lend_first(now, from, may_have, &item) {
            if has_new_rules()
                && let Some(resource) = self.find(&item.key)
            {
                resource.enforce();
            }
            self.free_capacity(from, Admission::Created);
            return Ok(());
        }
        if self.take_last_return(now, from, &item) || self.answer_first_read(from, &item) {
            self.run_due_limits();
            return Ok(());
        }

        let is_created = Cell::new(false);
        let admission = match self.find_or_create(from, &item, &is_created) {
            Ok(resource) => {
                let is_claim = matches!(item.message, Message::Claim(_) | Message::Claimed(_));
                let is_waiting =
                    resource.on_message(now, from, item.message, may_have, item.let_go)?;
                if is_waiting {
                    // The resource must be notified if the debtor's responsiveness changes.
                    let shard = self.shard(&item.key);
                    shard.lock().note(from, DebtorRelation::Waits, &item.key);
                }

                if has_new_rules() {
                    resource.enforce();
                }

                let is_first_request = is_created.get() && is_request;
                if is_claim || is_first_request || (!is_waiting && self.is_surplus(&resource)) {
                    // Compact the resource right away. Most resources are requested once and then
                    // stay with that debtor, and a burst outpaces the sweeps.
                    self.compact_again(self.shard(&item.key), SmallVec::from([resource]));
                }

                match is_created.get() {
                    true => Admission::Created,
                    false => Admission::Existing,
                }
            }
            Err(NoResource::LimitReached(limit)) => {
                self.warn_of_limit(Some(from), limit);
                self.refuse(from, item, Blockers::new());
                Admission::Refused
            }
            Err(NoResource::StaleMessage) => return Ok(()),
        };

        if is_request {
            self.free_capacity(from, admission);
        }
        self.run_due_limits();
        Ok(())
    }

    fn on_event(&self, event: NodeEvent<'_>) {
        let notify = |resource: &Arc<Resource<T>>| resource.on_event(event);

        // A debtor's responsiveness affects only its waiting requests.
        if let NodeEvent::DebtorHeard(peer) | NodeEvent::DebtorSilent(peer) = event {
            return self.each_awaited_by(peer, notify);
        }

        if let NodeEvent::CreditorDown(peer, _) = event {
            self.forget_fragments(peer);
        }

        for shard in &self.shards {
            let mut shard = shard.lock();

            // Compacted resources must be updated immediately only for a new view or a lost
            // creditor. They catch up on other events when they are expanded.
            let mut lost = Vec::new();
            if let NodeEvent::Adopted(adoption) = event {
                self.expand_moved(&mut shard, adoption);
            } else if let NodeEvent::CreditorDown(peer, _) = event {
                lost = self.take_borrowed(&mut shard, peer);
            }

            // Unlock first, because a notified resource may call wakers.
            let live = shard.live();
            drop((shard, lost));
            live.iter().for_each(notify);
        }
    }

    fn holds_over(&self, peer: PeerId) -> u64 {
        // Only a resource that is still allocated can have holds, although its state may be
        // compact.
        let resources = self.live_resources();
        resources.map(|resource| resource.holds_over(peer)).sum()
    }

    fn find_hold_over(&self, peer: PeerId) -> Option<Weak<dyn Connect>> {
        let mut resources = self.live_resources();
        let held = resources.find(|resource| resource.holds_over(peer) > 0)?;
        Some(Arc::<Resource<T>>::downgrade(&held))
    }

    fn on_debtor_down(&self, shard: usize, peer: PeerId) -> usize {
        self.quotas.lock().remove(&peer);
        self.forget_fragments(peer);
        self.reclaim_from_debtor(&self.shards[shard], peer)
    }

    fn shards(&self) -> usize {
        self.shards.len()
    }

    fn shut_down_gracefully(
        &self,
        shard: usize,
        order: Order,
        stage: ShutdownStage,
        drain: &Arc<dyn Draining>,
    ) -> usize {
        let mut affected = 0;
        for resource in &self.live_or_expanded(&self.shards[shard], &|_| true) {
            affected += usize::from(resource.shut_down_gracefully(order, stage, Some(drain)));
        }
        affected
    }

    fn shut_down_one_gracefully(&self, key: &ResourceKey, order: Order, drain: &Arc<dyn Draining>) {
        if let Some(resource) = self.find(key) {
            resource.shut_down_gracefully(order, ShutdownStage::Started, Some(drain));
        }
    }

    fn list_shutdown_blockers(&self, key: Option<&ResourceKey>, report: &mut ShutdownReport) {
        let add = |resource: Arc<Resource<T>>| {
            resource.with_owner(|owner| resource.list_shutdown_blockers(owner, report));
        };

        match key {
            Some(key) => self.find(key).into_iter().for_each(add),
            // A resource that is shutting down is never compacted.
            None => self.live_resources().for_each(add),
        }
    }

    fn count_wants(&self, of: Option<PeerId>) -> u64 {
        let mut wants = 0;
        let is_counted = |waiting: &WaitingView<'_, T::Level>| {
            let is_selected = |debtor| of.is_none_or(|selected| selected == debtor);
            waiting.debtor.is_some_and(is_selected)
        };
        let mut count = |resource: &Arc<Resource<T>>| {
            wants += resource.with_owner(|owner| owner.waiting().filter(is_counted).count() as u64);
        };

        match of {
            Some(debtor) => self.each_awaited_by(debtor, &mut count),
            // Compact ledgers have no waiters.
            None => self.awake_resources().for_each(|resource| count(&resource)),
        }
        wants
    }

    fn has_waiters(&self) -> bool {
        let mut resources = self.awake_resources();
        resources.any(|resource| resource.with_owner(|owner| owner.waiting().next().is_some()))
    }

    fn doubt_values(&self) {
        // Mark the shards first, so that a resource that is created during the scan is covered.
        for shard in &self.shards {
            shard.lock().numbers.is_doubtful = true;
        }

        for resource in self.live_resources() {
            resource.lend(|owner, _, _| {
                if owner.is_root() && owner.value().is_none() {
                    owner.doubt_value();
                }
            });
        }
    }

    fn return_values(&self) {
        let mut bytes_left = RETURNED_VALUE_BYTES_MAX;

        // On a debtor, a resource that has a written value is never compacted. An unknown value
        // need not be returned, because the creditor assumes it when the session ends.
        for resource in self.awake_resources() {
            let bytes = resource.unreturned_bytes();
            let weight = bytes.map(|bytes| bytes + RETURNED_VALUE_WEIGHT);
            if let Some(remaining) = weight.and_then(|weight| bytes_left.checked_sub(weight)) {
                bytes_left = remaining;
                resource.return_spare();
            }
        }
    }

    fn needs_epoch(&self) -> bool {
        // Skip compacted resources, which never need a new epoch for more fencing tokens.
        let mut resources = self.awake_resources();
        resources.any(|resource| resource.with_owner(Owner::needs_epoch))
    }

    fn sweep(&self) -> bool {
        self.walks.tidy(self.context.host.now());
        self.reclaim_all()
    }

    fn resource_count(&self) -> u64 {
        // Relaxed: the count is only a hint.
        self.count.load(Ordering::Relaxed)
    }

    fn live_count(&self) -> u64 {
        // Relaxed: the count is only a hint.
        self.live.load(Ordering::Relaxed)
    }

    fn type_name(&self) -> &'static str {
        self.kind_name()
    }

    fn capital_of(&self, key: &ResourceKey) -> Opaque {
        Opaque::of(&self.capital(key))
    }

    fn has_own_capital(&self, key: &ResourceKey) -> bool {
        self.capital(key) != self.usual_capital
    }

    fn modes(&self) -> ModeTable {
        T::layout(&self.usual_capital).map_or_else(ModeTable::default, Layout::table)
    }

    fn describe_capital(&self, key: &ResourceKey) -> String {
        match self.modes().names().collect::<Vec<_>>().join(", ").as_str() {
            "" => format!("{:?}", self.capital(key)),
            modes => format!("a table of the modes {modes}"),
        }
    }

    fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for shard in &self.shards {
            // Hold the shard's lock throughout. Otherwise a concurrently compacted resource would
            // not be counted.
            let shard = shard.lock();
            totals.add(&shard.totals);
            for entry in shard.entries() {
                totals.add(&entry.totals());
            }
        }
        totals
    }
}

impl<T: ResourceType> Table<T> {
    /// Prepares an item of a type whose credit can grow. Returns `None` if the item is a fragment
    /// or has been refused.
    fn receive_growing(
        &self,
        from: PeerId,
        mut item: Item,
    ) -> Result<Option<Item>, PeerMisbehaved> {
        if let (Some(escape), Some(buffers)) = (fragments::escape_of::<T>(), &self.fragments)
            && fragments::is_partial(&mut item, escape)
        {
            match buffers.lock().receive(from, item, escape)? {
                Some(complete) => item = complete,
                None => return Ok(None),
            }
        }

        // A custom decoder may have a size limit that an honest debtor's sums exceed.
        let is_rejected = T::ID >= FIRST_CUSTOM_ID
            && match &item.message {
                Message::Want(want) => want.level.read_level::<T::Credit, T::Level>().is_err(),
                Message::Claim(claim) => claim.amount.read::<T::Credit>().is_err(),
                _ => false,
            };
        if is_rejected {
            self.refuse(from, item, too_large());
            return Ok(None);
        }

        Ok(Some(item))
    }

    /// Refuses a request or a claim, or sends granted credit back.
    fn refuse(&self, from: PeerId, item: Item, blockers: Blockers) {
        if let Some(answer) = refusal_of(item, Refusal::Refused, blockers) {
            Resource::<T>::in_fragments(answer, |item| self.context.queue(from, item));
            self.context.host.flush(from);
        }
    }

    fn forget_fragments(&self, peer: PeerId) {
        if let Some(buffers) = &self.fragments {
            buffers.lock().forget(peer);
        }
    }

    /// Expands those compact resources in a shard that may have a different root in the new view.
    fn expand_moved(&self, shard: &mut Shard<T>, adoption: &Adoption) {
        // Expand with the previous epoch. A resource ignores a view that it has already seen.
        let view_epoch = core::mem::replace(&mut shard.seen, adoption.view.epoch());

        let has_moved = |entry: &ShardEntry<T>| {
            let ShardEntry::Compact(compact, _) = entry else {
                return false;
            };

            let creditor = compact.ledger.owner.creditor();
            let routes = self.context.routes();
            let link = creditor.and_then(|peer| routes.find_peer(peer));
            let root = adoption.view.root_id(self.kind_id(), entry.key());

            // After a skipped view, even an unchanged root may have moved away and back.
            link.is_some_and(|link| !adoption.is_next || Some(link.root) != root)
        };

        for entry in shard.iter_mut() {
            if has_moved(entry) {
                self.wake(entry, view_epoch);
            }
        }
    }
}
