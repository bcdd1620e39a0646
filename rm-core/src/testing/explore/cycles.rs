//! The checks that a conversion is denied only if holders wait for each other's modes, and that it
//! overtakes only the requests that it must.
//!
//! Another member of the cycle may have been canceled or denied while messages were in flight. The
//! checks therefore consider every conversion that has started, whether or not it still waits.

use super::orders::Place;
use super::plan::{Fault, Plan};
use super::script::{Client, Step};
use super::store::Store;
use super::world::{Phase, World};
use crate::credit::{Classes, Credit, Level as _};
use crate::id::Class;
use crate::owner::Precedence;
use crate::resource::ResourceType;

/// The credit and the classes of a lock mode.
type ScriptedMode<'a, C> = (&'a C, Classes);

/// A conversion that a client may have requested.
struct StartedConversion<'a, C> {
    client: usize,
    held: ScriptedMode<'a, C>,
    target: ScriptedMode<'a, C>,
}

impl World {
    /// Checks that the conversion of `victim` waits for a chain of conversions that waits for it.
    /// The last of them must not belong to a younger transaction.
    pub(super) fn check_cycle<T: ResourceType>(
        &self,
        plan: &Plan<T>,
        store: &Store<T>,
        victim: usize,
    ) -> Result<(), Fault> {
        let script = &plan.clients[victim];
        let age = (script.transaction).filter(|_| script.precedence != Precedence::Classic);
        let may_outlast = |other: usize| age.is_none() || plan.clients[other].transaction <= age;

        let waiters = self.waiters_for(plan, store, victim, victim);
        let problem = match waiters.iter().copied().find(|&other| may_outlast(other)) {
            Some(_) => return Ok(()),
            None if waiters.is_empty() => "no holders wait for each other",
            None => "only younger transactions wait for it",
        };
        let name = plan.client_name(victim);
        Err(Fault(format!(
            "the conversion of client {name} is denied, although {problem}"
        )))
    }

    /// Records the request that the conversions of `client`, which is about to ask for a hold, must
    /// not starve.
    pub(super) fn note_arrival<T: ResourceType>(&mut self, plan: &Plan<T>, client: usize) {
        for state in &mut self.clients {
            state
                .arrived_behind
                .take_if(|other| usize::from(*other) == client);
        }

        // An older request that is yet to come would justify further overtaking.
        let is_undecided = |place: &&Place| {
            let state = &self.clients[place.client];
            let is_pending = matches!(state.phase, Phase::Converting | Phase::Waiting);
            place.step + usize::from(is_pending) >= state.step()
        };
        let undecided = plan.requests.iter().filter(is_undecided);
        let oldest = undecided.min_by_key(|place| plan.order(place.client, place.step));

        let is_waiting = |place: &&Place| {
            let state = &self.clients[place.client];

            // A request can lose its place at any node at which it expires.
            let can_expire = plan.clients[place.client].has_deadline(place.step);
            state.phase == Phase::Waiting && state.step() == place.step + 1 && !can_expire
        };
        let script = &plan.clients[client];
        let is_conversion = |step: &Step<_>| matches!(step, Step::Convert { .. });
        let takes_turns =
            script.precedence == Precedence::InTurn && script.steps.iter().any(is_conversion);
        let oldest = oldest.filter(|place| takes_turns && self.is_quiet() && is_waiting(place));
        self.clients[client].arrived_behind = oldest.map(|place| place.client as u8);
    }

    /// Returns this state without the records of [`note_arrival`](Self::note_arrival), if it has
    /// any. They depend on the order of independent steps, and change no behavior.
    pub(super) fn without_arrivals(&self) -> Option<Self> {
        let has_records = (self.clients.iter()).any(|client| client.arrived_behind.is_some());
        let mut plain = has_records.then(|| self.clone())?;
        for client in &mut plain.clients {
            client.arrived_behind = None;
        }
        Some(plain)
    }

    /// Checks that the conversion of `client`, which is being granted, has waited its turn.
    pub(super) fn check_turn<T: ResourceType>(
        &self,
        plan: &Plan<T>,
        store: &Store<T>,
        client: usize,
    ) -> Result<(), Fault> {
        let Some(older) = self.clients[client].arrived_behind.map(usize::from) else {
            return Ok(());
        };

        // A conversion that precedes all new requests takes along those that it waits for.
        let is_fair = |place: &Place| place.class == Class::New;
        let asked = |client: usize| plan.asked(client, self.clients[client].step() - 1);
        let is_overtaken = self.clients[older].phase == Phase::Waiting
            && plan.requests.iter().all(is_fair)
            && conflict(plan, asked(older), asked(client));
        if !is_overtaken || !self.waiters_for(plan, store, older, client).is_empty() {
            return Ok(());
        }

        let [name, older] = [client, older].map(|client| plan.client_name(client));
        Err(Fault(format!(
            "the conversion of client {name} overtakes client {older}, which does not wait for it"
        )))
    }

    /// Follows the waits from the request of client `start` through conversions. Returns the
    /// clients on the way whose requests conflict with the hold of the client `holder`.
    fn waiters_for<T: ResourceType>(
        &self,
        plan: &Plan<T>,
        store: &Store<T>,
        start: usize,
        holder: usize,
    ) -> Vec<usize> {
        let state = &self.clients[holder];
        let held = (store.credit(state.holds), state.classes);

        let mut unreached = Vec::new();
        for (client, script) in plan.clients.iter().enumerate() {
            if client != holder {
                unreached.extend(started(client, script, self.clients[client].step()));
            }
        }

        let mut waiters = Vec::new();
        let mut open = vec![(start, plan.asked(start, self.clients[start].step() - 1))];
        while let Some((waiter, target)) = open.pop() {
            if waiter != holder && conflict(plan, target, held) {
                waiters.push(waiter);
            }
            let blockers = unreached.extract_if(.., |other| {
                other.client != waiter && conflict(plan, target, other.held)
            });
            open.extend(blockers.map(|other| (other.client, other.target)));
        }
        waiters
    }
}

/// Returns `true` if `asked` cannot be granted while `held` is held.
fn conflict<T: ResourceType>(
    plan: &Plan<T>,
    asked: ScriptedMode<'_, T::Credit>,
    held: ScriptedMode<'_, T::Credit>,
) -> bool {
    let rest = T::Level::of(&plan.capital.less(held.0));
    let needed_classes = asked.1.within(T::class_groups(held.0, &plan.capital));
    !rest.reaches(&T::Level::of(asked.0)) || !held.1.includes(needed_classes)
}

/// Returns the conversions among the first `steps` steps, from each mode that precedes them.
fn started<C: Credit>(
    client: usize,
    script: &Client<C>,
    steps: usize,
) -> Vec<StartedConversion<'_, C>> {
    let (mut modes, mut conversions) = (Vec::new(), Vec::new());
    for step in script.steps.iter().take(steps) {
        match step {
            Step::Acquire { ask, classes, .. } => modes = vec![(ask, *classes)],
            Step::Convert { to, classes } => {
                let target = (to, *classes);
                conversions.extend(modes.iter().map(|&held| StartedConversion {
                    client,
                    held,
                    target,
                }));
                modes.push(target);
            }
            // A reduced hold conflicts with no more than the hold did.
            Step::Cancel
            | Step::GracefulShutdown
            | Step::Reduce { .. }
            | Step::Release
            | Step::ReturnSpare
            | Step::RecallIfIdle { .. }
            | Step::WriteValue => {}
        }
    }
    conversions
}
