//! Deadlock detection on one node: sends probes for requests that have been waiting, and forwards
//! the probes of other nodes.
//!
//! [`follow`] decides how to route a probe. This file provides it with the node's state.
//!
//! **Locking.** Each lookup of wait-for edges locks one resource, only for the duration of that
//! lookup. No lock is held when this code sends a probe or starts to deny a deadlock victim's
//! request.

use core::cell::Cell;
use std::sync::Arc;

use super::{Domain, Driver};
use crate::deadlock::follow;
use crate::deadlock::follow::{NodeView, Older, ProbeBlockers, TransactionSnapshot, Wait};
use crate::deadlock::schedule::ProbeSchedule;
use crate::deadlock::{Cycle, Link, Probe};
use crate::id::{Incarnation, Order, PeerId};
use crate::message::CREDIT_BYTES_MAX;
use crate::runtime::context::transaction::LockTransaction;
use crate::runtime::context::transaction_state::{DeadlockSearch, TransactionState};
use crate::runtime::trace;
use crate::runtime::unwind::shielded;
use crate::sync::MutexGuard;
use crate::time::Time;

impl Domain {
    /// Creates a lock transaction, which enables deadlock detection for the requests that join it.
    /// See [`LockTransaction`].
    #[must_use]
    pub fn lock_transaction(&self) -> LockTransaction {
        LockTransaction::new(self.context())
    }

    /// Sends deadlock probes for the requests whose probe timer has expired.
    pub(super) fn send_due_probes(&self, now: Time) {
        let context = self.context();
        let is_first = context.probes.send(now, &context.timers, |search| {
            let view = LocalView::new(self);
            let snapshot = view.standing(&search.transaction);
            if let Some(wait) = self.wait_of(search) {
                let number = search.transaction.next_probe_number(wait.request);
                self.handle_probe(&view, None, follow::begin(number, &snapshot, &wait));
            }
            view.steps.get()
        });

        if is_first {
            context.host.rearm();
        }
    }

    /// Returns the wait-for edge of a local request, if it is still waiting.
    fn wait_of(&self, search: &DeadlockSearch) -> Option<Wait> {
        self.find(search.type_id, &search.key)?.wait(search.token)
    }

    /// Follows a probe through this node, and forwards it to the next nodes. `from` is `None` for
    /// a probe that starts here.
    fn handle_probe(&self, view: &LocalView<'_>, from: Option<PeerId>, probe: Probe) {
        let context = self.context();
        let now = view.now;
        let creditors = context.routes().peers();

        // Do not rate-limit probes from a creditor, which has already applied a limit to each
        // original sender. Dropping probes here would penalize all of those senders
        // indiscriminately.
        let is_from_creditor = from.is_some_and(|peer| creditors.contains(&peer));
        if !is_from_creditor && !context.schedule.lock().may_examine(now, from) {
            return;
        }

        let mut outgoing = Vec::new();
        let cycle_path = follow::follow(view, from, probe, &mut outgoing);

        // A probe is never sent in fragments.
        outgoing.retain(|(_, probe)| probe.level.0.len() <= CREDIT_BYTES_MAX);

        // A creditor limits this node as a whole. One debtor's flood must not exhaust that budget,
        // or the creditor would drop the probes of the other debtors.
        outgoing.retain(|(to, _)| {
            !creditors.contains(to) || context.schedule.lock().may_send_upstream(now, from)
        });

        context.tally.count_probes(outgoing.len() as u64);
        for (to, probe) in outgoing {
            context.host.look(to, probe);
        }

        if let Some(path) = cycle_path {
            self.deny_victim(&path);
        }
    }

    /// Breaks a confirmed deadlock by denying the request that sent the probe.
    fn deny_victim(&self, path: &[Link]) {
        let type_name = |type_id| self.table(type_id).map_or("", |table| table.type_name());
        let cycle = Arc::new(Cycle::of(path, type_name));

        // The first wait-for edge in the probe's path belongs to the transaction that sent the
        // probe.
        let Some(victim) = path.first() else {
            return;
        };

        let resource = self.find(victim.type_id, &victim.key);
        if resource.is_some_and(|resource| resource.deny_in_cycle(victim.request, &cycle)) {
            self.context().tally.count_victim();
            shielded(|| trace::on_deadlock(type_name(victim.type_id), victim, &cycle));
        }
    }
}

impl Driver<'_> {
    /// Handles a deadlock probe received from the peer `from`.
    pub fn on_probe(self, from: PeerId, probe: Probe) {
        self.handle_probe(&LocalView::new(self.0), Some(from), probe);
    }
}

/// This node's state, as seen by deadlock probes.
struct LocalView<'a> {
    domain: &'a Domain,
    now: Time,
    /// The number of local requests that the probe has reached.
    steps: Cell<u32>,
}

impl<'a> LocalView<'a> {
    fn new(domain: &'a Domain) -> Self {
        Self {
            domain,
            now: domain.context().host.now(),
            steps: Cell::new(0),
        }
    }

    fn schedule(&self) -> MutexGuard<'_, ProbeSchedule> {
        self.domain.context().schedule.lock()
    }

    /// Counts a visit to a local request. Returns `false` if the budget for visits is exhausted.
    fn step(&self) -> bool {
        let steps = self.steps.replace(self.steps.get() + 1);
        self.schedule().may_step(self.now, steps)
    }
}

impl NodeView for LocalView<'_> {
    type Transaction = Arc<TransactionState>;

    fn obstacles(&self, from: Option<PeerId>, probe: &Probe) -> ProbeBlockers<Self::Transaction> {
        let resource = self.domain.find(probe.at().type_id, &probe.at().key);
        resource.map_or_else(ProbeBlockers::default, |resource| {
            resource.find_blockers(from, probe)
        })
    }

    fn older(&self, probe: &Probe, request: Order) -> Older<Self::Transaction> {
        let resource = self.domain.find(probe.at().type_id, &probe.at().key);
        resource.map_or(Older::Gone, |resource| resource.older(probe, request))
    }

    fn standing(&self, transaction: &Self::Transaction) -> TransactionSnapshot {
        let (releases, searches) = transaction.snapshot();
        let waits = searches.iter().filter_map(|one| self.domain.wait_of(one));
        TransactionSnapshot {
            born: transaction.born,
            given_back: releases,
            waits: waits.collect(),
        }
    }

    fn run_of(&self, peer: PeerId) -> Option<Incarnation> {
        self.domain.context().host.party(peer)
    }

    fn admits(&self, probe: &Probe, request: Order) -> bool {
        let is_new = self.schedule().admits(probe, request);
        is_new && self.step()
    }

    fn takes_over(&self, transaction: &Self::Transaction, number: u64) -> bool {
        transaction.takes_over(number) && self.step()
    }

    fn admits_to(&self, probe: &Probe, to: PeerId, want: Option<&Order>) -> bool {
        self.schedule().admits_to(probe, to, want)
    }

    fn on_first_back(&self, probe: &Probe) -> bool {
        self.schedule().on_first_back(probe)
    }

    fn on_second_back(&self, probe: &Probe) -> bool {
        self.schedule().on_second_back(probe)
    }
}
