//! The graceful shutdown of a resource: its stages, the requests that it admits, and its blockers.

use std::sync::Arc;

use super::{ClockPrecision, Resource, ResourceState};
use crate::credit::Credit as _;
use crate::id::{Order, Token};
use crate::owner::{Owner, ShutdownStage};
use crate::resource::{ResourceType, reported_mode};
use crate::runtime::context::DomainContext;
use crate::runtime::context::shutdown_report::{
    Draining, ShutdownBlocker, ShutdownBlockerKind, ShutdownReport,
};
use crate::runtime::resource::slots::Slots;

impl<T: ResourceType> Resource<T> {
    /// Advances a graceful shutdown to `stage`. `drain` is notified when the resource has completed
    /// that stage. Returns `true` if this produced any messages or other effects.
    pub(in crate::runtime) fn shut_down_gracefully(
        &self,
        order: Order,
        stage: ShutdownStage,
        drain: Option<&Arc<dyn Draining>>,
    ) -> bool {
        let mut transition = self.enter(ClockPrecision::Exact);
        let now = transition.now;
        let inner = &mut *transition.inner;
        let ResourceState {
            owner, slots, fx, ..
        } = inner;
        match stage {
            ShutdownStage::Announced => {
                owner.announce_shutdown(now, order, &|token| is_of_holder(slots, token), fx);
            }
            ShutdownStage::Started => owner.shut_down_gracefully(now, order, fx),
        }
        let is_busy = !fx.is_empty();

        // The owner does not notify a holder that another request already waits for.
        transition.after.wake.extend(inner.slots.take_watchers());

        // `leave` notifies the registered shutdowns.
        if let Some(drain) = drain
            && !inner.owner.is_shutdown_stage_complete()
        {
            drain.expect();
            inner.drains.push(Arc::clone(drain));
        }

        self.leave(transition);
        is_busy
    }

    /// Adds the blockers of this resource's graceful shutdown to `report`.
    pub(in crate::runtime) fn list_shutdown_blockers(
        &self,
        owner: &Owner<T>,
        report: &mut ShutdownReport,
    ) {
        let context = &self.context;
        let now = context.host.now();
        let entry = |what| ShutdownBlocker {
            type_id: self.kind_id(),
            type_name: self.kind_name(),
            key: self.key.clone(),
            what,
            node: context.name.clone(),
            label: String::new(),
            mode: String::new(),
            age: None,
        };

        let mut is_free = true;
        for (_, hold) in owner.holds() {
            is_free = false;
            let label = || hold.note.as_ref().map(|note| note.label.clone());
            let level = || owner.level_held(&hold.credit);
            report.push(|| ShutdownBlocker {
                label: label().unwrap_or_default(),
                mode: reported_mode::<T>(&self.key, &level(), owner.capital()).to_owned(),
                age: Some(now.since(hold.since)),
                ..entry(ShutdownBlockerKind::Held)
            });
        }

        for (peer, loan) in owner.loans() {
            is_free = false;
            report.push(|| ShutdownBlocker {
                node: context.host.peer_name(peer),
                mode: format!("{loan:?}"),
                ..entry(ShutdownBlockerKind::Lent)
            });
        }

        // Without holds or loans, only credit that has yet to be returned delays the shutdown.
        if is_free && !owner.is_root() && !owner.borrowed().is_empty() {
            report.push(|| entry(ShutdownBlockerKind::Returning));
        }
    }
}

impl<T: ResourceType> ResourceState<T> {
    /// Returns `true` if an announced shutdown admits the new request `token`. The shutdown then
    /// waits for this resource too.
    #[cold]
    pub(super) fn admit_in_shutdown(&mut self, context: &DomainContext, token: Token) -> bool {
        if !is_of_holder(&self.slots, token) {
            return false;
        }

        for drain in context.announced_drains.all() {
            if !self.drains.iter().any(|known| Arc::ptr_eq(known, &drain)) {
                drain.expect();
                self.drains.push(drain);
            }
        }
        true
    }
}

/// Returns `true` if the request `token` belongs to a lock transaction that holds a lock.
fn is_of_holder(slots: &Slots, token: Token) -> bool {
    let transaction = slots.transaction(token);
    transaction.is_some_and(|transaction| transaction.has_hold())
}
