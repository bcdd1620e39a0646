//! The search over local steps, which extends the plans of the systematic search.
//!
//! Code can notice a forced yield, as `now_or_never` does. A failure therefore counts only if each
//! of its yields passes a *control*, in which the task continues immediately. Nothing may wake the
//! task during the yield either.

use super::frontier::{Frontier, Tier};
use super::runner::{Engine, Halt};
use super::{RANDOM, REPEATED_POINTS_MAX, REPLAYS, Search};
use crate::app::blind_spot::{self, BlindSpot};
use crate::app::choice::{Chooser, Plan};

/// The default number of plans with local steps for each class of faults.
pub(super) const LOCAL_PLANS: u64 = 500;

/// Number of runs of each control, because the code may make random choices.
const CONTROLS: usize = 4;

impl Search {
    /// Runs up to `plans` plans with local steps of each class. Returns what remains unexamined.
    pub(super) fn search_local_steps(
        &mut self,
        frontier: &mut Frontier,
        plans: u64,
        share: f64,
    ) -> Result<Option<BlindSpot>, Halt> {
        if self.runner.engine != Engine::Coroutines {
            return Ok(None);
        }

        frontier.tier = Tier::Local;
        let obstacle = self.run_plans(frontier, plans, share)?;
        let blind_spot = match frontier.is_exhausted() {
            true => (obstacle == Some(RANDOM)).then_some(blind_spot::LOCAL_RANDOMNESS),
            false => Some(blind_spot::LOCAL_BUDGET),
        };
        frontier.tier = Tier::Main;
        Ok(blind_spot)
    }

    /// Returns `true` if a local step of `plan` may have caused the failure of the last execution.
    pub(super) fn may_be_artifact(&self, plan: &Plan) -> bool {
        if !plan.has_local_step() {
            return false;
        }

        // Whether a branch of `select!` has registered its waker depends on a random order.
        let is_short = self.runner.points() < REPEATED_POINTS_MAX;
        let is_interrupted = |_| {
            let _ = self
                .runner
                .run_once(Chooser::follow(plan, self.budget(u32::MAX)));
            self.runner.is_distorted()
        };
        let count_awaits = |length, control| {
            let start = Plan(plan.0[..length].to_vec());
            let chooser = Chooser::control(&start, control, self.budget(u32::MAX));
            Some(self.runner.run_once(chooser).ok()?.awaits)
        };
        let is_noticed = |index| {
            let is_equal = |_| Some(count_awaits(index + 1, index)? == count_awaits(index, index)?);
            let outcomes: Option<Vec<_>> = (0..CONTROLS).map(is_equal).collect();
            outcomes.is_none_or(|outcomes| !outcomes.contains(&true))
        };

        let has_noticed = self.runner.is_distorted()
            || (0..plan.0.len()).any(|index| plan.0[index].is_yield() && is_noticed(index))
            || is_short && (0..2 * REPLAYS).any(is_interrupted);
        if has_noticed {
            self.runner.note_blind_spot(blind_spot::NOTICED_STEP);
        }
        has_noticed
    }
}
