//! The search over schedules and faults.
//!
//! 1. The exhaustive search runs plans in the order of their number of deviations, so the first
//!    failure has a short trace.
//! 2. Some samples are each run twice. Different fingerprints reveal hidden randomness, which
//!    means that the first phase has not covered everything.
//! 3. If the code is random or the first phase ran out of time, samples fill the remaining time.
//!
//! The samples have a fixed seed, so that a test does not pass and fail by turns. `RM_SEED` selects
//! another one.

mod runner;

use core::time::Duration;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Instant;

use rm_core::testing::quiet::quietly;
use rm_core::testing::random::Random;

use self::runner::{Engine, Halt, Runner};
use super::choice::{Alternative, Budget, Chooser, Plan};
use super::execution::{Execution, Setup};
use super::loom_threads::RANDOM;
use super::watchdog::Watchdog;
use super::{Coverage, Failure, Model, ModelStrategy, Report, World};

/// The default number of preemptions in an exhaustive search.
const PREEMPTIONS: u8 = 2;

/// The default time limits of a search that may sample, and of one that may not.
const TIME_LIMIT: Duration = Duration::from_secs(8);
const EXHAUSTIVE_TIME_LIMIT: Duration = Duration::from_secs(240);

/// Maximum number of plans that wait to be run. A search with more cannot end in time.
const FRONTIER_MAX: usize = 2_000_000;

/// Number of samples that are run twice. Each one finds a random choice with even odds or better.
const REPETITIONS: usize = 24;

/// How long a failing sample is shortened.
const SHRINK_TIME: Duration = Duration::from_secs(1);

/// Maximum length of an execution that is shortened and repeated after a failure.
const REPEATED_POINTS_MAX: u32 = 20_000;

/// The start of a schedule whose tasks are coroutines within a loom thread.
const HOSTED: &str = "hosted-";

const OUT_OF_TIME: &str = "the time limit does not allow all executions";

pub(super) struct Search {
    setup: Rc<Setup>,
    runner: Runner,
    random: Random,
    started: Instant,
    _watchdog: Watchdog,
}

impl Search {
    pub(super) fn new(model: Model, scenario: Box<dyn Fn(&World)>) -> Self {
        let watchdog = Watchdog::start();
        let setup = Rc::new(Setup {
            model,
            scenario,
            counters: watchdog.counters.clone(),
        });
        let seed = std::env::var_os("RM_SEED").map_or(0, |_| rm_core::testing::fresh_seed());
        Self {
            runner: Runner::new(&setup),
            setup,
            random: Random::new(seed),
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
            let mut engine = Engine::Coroutines;
            loop {
                self.runner.restart(engine);
                match self.search() {
                    Ok(coverage) => return self.runner.report(coverage),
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
        let obstacle = match self.runner.engine {
            Engine::Coroutines => match self.exhaust()? {
                None => self.find_randomness()?,
                obstacle => obstacle,
            },
            Engine::LoomThreads => {
                self.check_for_loom()?;
                self.exhaust()?
            }
            Engine::Hosted(reason) => Some(reason),
        };
        let Some(reason) = obstacle else {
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
        self.sample(reason)
    }

    /// Runs all plans within the bounds. Returns the reason if that is impossible.
    fn exhaust(&mut self) -> Result<Option<&'static str>, Halt> {
        // Leave time for samples, which reach the executions with many deviations.
        let end = match self.setup.model.strategy {
            ModelStrategy::Exhaust => self.deadline(1.0),
            ModelStrategy::ExhaustOrSample | ModelStrategy::Replay(_) => self.deadline(0.6),
        };
        let budget = self.budget(self.preemptions().into());
        let mut frontier: VecDeque<(Rc<Plan>, Alternative)> = VecDeque::new();
        let (mut plan, mut expected, mut is_complete) = (Plan::default(), None, true);
        loop {
            let chooser = Chooser::follow(&plan, budget);
            let run = self.runner.run(chooser, self.preemptions(), end)?;
            if run
                .prefix
                .zip(expected)
                .is_some_and(|(seen, expected)| seen != expected)
            {
                return Ok(Some(RANDOM));
            }
            is_complete &= frontier.len() < FRONTIER_MAX;
            if is_complete {
                let parent = Rc::new(plan);
                frontier.extend(run.alternatives.iter().map(|it| (Rc::clone(&parent), *it)));
            }
            let next = frontier.pop_front();
            if run.is_cut || (next.is_some() && end.is_some_and(|end| Instant::now() >= end)) {
                return Ok(Some(OUT_OF_TIME));
            }
            let Some((parent, next)) = next else {
                return Ok((!is_complete).then_some(OUT_OF_TIME));
            };
            plan = Plan([&parent.0[..], &[next.deviation]].concat());
            expected = Some(next.fingerprint);
        }
    }

    /// Runs samples twice, and returns the reason if the two runs of one sample differ.
    fn find_randomness(&mut self) -> Result<Option<&'static str>, Halt> {
        let (budget, executions) = (
            self.budget(self.preemptions().into()),
            self.runner.executions(),
        );
        for _ in 0..REPETITIONS {
            let first = self.run_sample(budget)?;
            let second = self.runner.run_once(Chooser::follow(&first.plan, budget))?;
            if first.fingerprint != second.fingerprint {
                return Ok(Some(RANDOM));
            }
            if self.is_past(1.0) {
                break;
            }
        }
        self.runner.set_executions(executions);
        Ok(None)
    }

    /// Keeps random code away from loom's search, which would panic in the middle of a step.
    fn check_for_loom(&mut self) -> Result<(), Halt> {
        self.runner.engine = Engine::Hosted(RANDOM);
        match self.find_randomness() {
            Ok(Some(reason)) => Err(Halt::Use(Engine::Hosted(reason))),
            Err(halt @ Halt::Failed(..)) => Err(halt),
            Ok(None) | Err(Halt::Use(_) | Halt::BlocksInLoom) => {
                self.runner.restart(Engine::LoomThreads);
                Ok(())
            }
        }
    }

    fn sample(&mut self, reason: &'static str) -> Result<Coverage, Halt> {
        if self.runner.engine == Engine::LoomThreads {
            self.runner.engine = Engine::Hosted(reason);
        }
        let budget = self.budget(self.setup.model.preemptions.map_or(u32::MAX, u32::from));
        while !self.is_past(1.0) || self.runner.executions() == 0 {
            match self.run_sample(budget) {
                // Loom's own search has covered some executions of this kind.
                Err(Halt::BlocksInLoom) if reason == OUT_OF_TIME => break,
                outcome => outcome?,
            };
        }
        Ok(Coverage::Sampled { reason })
    }

    fn run_sample(&mut self, budget: Budget) -> Result<runner::Run, Halt> {
        let chooser = Chooser::sample(self.random.fork(), self.runner.points(), budget);
        self.runner.run_once(chooser)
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
        let chooser = Chooser::follow(plan, self.budget(u32::MAX));
        self.runner.run(chooser, preemptions, None)
    }

    /// Returns `true` if `plan` produces `failure` each time.
    fn repeats(&mut self, failure: &Failure, plan: &Plan) -> bool {
        let end = Instant::now() + SHRINK_TIME;
        let mut attempts = (0..8).take_while(|_| Instant::now() < end);
        attempts.all(|_| {
            let outcome = self.rerun(plan, self.preemptions());
            matches!(outcome, Err(Halt::Failed(again, _)) if again.message == failure.message)
        })
    }

    /// Shortens a failing execution, and adds the schedule that replays it.
    fn explain(&mut self, mut failure: Failure, mut plan: Plan) -> Failure {
        if self.runner.engine == Engine::LoomThreads {
            let mut bounds = 0..self.preemptions();
            if let Some(Halt::Failed(shorter, _)) =
                bounds.find_map(|it| self.rerun(&plan, it).err())
            {
                failure = shorter;
            }
        } else if self.runner.points() < REPEATED_POINTS_MAX {
            let (end, mut index) = (Instant::now() + SHRINK_TIME, plan.0.len());
            while index > 0 && Instant::now() < end {
                let mut candidate = plan.clone();
                index -= 1;
                candidate.0.remove(index);
                if let Err(Halt::Failed(other, Some(made))) = self.rerun(&candidate, 0)
                    && other.message == failure.message
                {
                    (failure, index, plan) = (other, index.min(made.0.len()), made);
                }
            }
            if !self.repeats(&failure, &plan) {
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
        }
    }

    /// Returns the instant at which a fraction of the time limit has passed, if it ever does.
    fn deadline(&self, fraction: f64) -> Option<Instant> {
        let limit = self
            .setup
            .model
            .time_limit
            .unwrap_or(match self.setup.model.strategy {
                ModelStrategy::Exhaust => EXHAUSTIVE_TIME_LIMIT,
                ModelStrategy::ExhaustOrSample | ModelStrategy::Replay(_) => TIME_LIMIT,
            });
        let part = Duration::try_from_secs_f64(limit.as_secs_f64() * fraction).ok()?;
        self.started.checked_add(part)
    }

    fn is_past(&self, fraction: f64) -> bool {
        self.deadline(fraction)
            .is_some_and(|end| Instant::now() >= end)
    }
}
