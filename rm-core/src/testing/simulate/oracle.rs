//! The simulator's oracle, which tracks all holds and requests and checks the global invariants on
//! them.
//!
//! Holds and requests are grouped by amount, so all readers share a single entry. The cost of
//! checking a grant grows with the number of distinct amounts, not with the number of clients.

use core::marker::PhantomData;
use std::collections::BTreeMap;

use crate::credit::{Classes, Credit, Level};
use crate::id::Order;
use crate::resource::{Lending, ResourceType};
use crate::testing::compatibility::level;

/// A human-readable description of a violation.
pub(super) struct Fault(pub(super) String);

/// The amount and compatibility class of a hold.
type Mode<C> = (C, Classes);

/// A global record of all holds and waiting requests.
pub(super) struct Oracle<T: ResourceType> {
    capital: T::Credit,
    /// The number of current holds in each mode.
    held: Vec<(Mode<T::Credit>, u32)>,
    held_total: T::Credit,
    /// For each lock mode, the highest fencing token among the holds that have ended.
    ended: Vec<(Mode<T::Credit>, u64)>,
    /// The waiting clients, grouped by requested amount.
    waiting: Vec<(T::Level, BTreeMap<Order, u32>)>,
    /// All waiting clients, in request order.
    queue: BTreeMap<Order, u32>,
    /// Whether any hold or request has changed since the last call to `take_changed`.
    has_changed: bool,
    resource_type: PhantomData<T>,
}

impl<T: ResourceType> Oracle<T> {
    pub(super) fn new(capital: T::Credit) -> Self {
        Self {
            capital,
            held: Vec::new(),
            held_total: T::Credit::empty(),
            ended: Vec::new(),
            waiting: Vec::new(),
            queue: BTreeMap::new(),
            has_changed: false,
            resource_type: PhantomData,
        }
    }

    /// Returns the total credit held by all clients.
    pub(super) const fn held_total(&self) -> &T::Credit {
        &self.held_total
    }

    /// Records a new hold. Checks that it conflicts with no current hold, and that its token
    /// exceeds those of all ended conflicting holds.
    pub(super) fn on_grant(&mut self, mode: Mode<T::Credit>, fence: u64) -> Result<(), Fault> {
        let (credit, classes) = &mode;
        let conflicts = |(other, of_other): &Mode<T::Credit>| {
            other.conflicts(credit, &self.capital) || of_other.conflicts(*classes)
        };
        if let Some((other, _)) = self.held.iter().find(|(other, _)| conflicts(other)) {
            return Err(Fault(format!(
                "two conflicting holds at once: {} is granted, and {} is held",
                self.mode_of(&mode),
                self.mode_of(other)
            )));
        }
        let above =
            |&&(ref other, highest): &&(Mode<T::Credit>, u64)| conflicts(other) && highest >= fence;
        if let Some((other, highest)) = self.ended.iter().find(above) {
            return Err(Fault(format!(
                "the token of this {}, {fence:#x}, is not above {highest:#x}, that of a {} that ended before",
                self.mode_of(&mode),
                self.mode_of(other)
            )));
        }
        self.on_reduce(mode)
    }

    /// Records the remaining part of a reduced hold.
    pub(super) fn on_reduce(&mut self, mode: Mode<T::Credit>) -> Result<(), Fault> {
        self.has_changed = true;
        let total = self.held_total.join(&mode.0);
        let total = total.filter(|total| self.capital.covers(total));
        self.held_total = total.ok_or_else(|| Fault("more is held than the capital".into()))?;
        match self.held.iter_mut().find(|(other, _)| *other == mode) {
            Some((_, count)) => *count += 1,
            None => self.held.push((mode, 1)),
        }
        Ok(())
    }

    /// Records the end of a hold.
    pub(super) fn on_end(&mut self, mode: Mode<T::Credit>, fence: u64) {
        self.has_changed = true;
        self.held_total = self.held_total.less(&mode.0);
        let place = self.held.iter().position(|(other, _)| *other == mode);
        let place = place.expect("a hold begins before it ends");
        self.held[place].1 -= 1;
        if self.held[place].1 == 0 {
            self.held.swap_remove(place);
        }
        if T::LENDING == Lending::Consumable {
            // Consumed credit is never held again, so its fencing token need not be recorded.
            return;
        }
        match self.ended.iter_mut().find(|(other, _)| *other == mode) {
            Some((_, highest)) => *highest = fence.max(*highest),
            None => self.ended.push((mode, fence)),
        }
    }

    /// Records a waiting request.
    pub(super) fn on_wait(&mut self, ask: &T::Level, order: Order, client: u32) {
        self.has_changed = true;
        self.queue.insert(order, client);
        match self.waiting.iter_mut().find(|(other, _)| other == ask) {
            Some((_, orders)) => {
                orders.insert(order, client);
            }
            None => self
                .waiting
                .push((ask.clone(), BTreeMap::from([(order, client)]))),
        }
    }

    /// Removes a request that has been decided.
    pub(super) fn on_outcome(&mut self, ask: &T::Level, order: Order) {
        self.has_changed = true;
        self.queue.remove(&order);
        let place = self.waiting.iter().position(|(other, _)| other == ask);
        let place = place.expect("a decided request was waiting");
        self.waiting[place].1.remove(&order);
        if self.waiting[place].1.is_empty() {
            self.waiting.swap_remove(place);
        }
    }

    /// Returns the waiting clients whose requests are older than `order` and conflict with `mode`.
    /// The result is empty for consumable credit, because every node has its own supply.
    pub(super) fn passed_by(&self, mode: &Mode<T::Credit>, order: Order) -> Vec<u32> {
        let conflicts = |ask| T::LENDING == Lending::Loaned && self.conflicts(ask, mode);
        self.waiting
            .iter()
            .filter(|(ask, _)| conflicts(ask))
            .flat_map(|(_, orders)| orders.range(..order).map(|(_, &client)| client))
            .collect()
    }

    /// Returns `true` if a request for `ask` conflicts with a hold in the given mode.
    pub(super) fn conflicts(&self, ask: &T::Level, (credit, classes): &Mode<T::Credit>) -> bool {
        ask.draw(&self.capital).conflicts(credit, &self.capital)
            || T::classes_of(ask).conflicts(*classes)
    }

    /// Returns the number of waiting requests.
    pub(super) fn waits(&self) -> usize {
        self.queue.len()
    }

    /// Returns the waiting requests and their clients, oldest first.
    pub(super) fn waiting(&self) -> impl Iterator<Item = (Order, u32)> {
        self.queue.iter().map(|(&order, &client)| (order, client))
    }

    /// Returns `true` if any hold or request has changed since the previous call.
    pub(super) const fn take_changed(&mut self) -> bool {
        core::mem::replace(&mut self.has_changed, false)
    }

    pub(super) fn mode(&self, ask: &T::Level) -> &'static str {
        T::mode_name(ask, &self.capital)
    }

    fn mode_of(&self, (credit, classes): &Mode<T::Credit>) -> &'static str {
        self.mode(&level::<T>(credit, *classes))
    }
}
