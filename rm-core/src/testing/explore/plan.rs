//! The plan of one exploration run, and how the scripted steps become inputs to an owner.

use std::sync::Arc;

use super::script::{self, Client, Place, Step, Tree};
use super::store::{MessageId, Registers, Store};
use crate::credit::{Colour, Level};
use crate::effect::Effects;
use crate::id::{Order, PeerId, Token};
use crate::owner::view::FenceHashing;
use crate::owner::{Conversion, Owner, Request, Settings};
use crate::resource::{Lending, ResourceType};
use crate::testing::compatibility::level;
use crate::time::Time;

/// The constants of one run, the same in all its states.
#[derive(Clone, Debug)]
pub(super) struct Plan<T: ResourceType> {
    pub(super) tree: Tree,
    pub(super) clients: Vec<Client<T::Credit>>,
    pub(super) requests: Vec<Place>,
    /// Of each request.
    pub(super) orders: Vec<Order>,
    pub(super) capital: T::Credit,
    pub(super) settings: Arc<Settings>,
    pub(super) clocks: FenceHashing,
    pub(super) registers: Registers,
    pub(super) reduction: Reduction,
}

impl<T: ResourceType> Plan<T> {
    /// The order of the request that a client makes at `step`.
    pub(super) fn order(&self, client: usize, step: usize) -> Order {
        let made = |place: &Place| place.client == client && place.step == step;
        let number = self
            .requests
            .iter()
            .position(made)
            .expect("a step that asks is a request");
        self.orders[number]
    }

    /// Returns whether an order is that of a wind-up.
    pub(super) fn is_wind_up(&self, order: Order) -> bool {
        let place = self.requests.get(order.seq as usize);
        place.is_some_and(|place| {
            matches!(self.clients[place.client].steps[place.step], Step::WindUp)
        })
    }

    pub(super) fn token(&self, client: usize, step: usize) -> Token {
        Token {
            index: client as u32,
            generation: self.clients[client].hold_of(step),
        }
    }

    /// Returns what a client asks for at `step`, and in which colour.
    pub(super) fn asked(&self, client: usize, step: usize) -> (&T::Credit, Option<Colour>) {
        match &self.clients[client].steps[step] {
            Step::Acquire { ask, colour, .. } => (ask, *colour),
            Step::Convert { to, colour } => (to, *colour),
            Step::Cancel
            | Step::Reduce { .. }
            | Step::Release
            | Step::ReturnSpare
            | Step::WindUp
            | Step::WriteValue => unreachable!("a client waits only for what it asked"),
        }
    }

    /// Hands an input to an owner. A root whose credit is used up enters its next epoch with it. Returns the token of a
    /// hold that was reduced.
    pub(super) fn apply(
        &self,
        store: &Store<T>,
        owner: &mut Owner<T>,
        input: Input,
        fx: &mut Effects<T>,
    ) -> Result<u64, Fault> {
        let fence = self.hand_over(store, owner, input, fx)?;
        if T::LENDING == Lending::UsedUp && owner.needs_epoch() {
            owner.on_epoch(Time::ZERO, owner.last_loan().epoch + 1, fx);
        }
        Ok(fence)
    }

    fn hand_over(
        &self,
        store: &Store<T>,
        owner: &mut Owner<T>,
        input: Input,
        fx: &mut Effects<T>,
    ) -> Result<u64, Fault> {
        let now = Time::ZERO;
        let (client, step) = match input {
            Input::Deliver { from, message } => {
                let message = store.message(message).clone();
                let taken = owner.on_message(now, PeerId(u64::from(from)), message, fx);
                return taken.map(|()| 0).map_err(|why| {
                    let from = self.tree.name(usize::from(from));
                    Fault(format!("{from} is said to misbehave: it {why}"))
                });
            }
            Input::End { client, step } => {
                let (client, step) = (usize::from(client), usize::from(step));
                owner.release(now, self.token(client, step), fx);
                return Ok(0);
            }
            Input::Step { client, step } => (usize::from(client), usize::from(step)),
        };
        let token = self.token(client, step);
        match &self.clients[client].steps[step] {
            Step::Acquire {
                ask,
                colour,
                try_only,
            } => {
                let ask = level::<T>(ask, *colour);
                let request = Request {
                    try_only: *try_only,
                    ..Request::new(token, self.order(client, step), ask)
                };
                owner.acquire(now, request, fx);
            }
            Step::Cancel => {
                let is_there = owner.cancel(now, token, fx);
                assert!(is_there, "a request or conversion that waits is there");
            }
            Step::Convert { to, colour } => {
                let order = self.order(client, step);
                let to = level::<T>(to, *colour);
                owner.convert(now, Conversion::new(token, order, to), fx);
            }
            Step::Reduce { keep } => {
                let hold = owner.hold(token).expect("only a holder is reduced");
                let keep = T::Level::of(keep).draw(hold.asked());
                return Ok(owner.reduce(now, token, &keep, fx));
            }
            Step::Release => owner.release(now, token, fx),
            Step::ReturnSpare => owner.return_spare(now, fx),
            Step::WindUp => owner.wind_up(now, self.order(client, step), fx),
            Step::WriteValue => {
                let wrote = owner.write_value(token, &[client as u8, step as u8]);
                wrote.expect("a script writes while it holds everything");
            }
        }
        Ok(0)
    }
}

/// The choice of the interleavings that are visited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reduction {
    /// All of them. For an algebra that is not trusted to obey its laws, and to compare.
    None,
    /// Persistent sets: of steps at different nodes that do not concern each other, one sequence. It meets every quiet
    /// state and every step of every owner, and so finds the same violations, in a fraction of the states.
    ///
    /// Nothing is left out where that could hide something: with merged registers, and where two clients ask for what
    /// conflicts though the capital has both.
    PersistentSets,
}

/// An input to an owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Input {
    /// A message of a neighbour, which is node `from`.
    Deliver { from: u8, message: MessageId },
    /// A client releases what it has, though its step there says to cancel.
    End { client: u8, step: u8 },
    /// What a client does in that step.
    Step { client: u8, step: u8 },
}

impl Input {
    /// No other input has this number.
    pub(super) fn number(self) -> u64 {
        let made_of =
            |kind: u64, place: u8, rest: u32| kind << 40 | u64::from(place) << 32 | u64::from(rest);
        match self {
            Self::Deliver { from, message } => made_of(1, from, message.number()),
            Self::End { client, step } => made_of(2, client, u32::from(step)),
            Self::Step { client, step } => made_of(3, client, u32::from(step)),
        }
    }
}

/// A violation, in words: what must not happen and did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fault(pub(super) String);

/// The plans of all runs of a scenario.
pub(super) fn plans<T: ResourceType>(
    base: &Plan<T>,
    orders: &script::Orders,
) -> Vec<(Vec<usize>, Plan<T>)> {
    let lists = orders.expand(&base.requests, base.clients.len());
    lists
        .into_iter()
        .map(|list| {
            let mut plan = base.clone();
            plan.orders = (0..list.len())
                .map(|number| {
                    let age = list
                        .iter()
                        .position(|&n| n == number)
                        .expect("each is listed");
                    let place = base.requests[number];
                    script::order_of(number, age, place, base.clients[place.client].place)
                })
                .collect();
            (list, plan)
        })
        .collect()
}
