//! The search over schedules and faults.
//!
//! 1. The systematic search runs the plans of the [frontier](self::frontier). Plans with few
//!    deviations run first, so the first failure has a short trace.
//! 2. If all plans have run, samples are each run twice. Different fingerprints reveal hidden
//!    randomness, which means that the first phase has not covered everything.
//! 3. If the code is random or plans remain, samples follow.
//! 4. The plans with [local steps](self::local) run last, but before a time limit extends a phase.
//!
//! **Budgets.** Each phase has a fixed number of executions for each class of faults, so the verdict
//! does not depend on the machine. A time limit lets the first and third phases go on beyond that.
//!
//! The samples have a fixed seed, so that a test does not pass and fail by turns. `RM_SEED` selects
//! another one.

mod frontier;
mod local;
mod runner;

use core::cell::RefCell;
use core::time::Duration;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use rm_core::testing::quiet::quietly;
use rm_core::testing::random::Random;

use self::frontier::{Frontier, Tier};
use self::local::LOCAL_PLANS;
use self::runner::{Engine, Halt, LoomLimit, Runner};
use super::blind_spot;
use super::choice::{Budget, CLASS_FAULTS_MAX, Chooser, Plan};
use super::execution::{Execution, Setup};
use super::isolation::Attempt;
use super::loom_threads::{self, CRASHES, RANDOM, TOO_LARGE};
use super::watchdog::Watchdog;
use super::{Coverage, Failure, Model, ModelStrategy, Report, World};

/// The default number of preemptions in an exhaustive search.
const PREEMPTIONS: u8 = 2;

/// The default numbers of plans and of samples for each class of faults.
const PLANS: u64 = 2_500;
const SAMPLES: u64 = 500;

/// The default time limit of a search that must be exhaustive.
const EXHAUSTIVE_TIME_LIMIT: Duration = Duration::from_secs(240);

/// The part of a time limit after which the systematic search leaves the rest to samples, which
/// reach the executions with many deviations.
const SYSTEMATIC_SHARE: f64 = 0.6;

/// The corresponding part for the plans with local steps.
const LOCAL_SHARE: f64 = 0.8;

/// Number of executions that look for hidden randomness. They miss a choice that changes one
/// execution in a hundred with a probability of 0.03 %. A plan of the systematic search counts as
/// half of one, because it repeats its parent only up to the last deviation.
const REPETITIONS: u64 = 800;

/// The number that remains after any number of plans, which rarely repeat the end of an execution.
const REPETITIONS_MIN: u64 = 200;

/// The corresponding number for a pass that has a warning anyway, and for keeping random code away
/// from loom.
const FEW_REPETITIONS: u64 = 48;

/// Maximum number of executions that shorten a failing one.
const SHRINK_EXECUTIONS_MAX: u64 = 300;

/// Number of times that a schedule must fail again to count as repeatable. Long ones run less often.
const REPLAYS: u64 = 16;

/// Number of executions that look for a repeatable failure after one that was not.
const REPEATABLE_EXECUTIONS_MAX: u64 = 500;

/// Maximum length of an execution that is shortened and repeated after a failure.
const REPEATED_POINTS_MAX: u32 = 20_000;

/// The start of a schedule whose tasks are coroutines within a loom thread.
const HOSTED: &str = "hosted-";

const OUT_OF_TIME: &str = "the time limit does not allow all executions";
const TOO_MANY: &str = "there are more executions than the default budget allows";

const UNLIMITED: LoomLimit = LoomLimit {
    cost: u64::MAX,
    end: None,
};

pub(super) struct Search {
    setup: Rc<Setup>,
    runner: Runner,
    seed: u64,
    started: Instant,
    _watchdog: Watchdog,
}

/// The samples of one class of faults.
struct SampleStream {
    budget: Budget,
    random: Random,
    /// The length of the last sample.
    points: u32,
    spent: u64,
}

impl Search {
    pub(super) fn new(model: Model, scenario: &Rc<dyn Fn(&World)>, attempt: &Arc<Attempt>) -> Self {
        let watchdog = Watchdog::start();
        let setup = Rc::new(Setup {
            types: RefCell::new(model.types.clone()),
            unused_types: RefCell::new(super::BUILT_IN_TYPES.into()),
            model,
            scenario: Rc::clone(scenario),
            attempt: Arc::clone(attempt),
            counters: watchdog.counters.clone(),
            locked_handovers: RefCell::default(),
            blind_spots: RefCell::default(),
            contention: RefCell::default(),
            has_used_store: false.into(),
            spawned_releasers: RefCell::default(),
        });
        let seed = std::env::var_os("RM_SEED").map_or(0, |_| rm_core::testing::fresh_seed());
        Self {
            runner: Runner::new(&setup),
            setup,
            seed,
            started: Instant::now(),
            _watchdog: watchdog,
        }
    }

    #[track_caller]
    pub(super) fn run(mut self) -> Result<Report, Failure> {
        assert!(
            Execution::current().is_none(),
            "a model cannot run within another model"
        );
        quietly(|| {
            loom_threads::print_deadlocks();

            let mut engine = Engine::Coroutines;
            loop {
                self.runner.restart(engine);
                match self.search() {
                    Ok(coverage) => {
                        let is_sampled = matches!(coverage, Coverage::Sampled { .. });
                        return self
                            .runner
                            .report(coverage, is_sampled && self.is_past(1.0));
                    }
                    Err(Halt::Use(other)) => engine = other,
                    Err(Halt::Failed(failure, None)) => return Err(failure),
                    Err(Halt::Failed(failure, Some(plan))) => {
                        return Err(self.explain(failure, plan));
                    }
                    Err(Halt::BlocksInLoom) => return Err(self.runner.blocks_in_loom()),
                }
            }
        })
    }

    fn search(&mut self) -> Result<Coverage, Halt> {
        let model = &Rc::clone(&self.setup).model;
        if let ModelStrategy::Replay(schedule) = &model.strategy {
            return self.replay(schedule);
        }

        let frontier = &mut Frontier::default();
        let obstacle = match self.runner.engine {
            Engine::Coroutines => match self.exhaust_coroutines(frontier)? {
                None if self.runner.blind_spots().is_empty() => {
                    let remaining = REPETITIONS.saturating_sub(self.runner.cost() / 2);
                    self.find_randomness(remaining.max(REPETITIONS_MIN))?
                }
                None => self.find_randomness(FEW_REPETITIONS)?,
                obstacle => obstacle,
            },
            Engine::LoomThreads => {
                self.check_for_loom()?;
                self.exhaust_loom()?
            }
            Engine::Hosted(reason) => Some(reason),
        };
        let Some(reason) = obstacle else {
            let plans = model.time_limit.map_or(LOCAL_PLANS, |_| u64::MAX);
            if let Some(blind_spot) = self.search_local_steps(frontier, plans, 1.0)? {
                self.runner.note_blind_spot(blind_spot);
            }
            return Ok(Coverage::Exhaustive {
                preemptions: self.preemptions(),
                faults: model.faults,
            });
        };
        if model.strategy == ModelStrategy::Exhaust {
            let executions = self.runner.executions();
            return Err(Halt::without_trace(format!(
                "the search is incomplete after {executions} executions, because {reason}"
            )));
        }

        if self.runner.engine == Engine::LoomThreads {
            self.runner.engine = Engine::Hosted(reason);
        }
        if model.time_limit.is_some() {
            self.search_local_steps(frontier, LOCAL_PLANS, LOCAL_SHARE)?;
        }
        match self.sample(self.extended(SAMPLES)) {
            // Loom's own search has covered some executions of this kind.
            Err(Halt::BlocksInLoom) if [OUT_OF_TIME, TOO_MANY].contains(&reason) => {}
            outcome => outcome?,
        }

        if self.search_local_steps(frontier, LOCAL_PLANS, 1.0)? == Some(blind_spot::LOCAL_BUDGET) {
            self.runner.note_blind_spot(blind_spot::LOCAL_BUDGET);
        }
        Ok(Coverage::Sampled { reason })
    }

    /// Runs the systematic search. A time limit extends it only after the default samples have run,
    /// so that a generous limit delays no failure.
    fn exhaust_coroutines(
        &mut self,
        frontier: &mut Frontier,
    ) -> Result<Option<&'static str>, Halt> {
        let obstacle = self.exhaust(frontier, PLANS)?;
        if obstacle != Some(TOO_MANY) || self.time_limit().is_none() {
            return Ok(obstacle);
        }
        if self.setup.model.strategy != ModelStrategy::Exhaust {
            self.sample(SAMPLES)?;
            self.search_local_steps(frontier, LOCAL_PLANS, LOCAL_SHARE)?;
        }
        self.exhaust(frontier, u64::MAX)
    }

    /// Runs loom's search. A time limit extends it only if loom can cover the whole scenario.
    fn exhaust_loom(&mut self) -> Result<Option<&'static str>, Halt> {
        let is_too_large =
            |runner: &Runner| runner.blind_spots().contains(&blind_spot::BEYOND_LOOM);
        let mut obstacle = self.exhaust(&mut Frontier::default(), PLANS)?;
        if obstacle == Some(TOO_MANY) && self.time_limit().is_some() && !is_too_large(&self.runner)
        {
            // Loom cannot continue a plan that the budget has cut short.
            self.runner.restart(Engine::LoomThreads);
            obstacle = self.exhaust(&mut Frontier::default(), u64::MAX)?;
        }
        Ok(is_too_large(&self.runner).then_some(TOO_LARGE).or(obstacle))
    }

    /// Runs up to `plans` plans of each class. Returns the reason if they do not cover everything.
    fn exhaust(
        &mut self,
        frontier: &mut Frontier,
        plans: u64,
    ) -> Result<Option<&'static str>, Halt> {
        let must_exhaust = self.setup.model.strategy == ModelStrategy::Exhaust;
        let share = if must_exhaust { 1.0 } else { SYSTEMATIC_SHARE };
        self.run_plans(frontier, plans, share)
    }

    /// Like [`exhaust`](Self::exhaust), but stops after this share of the time limit.
    fn run_plans(
        &mut self,
        frontier: &mut Frontier,
        plans: u64,
        share: f64,
    ) -> Result<Option<&'static str>, Halt> {
        let is_local = frontier.tier == Tier::Local;
        let must_exhaust = self.setup.model.strategy == ModelStrategy::Exhaust && !is_local;
        let budget = self.budget(self.preemptions().into());

        let mut randomness = None;
        while let Some(candidate) = frontier.pop(plans) {
            if self.is_past(share) && self.runner.executions() > 0 {
                frontier.note_gap();
                return Ok(randomness.or(Some(OUT_OF_TIME)));
            }

            let limit = LoomLimit {
                cost: plans.saturating_sub(frontier.spent(candidate.plan.class())),
                end: self.deadline(share),
            };
            let (chooser, spent) = (Chooser::follow(&candidate.plan, budget), self.runner.cost());
            let run = match self.runner.run(chooser, self.preemptions(), limit) {
                Err(Halt::Failed(_, Some(plan))) if self.may_be_artifact(&plan) => {
                    runner::Run::default()
                }
                Err(Halt::Failed(failure, Some(plan))) => {
                    let failure = self.explain(failure, plan);
                    return Err(Halt::Failed(self.find_repeatable(frontier, failure), None));
                }
                outcome => outcome?,
            };
            if self.setup.contention.borrow_mut().take_restart() {
                return Err(Halt::Use(self.runner.engine));
            }
            if run.is_cut {
                frontier.note_gap();
            }

            // Random code still benefits from the order of the plans, because most points stay put.
            let is_abandoned = is_local && run.points.is_none();
            if !is_abandoned
                && run
                    .prefix
                    .zip(candidate.fingerprint)
                    .is_some_and(|(seen, expected)| seen != expected)
            {
                randomness = Some(RANDOM);
                if must_exhaust {
                    break;
                }
            }
            frontier.extend(candidate, self.runner.cost() - spent, &run.alternatives);
        }

        let limit = if plans == u64::MAX {
            OUT_OF_TIME
        } else {
            TOO_MANY
        };
        Ok(randomness.or((!frontier.is_exhausted()).then_some(limit)))
    }

    /// Continues the search after a failure that depends on a random choice, and returns a failure
    /// that can be replayed if there is one nearby.
    fn find_repeatable(&mut self, frontier: &mut Frontier, mut failure: Failure) -> Failure {
        let budget = self.budget(self.preemptions().into());
        let end = self.runner.cost() + REPEATABLE_EXECUTIONS_MAX;
        while failure.replay.is_none()
            && self.runner.cost() < end
            && let Some(candidate) = frontier.pop(u64::MAX)
        {
            match self
                .runner
                .run_once(Chooser::follow(&candidate.plan, budget))
            {
                Ok(run) => frontier.extend(candidate, 1, &run.alternatives),
                Err(Halt::Failed(_, Some(plan))) if self.may_be_artifact(&plan) => {}
                Err(Halt::Failed(other, Some(plan))) => failure = self.explain(other, plan),
                Err(_) => break,
            }
        }
        failure
    }

    /// Runs samples twice, and returns the reason if the two runs of one sample differ.
    fn find_randomness(&mut self, repetitions: u64) -> Result<Option<&'static str>, Halt> {
        let budget = self.budget(self.preemptions().into());
        let (executions, spent) = (self.runner.executions(), self.runner.cost());
        let mut random = Random::new(self.seed);
        while self.runner.cost() < spent + repetitions {
            let sample = Chooser::sample(random.fork(), self.runner.points(), budget);
            let first = self.runner.run_once(sample)?;
            let second = self
                .runner
                .run_once(Chooser::follow(&first.plan.without_seed(), budget))?;
            if first.fingerprint != second.fingerprint {
                return Ok(Some(RANDOM));
            }
            if self.is_past(1.0) {
                return Ok(Some(OUT_OF_TIME));
            }
        }
        self.runner.set_executions(executions);
        Ok(None)
    }

    /// Keeps random code away from loom's search, which would panic in the middle of a step.
    fn check_for_loom(&mut self) -> Result<(), Halt> {
        if self.setup.model.crashes_nodes {
            return Err(Halt::Use(Engine::Hosted(CRASHES)));
        }
        self.runner.engine = Engine::Hosted(RANDOM);
        match self.find_randomness(FEW_REPETITIONS) {
            Ok(Some(reason)) => Err(Halt::Use(Engine::Hosted(reason))),
            Err(halt @ Halt::Failed(..)) => Err(halt),
            Ok(None) | Err(Halt::Use(_) | Halt::BlocksInLoom) => {
                self.runner.restart(Engine::LoomThreads);
                Ok(())
            }
        }
    }

    /// Runs up to `samples` samples of each class, in turns.
    fn sample(&mut self, samples: u64) -> Result<(), Halt> {
        let preemptions = self.setup.model.preemptions.map_or(u32::MAX, u32::from);
        let any_faults = self.budget(preemptions);
        let budget = |faults, kind| Budget {
            faults,
            kind,
            ..any_faults
        };
        let single = self
            .setup
            .model
            .fault_kinds()
            .into_iter()
            .map(|kind| budget(1, Some(kind)));
        let counts = (2..=any_faults.faults)
            .filter(|&count| count < CLASS_FAULTS_MAX || count == any_faults.faults);
        let budgets = [budget(0, None)]
            .into_iter()
            .chain(single)
            .chain(counts.map(|count| budget(count, None)));

        // Each class has its own generator, so its samples do not depend on the other classes.
        self.seed = self.seed.wrapping_add(1);
        let start = |budget| SampleStream {
            budget,
            random: Random::new(self.seed),
            points: 0,
            spent: 0,
        };
        let mut streams: Vec<_> = budgets.map(start).collect();

        while !self.is_past(1.0) || self.runner.executions() == 0 {
            let open = streams.iter_mut().filter(|stream| stream.spent < samples);
            let Some(stream) = open.min_by_key(|stream| stream.spent) else {
                break;
            };
            let spent = self.runner.cost();
            let chooser = Chooser::sample(stream.random.fork(), stream.points, stream.budget);
            let run = self.runner.run_once(chooser)?;
            stream.points = run.points.unwrap_or(stream.points);
            stream.spent += self.runner.cost() - spent;
        }
        Ok(())
    }

    fn replay(&mut self, schedule: &str) -> Result<Coverage, Halt> {
        let reason = "one schedule was replayed";
        let hosted = schedule.strip_prefix(HOSTED);
        if hosted.is_some() {
            self.runner.engine = Engine::Hosted(reason);
        }
        let Ok(plan) = hosted.unwrap_or(schedule).parse() else {
            return Err(Halt::without_trace(format!(
                "`{schedule}` is not a schedule; copy the argument of `replay` from a failure"
            )));
        };
        let made = self.rerun(&plan, self.preemptions())?.plan;
        self.runner.forget_task_errors();
        if made.0 != plan.0 && self.runner.engine != Engine::LoomThreads {
            let reason = "one schedule was replayed, which no longer fits the code or the options";
            return Ok(Coverage::Sampled { reason });
        }
        Ok(Coverage::Sampled { reason })
    }

    fn rerun(&mut self, plan: &Plan, preemptions: u8) -> Result<runner::Run, Halt> {
        // A replay cannot depend on earlier executions.
        self.setup.locked_handovers.take();

        let chooser = Chooser::follow(plan, self.budget(u32::MAX));
        self.runner.run(chooser, preemptions, UNLIMITED)
    }

    /// Returns `true` if `plan` produces `failure` each time.
    fn repeats(&mut self, failure: &Failure, plan: &Plan) -> bool {
        let end = self.runner.cost() + 4 * REPLAYS;
        for _ in 0..REPLAYS {
            let outcome = self.rerun(plan, self.preemptions());
            if !matches!(outcome, Err(Halt::Failed(again, _)) if again.message == failure.message) {
                return false;
            }
            if self.runner.cost() >= end {
                break;
            }
        }
        true
    }

    /// Shortens a failing execution, and adds the schedule that replays it.
    fn explain(&mut self, mut failure: Failure, mut plan: Plan) -> Failure {
        if self.runner.engine == Engine::LoomThreads {
            let mut bounds = 0..self.preemptions();
            if let Some(Halt::Failed(shorter, _)) =
                bounds.find_map(|bound| self.rerun(&plan, bound).err())
            {
                failure = shorter;
            }
        } else if self.runner.points() < REPEATED_POINTS_MAX {
            let (end, mut index) = (self.runner.cost() + SHRINK_EXECUTIONS_MAX, plan.0.len());
            while index > 0 && self.runner.cost() < end {
                let mut candidate = plan.clone();
                index -= 1;
                candidate.0.remove(index);
                if let Err(Halt::Failed(other, Some(made))) = self.rerun(&candidate, 0)
                    && other.message == failure.message
                    && !self.may_be_artifact(&made)
                {
                    (failure, index, plan) = (other, index.min(made.0.len()), made);
                }
            }
            if !self.repeats(&failure, &plan) {
                failure.trace += &format!("  (this cannot be replayed, because {RANDOM})\n");
                return failure;
            }
        }
        let is_hosted = matches!(self.runner.engine, Engine::Hosted(_));
        failure.replay = Some(format!("{}{plan}", if is_hosted { HOSTED } else { "" }));
        failure
    }

    fn preemptions(&self) -> u8 {
        self.setup.model.preemptions.unwrap_or(PREEMPTIONS)
    }

    fn budget(&self, preemptions: u32) -> Budget {
        let faults = self.setup.model.faults;
        Budget {
            preemptions,
            faults,
            kind: None,
        }
    }

    fn time_limit(&self) -> Option<Duration> {
        let must_exhaust = self.setup.model.strategy == ModelStrategy::Exhaust;
        (self.setup.model.time_limit).or(must_exhaust.then_some(EXHAUSTIVE_TIME_LIMIT))
    }

    /// Returns the budget `default`, unless a time limit replaces it.
    fn extended(&self, default: u64) -> u64 {
        self.time_limit().map_or(default, |_| u64::MAX)
    }

    /// Returns the instant at which a fraction of the time limit has passed, if it ever does.
    fn deadline(&self, fraction: f64) -> Option<Instant> {
        let limit = self.time_limit()?;
        let part = Duration::try_from_secs_f64(limit.as_secs_f64() * fraction).ok()?;
        self.started.checked_add(part)
    }

    fn is_past(&self, fraction: f64) -> bool {
        self.deadline(fraction)
            .is_some_and(|end| Instant::now() >= end)
    }
}
