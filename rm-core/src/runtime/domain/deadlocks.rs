//! Deadlock detection on one node: sends probes for requests that have been waiting, and forwards
//! the probes of other nodes.
//!
//! [`follow`] decides how to route a probe. This file provides it with the node's state.
//!
//! **Locking.** Each query locks one resource, only for the duration of that query. No lock is held
//! when a probe is sent or the denial of a victim begins.

use std::sync::Arc;

use super::Domain;
use crate::deadlock::follow;
use crate::deadlock::follow::{Ground, Obstacles, Older, Standing, Wait};
use crate::deadlock::{Circle, Look};
use crate::id::{Order, Party, PeerId, ResourceKey, Token};
use crate::resource::ResourceType;
use crate::runtime::context::transaction::Transaction;
use crate::runtime::context::transaction_state::TransactionState;
use crate::runtime::table::Table;
use crate::runtime::table::erased::AnyWaits;
use crate::runtime::trace;
use crate::runtime::unwind::shielded;
use crate::time::Time;

impl Domain {
    /// Creates a lock transaction, which enables deadlock detection for the requests that join it.
    /// See [`Transaction`].
    #[must_use]
    pub fn transaction(&self) -> Transaction {
        Transaction::new(self.context())
    }

    /// Handles a deadlock probe received from the peer `from`.
    #[doc(hidden)]
    pub fn on_look(&self, from: PeerId, look: Look) {
        self.take_look(Some(from), look);
    }

    /// Sends a deadlock probe for each request whose probe timer has expired.
    pub(super) fn look_for_deadlocks(&self, now: Time) {
        let mut is_first = false;
        for search in self.context().looks.take() {
            let standing = Here(self).standing(&search.transaction);
            let own = self.wait(&search.key, search.token, search.type_id);
            if let Some(wait) = own {
                let number = self.context().patrol.lock().next_number();
                self.take_look(None, follow::begin(number, &standing, &wait));
            }
            is_first |= search.arm(now);
        }
        if is_first {
            self.context().host.rearm();
        }
    }

    fn wait(&self, key: &ResourceKey, token: Token, type_id: crate::id::TypeId) -> Option<Wait> {
        self.table(type_id)?.wait(key, token)
    }

    fn take_look(&self, from: Option<PeerId>, look: Look) {
        let context = self.context();
        let now = context.host.now();
        let creditors = context.routes().peers();
        // A creditor has already charged its probes to their senders. Dropping some here would hit
        // all of those senders alike.
        let is_charged = from.is_some_and(|peer| creditors.contains(&peer));
        if !is_charged && !context.patrol.lock().may_examine(now, from) {
            return;
        }
        let mut out = Vec::new();
        let path = follow::follow(&Here(self), from, look, &mut out);
        out.retain(|(to, _)| {
            !creditors.contains(to) || context.patrol.lock().may_send_upstream(now, from)
        });
        context.tally.count_looks(out.len() as u64);
        for (to, look) in out {
            context.host.look(to, look);
        }
        let Some(path) = path else {
            return;
        };
        let type_name = |type_id| self.table(type_id).map_or("", |table| table.type_name());
        let circle = Arc::new(Circle::of(&path, type_name));
        // The first edge of the path belongs to the transaction that sent the probe.
        let Some(victim) = path.first() else {
            return;
        };
        let table = self.table(victim.type_id);
        if table.is_some_and(|table| table.deny_in_circle(&victim.key, victim.request, &circle)) {
            context.tally.count_victim();
            shielded(|| trace::on_deadlock(type_name(victim.type_id), victim, &circle));
        }
    }
}

/// This node's state, as seen by deadlock probes.
struct Here<'a>(&'a Domain);

impl Ground for Here<'_> {
    type Transaction = Arc<TransactionState>;

    fn obstacles(&self, from: Option<PeerId>, look: &Look) -> Obstacles<Self::Transaction> {
        let table = self.0.table(look.at().type_id);
        table.map_or_else(Obstacles::default, |table| table.in_the_way(from, look))
    }

    fn older(&self, look: &Look, request: Order) -> Older<Self::Transaction> {
        let table = self.0.table(look.at().type_id);
        table.map_or(Older::Gone, |table| table.older(look, request))
    }

    fn standing(&self, of: &Self::Transaction) -> Standing {
        let (given_back, searches) = of.present();
        let waits = searches
            .iter()
            .filter_map(|search| self.0.wait(&search.key, search.token, search.type_id));
        Standing {
            born: of.born,
            given_back,
            waits: waits.collect(),
        }
    }

    fn run_of(&self, peer: PeerId) -> Option<Party> {
        self.0.context().host.party(peer)
    }

    fn admits(&self, look: &Look, request: Order) -> bool {
        self.0.context().patrol.lock().admits(look, request)
    }

    fn admits_to(&self, look: &Look, to: PeerId, want: Option<&Order>) -> bool {
        self.0.context().patrol.lock().admits_to(look, to, want)
    }

    fn on_first_back(&self, look: &Look) -> bool {
        self.0.context().patrol.lock().on_first_back(look)
    }

    fn on_second_back(&self, look: &Look) -> bool {
        self.0.context().patrol.lock().on_second_back(look)
    }
}

impl<T: ResourceType> AnyWaits for Table<T> {
    fn in_the_way(&self, from: Option<PeerId>, look: &Look) -> Obstacles<Arc<TransactionState>> {
        self.find(&look.at().key)
            .map_or_else(Obstacles::default, |one| one.in_the_way(from, look))
    }

    fn older(&self, look: &Look, request: Order) -> Older<Arc<TransactionState>> {
        self.find(&look.at().key)
            .map_or(Older::Gone, |one| one.older(look, request))
    }

    fn wait(&self, key: &ResourceKey, token: Token) -> Option<Wait> {
        self.find(key)?.wait(token)
    }

    fn deny_in_circle(&self, key: &ResourceKey, request: Order, circle: &Arc<Circle>) -> bool {
        self.find(key)
            .is_some_and(|one| one.deny_in_circle(request, circle))
    }
}
