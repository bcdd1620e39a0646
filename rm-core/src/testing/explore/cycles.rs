//! The check that a conversion is denied only if holders wait for each other's modes.
//!
//! Another member of the cycle may have been canceled or denied while messages were in flight. The
//! check therefore considers every conversion that has started, whether or not it still waits.

use super::plan::{Fault, Plan};
use super::script::{Client, Step};
use super::store::Store;
use super::world::World;
use crate::credit::{Classes, Credit, Level as _};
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
    pub(super) fn check_cycle<T: ResourceType>(
        &self,
        plan: &Plan<T>,
        store: &Store<T>,
        victim: usize,
    ) -> Result<(), Fault> {
        let conflict = |one: ScriptedMode<'_, T::Credit>, other: ScriptedMode<'_, T::Credit>| {
            let rest = T::Level::of(&plan.capital.less(other.0));
            let needed_classes = one.1.within(T::class_groups(other.0, &plan.capital));
            !rest.reaches(&T::Level::of(one.0)) || !other.1.includes(needed_classes)
        };
        let state = &self.clients[victim];
        let held = (store.credit(state.holds), state.classes);

        let mut unreached = Vec::new();
        for (client, script) in plan.clients.iter().enumerate() {
            if client != victim {
                unreached.extend(started(client, script, self.clients[client].step()));
            }
        }

        // Follow the waits, starting with the victim's own.
        let mut open = vec![(victim, plan.asked(victim, state.step() - 1))];
        while let Some((waiter, target)) = open.pop() {
            if waiter != victim && conflict(target, held) {
                return Ok(());
            }
            let blockers = unreached.extract_if(.., |other| {
                other.client != waiter && conflict(target, other.held)
            });
            open.extend(blockers.map(|other| (other.client, other.target)));
        }

        let name = plan.client_name(victim);
        Err(Fault(format!(
            "the conversion of client {name} is denied, although no holders wait for each other"
        )))
    }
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
            | Step::WriteValue => {}
        }
    }
    conversions
}
