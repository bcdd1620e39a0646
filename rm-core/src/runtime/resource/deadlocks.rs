//! Deadlock detection on one resource: finds the transactions that block a request, and denies the
//! victim.

use std::sync::Arc;

use super::{Resource, ResourceState};
use crate::deadlock::follow::{Older, ProbeBlockers, Wait};
use crate::deadlock::schedule::ProbeBackoff;
use crate::deadlock::{Cycle, Probe};
use crate::error::Denied;
use crate::id::{Order, PeerId, Token};
use crate::owner::effect::Effect;
use crate::owner::{Blocked, QueryOrigin};
use crate::resource::ResourceType;
use crate::runtime::context::transaction_state::{DeadlockSearch, TransactionState};
use crate::time::Time;

/// The type-erased resource operations for deadlock detection.
pub(in crate::runtime) trait AnyWaits {
    /// Returns the holders and waiters that definitely block the request that a deadlock probe is
    /// examining. `from` is the peer that sent the probe, or `None` for a local probe.
    fn find_blockers(&self, from: Option<PeerId>, probe: &Probe) -> ProbeBlockers<SharedState>;
    /// Returns the older request `request` if it blocks the request that a deadlock probe is
    /// examining.
    fn older(&self, probe: &Probe, request: Order) -> Older<SharedState>;
    /// Returns the wait-for edge of a local request, if it is still waiting.
    fn wait(&self, token: Token) -> Option<Wait>;
    /// Denies a request that is part of a deadlock. Returns `true` if the request was still
    /// waiting.
    fn deny_in_cycle(&self, request: Order, cycle: &Arc<Cycle>) -> bool;
}

/// The state of a lock transaction, which its requests and holds share.
type SharedState = Arc<TransactionState>;

impl<T: ResourceType> AnyWaits for Resource<T> {
    fn find_blockers(&self, from: Option<PeerId>, probe: &Probe) -> ProbeBlockers<SharedState> {
        let Ok(level) = probe.level.read_level::<T::Credit, T::Level>() else {
            return ProbeBlockers::default();
        };

        let inner = self.lock();
        let creditor = inner.owner.creditor();
        let blocked = Blocked {
            level: &level,
            want: probe.want,
            from: match from {
                Some(peer) if creditor == Some(peer) => QueryOrigin::Creditor,
                Some(peer) => QueryOrigin::Debtor(peer),
                None => QueryOrigin::Local,
            },
            turn: probe.turn(),
        };

        // A holder can continue the cycle only if its own transaction is waiting.
        let found = inner.owner.find_blockers(blocked, |token| {
            let holder = inner.slots.transaction(token)?;
            (probe.may_visit(holder.born) && holder.is_waiting()).then_some(holder.born)
        });

        let holds = found.holds.iter();
        let holders = holds.filter_map(|&token| inner.slots.transaction(token));
        let holders = holders.cloned().collect();
        self.unlock(inner);

        ProbeBlockers {
            holders,
            older: found.older.into_vec(),
            debtors: found.debtors,
            creditor: creditor.zip(found.want),
        }
    }

    fn older(&self, probe: &Probe, request: Order) -> Older<SharedState> {
        let Ok(level) = probe.level.read_level::<T::Credit, T::Level>() else {
            return Older::Gone;
        };

        self.locked(|inner| match inner.owner.requester_of(request) {
            Some(Err(peer)) => Older::Below(peer),
            Some(Ok(_)) => {
                let orders = request..probe.at().request;
                let tokens = inner.owner.older_conflicts(orders, &level);
                let waits = tokens.into_iter().filter_map(|token| {
                    let transaction = inner.slots.transaction(token).cloned();
                    Some((transaction, self.wait_of(inner, token)?))
                });
                Older::Here(waits.collect())
            }
            None => Older::Gone,
        })
    }

    fn wait(&self, token: Token) -> Option<Wait> {
        self.locked(|inner| self.wait_of(inner, token))
    }

    fn deny_in_cycle(&self, request: Order, cycle: &Arc<Cycle>) -> bool {
        self.input(|inner, now| {
            let Some(Ok(token)) = inner.owner.requester_of(request) else {
                return false;
            };

            // Canceling reports no outcome, so the denial is added here.
            let is_denied = inner.owner.cancel(now, token, &mut inner.fx);
            if is_denied {
                let circle = Arc::clone(cycle);
                let why = Denied::InCircle { circle };
                inner.fx.push(Effect::Deny { token, why });
            }
            is_denied
        })
    }
}

impl<T: ResourceType> Resource<T> {
    /// Like `wait`, for a caller that already holds the lock.
    fn wait_of(&self, inner: &ResourceState<T>, token: Token) -> Option<Wait> {
        let waiting = inner.owner.asked_by(token)?;
        Some(Wait {
            request: waiting.order,
            type_id: self.kind_id(),
            key: self.key.clone(),
            level: T::encode_level(waiting.level, &self.capital),
            note: waiting.note.cloned(),
        })
    }

    /// Adds a hold to a lock transaction, unless it already belongs to one.
    pub(in crate::runtime) fn join(&self, token: Token, transaction: &Arc<TransactionState>) {
        let mut inner = self.lock();
        if inner.slots.transaction(token).is_none() {
            inner.slots.join(token, transaction);
        }
        self.unlock(inner);
    }
}

impl<T: ResourceType> ResourceState<T> {
    /// Starts deadlock detection for a waiting request or conversion, if it belongs to a
    /// transaction. Returns `true` if the node's timer must be rearmed.
    pub(super) fn start_deadlock_search(
        &mut self,
        resource: &Resource<T>,
        token: Token,
        now: Time,
    ) -> bool {
        let Some(transaction) = self.slots.transaction(token) else {
            return false;
        };

        // A transaction with a hold or another request may already block others, so it probes
        // sooner.
        let is_conversion = self.owner.hold(token).is_some();
        let backoff = if is_conversion || transaction.has_several_members() {
            ProbeBackoff::EARLY
        } else {
            ProbeBackoff::REGULAR
        };

        let type_id = resource.kind_id();
        let (search, must_rearm) =
            DeadlockSearch::begin(transaction, type_id, &resource.key, token, backoff, now);
        self.slots.set_search(token, search);
        must_rearm
    }
}
