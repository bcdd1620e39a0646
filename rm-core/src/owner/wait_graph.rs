//! An owner's wait-for graph, for diagnostics. It is computed from the ledger on demand, and never
//! affects decisions.
//!
//! A request can be blocked in two ways. First, a *holder* or *debtor* may have credit that it
//! needs. As in `balance`, that credit is attributed to the oldest request that needs it, and newer
//! requests wait behind that one. Second, a conflicting *older request* may have reserved the free
//! credit (its barrier pin).
//!
//! **Limits.** Only the oldest [`ITEMS_MAX`] requests and recall entries are examined, because
//! newer ones wait behind them anyway. Each is compared with the others and with up to
//! [`HOLDS_MAX`] holds. No work is done if nothing is waiting.

use std::sync::Arc;

use super::walk::Walk;
use super::{Owner, Requester, Waiting};
use crate::credit::{Credit, Level};
use crate::effect::Conflict;
use crate::id::{Note, Order, PeerId, Token};
use crate::inspect::EDGES_MAX;
use crate::resource::{Lending, ResourceType};

/// Maximum number of waiting requests and recall entries to examine.
const ITEMS_MAX: usize = 64;

/// Maximum number of holds to examine.
const HOLDS_MAX: usize = 32;

/// A list of requests, identified by their ordering keys.
pub(crate) type Orders = Vec<Order>;

/// The edges of the wait-for graph at one owner.
#[derive(Clone, Debug, Default)]
pub(crate) struct WaitGraph {
    /// Maps each blocked request to the older requests that it waits behind. Transitive edges are
    /// omitted.
    behind: Vec<(Order, Orders)>,
    /// Each blocking hold, with the requests that it blocks.
    holds: Vec<(Token, Orders)>,
}

impl WaitGraph {
    /// Returns the older requests that directly block the request `order`.
    pub(crate) fn behind(&self, order: Order) -> Orders {
        let found = self.behind.iter().find(|(of, _)| *of == order);
        found.map_or_else(Orders::new, |(_, orders)| orders.clone())
    }

    /// Returns the requests that are waiting for the credit of `hold`.
    pub(crate) fn wanting(&self, hold: Token) -> Orders {
        let found = self.holds.iter().find(|(of, _)| *of == hold);
        found.map_or_else(Orders::new, |(_, orders)| orders.clone())
    }
}

/// A vertex of the wait-for graph. It is either a waiting request or an entry in the creditor's
/// recall, which represents a request on another node.
enum WaitVertex<'a, T: ResourceType> {
    Request(&'a Waiting<T::Level>),
    Step(Order, &'a T::Credit),
}

impl<T: ResourceType> WaitVertex<'_, T> {
    const fn order(&self) -> Order {
        match self {
            Self::Request(waiting) => waiting.order,
            Self::Step(order, _) => *order,
        }
    }
}

impl<T: ResourceType> Owner<T> {
    /// Returns the oldest requests that wait in this queue, followed by the requests for which the
    /// creditor is recalling credit. `try` requests are left out.
    pub(crate) fn known_waiters(&self) -> impl Iterator<Item = Conflict> {
        let queued = self.waiting.iter().filter(|item| !item.try_only);
        let queued = queued.map(|item| (item.order, &item.note)).take(ITEMS_MAX);
        let steps = self.recall.iter().map(|recalled| &recalled.step);
        let remote = steps.filter(|step| !step.try_only);
        let all = queued.chain(remote.map(|step| (step.order, &step.note)));
        all.map(|(order, note)| Conflict {
            order,
            note: note.clone(),
        })
    }

    /// Replaces the description of a hold. Does nothing if the token has no hold.
    pub(crate) fn set_note(&mut self, token: Token, note: Arc<Note>) {
        if let Some(hold) = self.holds.get_mut(token) {
            hold.note = Some(note);
        }
    }

    /// Computes the wait-for graph of this owner.
    pub(crate) fn wait_graph(&self) -> WaitGraph {
        // Consumable credit is never returned, so no request waits for a holder or for an older
        // request.
        if T::LENDING == Lending::UsedUp {
            return WaitGraph::default();
        }
        let items = self.items();
        if items.is_empty() {
            return WaitGraph::default();
        }
        let holds = self.blocking_holds(&items);
        // Convert each requested amount to a part of the resource's total credit.
        let asked = items.iter().map(|item| match item {
            WaitVertex::Request(waiting) => waiting.level.draw(&self.capital),
            WaitVertex::Step(_, keep) => self.recalled_by(keep).draw(&self.capital),
        });
        let asked: Vec<T::Credit> = asked.collect();
        // For each vertex, a bit mask of the older vertices that block it directly or transitively.
        let mut in_front: Vec<u64> = Vec::with_capacity(items.len());
        let mut behind = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let mut known = 0_u64;
            let mut orders = Orders::new();
            for older in (0..index).rev() {
                let is_known = known & (1 << older) != 0;
                if is_known || !asked[index].conflicts(&asked[older], &self.capital) {
                    continue;
                }
                known |= 1 << older | in_front[older];
                if orders.len() < EDGES_MAX {
                    orders.push(items[older].order());
                }
            }
            in_front.push(known);
            if !orders.is_empty() {
                behind.push((item.order(), orders));
            }
        }
        WaitGraph { behind, holds }
    }

    /// Returns the requests on whose behalf credit was recalled from `peer` and has not been
    /// returned yet.
    pub(crate) fn debtor_wanted_by(&self, peer: PeerId) -> Orders {
        let steps = self.debtors.get(peer).map(|debtor| &debtor.sent);
        let steps = steps.into_iter().flatten().take(EDGES_MAX);
        steps.map(|step| step.order).collect()
    }

    /// Returns the waiting requests and the entries of the creditor's recall, in request order.
    fn items(&self) -> Vec<WaitVertex<'_, T>> {
        let requests = self.waiting.iter().take(ITEMS_MAX).map(WaitVertex::Request);
        let steps = self.recall.iter().take(ITEMS_MAX);
        let steps =
            steps.map(|recalled| WaitVertex::Step(recalled.step.order, &recalled.step.keep));
        let mut items: Vec<_> = requests.chain(steps).collect();
        items.sort_by_key(WaitVertex::order);
        items.truncate(ITEMS_MAX);
        items
    }

    /// Returns the holds whose credit is needed by the waiting `items`. Each part of a hold is
    /// attributed to the oldest item that needs it.
    fn blocking_holds(&self, items: &[WaitVertex<'_, T>]) -> Vec<(Token, Orders)> {
        let mut walk = Walk::new(self);
        let mut owed = T::Level::of(&T::Credit::empty());
        let mut left: Vec<(Token, T::Credit, Orders)> = (self.holds.iter().take(HOLDS_MAX))
            .map(|(token, hold)| (token, hold.credit.clone(), Orders::new()))
            .collect();
        for item in items {
            let (miss, own) = match item {
                WaitVertex::Request(waiting) => {
                    let (need, _) = self.need(&mut walk, waiting, &waiting.level);
                    let have = need.draw(&walk.free);
                    walk.free = walk.free.less(&have);
                    if let Requester::Debtor(peer, _) = waiting.requester {
                        walk.plan(self, peer).serve(&waiting.level, T::LENDING);
                    }
                    let own = match waiting.requester {
                        Requester::Convert(token) => Some(token),
                        Requester::Debtor(..) | Requester::Local(_) => None,
                    };
                    (need.beyond(&T::Level::of(&have)), own)
                }
                WaitVertex::Step(_, keep) => {
                    let excess = self.recalled_by(keep).beyond(&owed);
                    owed = owed.plus(&excess, &self.capital);
                    let have = excess.draw(&walk.free);
                    walk.free = walk.free.less(&have);
                    (excess.beyond(&T::Level::of(&have)), None)
                }
            };
            if miss.is_zero() {
                continue;
            }
            for (_, credit, orders) in left.iter_mut().filter(|(token, ..)| Some(*token) != own) {
                let part = miss.draw(credit);
                if !part.is_empty() {
                    *credit = credit.less(&part);
                    if orders.len() < EDGES_MAX {
                        orders.push(item.order());
                    }
                }
            }
        }
        let is_blocking = |(.., orders): &(_, _, Orders)| !orders.is_empty();
        let holds = left.into_iter().filter(is_blocking);
        holds.map(|(token, _, orders)| (token, orders)).collect()
    }
}
