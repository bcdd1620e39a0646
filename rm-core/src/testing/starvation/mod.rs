//! A search for starvation, which bounds every wait while the load continues.
//!
//! Each task of a *mix* repeats one [`Job`] forever. In each step, the scheduler lets one task make
//! its next request or end its hold. It keeps the holds overlapping: it ends a hold only when no
//! task can take another one, and then it ends the oldest. Every wait must end within
//! [`WAIT_MAX`] steps.
//!
//! The search uses only the public API, and knows no rule of the protocol. The seed of a mix
//! chooses the following:
//!
//! * The jobs, and whether each uses tries, timeouts or a priority.
//! * The nodes, which borrow directly or through relays, with or without a cache.
//! * The lending policy, and real or tiny thresholds.
//! * Whether messages are still in flight at the next step, so that they can cross.
//!
//! **Limits.** A request that fails counts as served. The search therefore bounds neither tries nor
//! upgrades that keep failing.

mod job;
mod task;

use core::fmt::{self, Write as _};
use core::time::Duration;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub use self::job::{Job, Worker};
use self::task::{State, Task};
use super::random::Random;
use super::trial::{Deployment, Placement, Trial};
use super::{how_to_replay, panic_text, thresholds_for};
use crate::owner::Settings;
use crate::policy::Policy;
use crate::runtime::Domain;

const TASKS: usize = 6;
const NODES_MAX: usize = 4;

/// The simulated duration of a step.
const STEP: Duration = Duration::from_millis(50);

/// The longest permitted wait in steps. Every other task can finish several jobs in that time, even
/// after the second for which a priority lets it overtake.
const WAIT_MAX: u32 = 20 * TASKS as u32;

/// The number of steps in a run.
const STEPS: u32 = WAIT_MAX + WAIT_MAX / 2;

/// The longest delay of a timer that is only due because an owner has postponed some work.
const MOMENT: Duration = Duration::from_millis(2);

/// Maximum number of steps for which a message stays in flight. A longer delay is an outage.
const LAG_MAX: u32 = 3;

/// Maximum number of messages and timers in one step.
const EVENTS_MAX: u32 = 20_000;

/// The number of messages and timers that take a [`MOMENT`].
const EVENTS_PER_MOMENT: u32 = 20;

/// A request that has waited for too long, and the mix in which it did.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Starvation(String);

impl fmt::Debug for Starvation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Runs one mix of random jobs for each seed. Returns the longest wait, in steps.
///
/// # Errors
///
/// Returns the first request that starves. A livelock or a panic is reported in the same way.
pub fn search(
    trial: &Trial,
    seeds: impl IntoIterator<Item = u64>,
    job: impl Fn(&mut Random) -> Job,
) -> Result<u32, Starvation> {
    let mut longest = 0;
    for seed in seeds {
        let mut mix = Mix::new(trial, seed, &job);
        let outcome = catch_unwind(AssertUnwindSafe(|| mix.run())).unwrap_or_else(|panic| {
            // Dropping the requests of a broken owner would panic again.
            core::mem::forget(mix);
            Err(panic_text(&*panic).into())
        });

        let replay = how_to_replay(seed, None);
        let wait = outcome.map_err(|what| Starvation(format!("{what}\nreplay it: {replay}")))?;
        longest = longest.max(wait);
    }
    Ok(longest)
}

/// One run of the search.
struct Mix {
    random: Random,
    network: Deployment,
    tasks: Vec<Task>,
    /// The step until which the scheduler chooses at random. That finds deadlocks, but rarely keeps
    /// the holds overlapping.
    random_until: u32,
    /// The percentage of steps after which messages may stay in flight.
    lag_percent: u32,
}

impl Mix {
    fn new(trial: &Trial, seed: u64, job: &impl Fn(&mut Random) -> Job) -> Self {
        let mut random = Random::new(seed);
        let settings = Settings {
            thresholds: thresholds_for(seed),
            policy: match random.one_in(2) {
                true => Policy::default(),
                false => random.pick(&[Policy::Exact, Policy::adaptive(4), Policy::Max]),
            },
            ..Settings::default()
        };
        let mut network = Deployment::with_settings(trial, settings);
        let nodes = connect_nodes(&mut network, &mut random);

        // Overlapping holds need several tasks with the same job.
        let kinds = Vec::from_iter((0..2 + random.index(TASKS)).map(|_| random.next_u64()));

        let mut tasks = Vec::new();
        for number in 0..TASKS {
            let (place, domain) = &nodes[random.index(nodes.len())];
            let worker = Worker::new(number, domain.clone(), &mut random);
            let kind = match kinds.get(number) {
                Some(&kind) => kind,
                None => random.pick(&kinds),
            };
            tasks.push(Task::new(job(&mut Random::new(kind)), worker, place));
        }

        Self {
            network,
            tasks,
            random_until: random.pick(&[0, STEPS / 4, STEPS]),
            lag_percent: random.pick(&[0, 0, 70]),
            random,
        }
    }

    /// Returns the longest wait, or describes the failure.
    fn run(&mut self) -> Result<u32, String> {
        let mut longest = 0;
        for step in 0..STEPS {
            self.network.advance_clock(self.network.now().after(STEP));
            let may_lag = !step.is_multiple_of(LAG_MAX + 1);
            let deliveries = match may_lag && self.random.percent(self.lag_percent) {
                true => self.random.index(4),
                false => usize::MAX,
            };
            self.run_until_idle(step, deliveries)?;

            let waiters = self
                .tasks
                .iter()
                .filter(|task| task.state() == State::Waits);
            if let Some(waiter) = waiters.min_by_key(|task| task.since) {
                longest = longest.max(step - waiter.since);
                if longest > WAIT_MAX {
                    return Err(self.describe(waiter));
                }
            }
            self.resume_one(step);
        }
        Ok(longest)
    }

    /// Runs the tasks and the owners until nothing happens, or `deliveries` messages have arrived.
    fn run_until_idle(&mut self, step: u32, mut deliveries: usize) -> Result<(), String> {
        for event in 1..=EVENTS_MAX {
            // Two nodes may exchange messages until a request expires at both of them.
            if event.is_multiple_of(EVENTS_PER_MOMENT) {
                self.network.advance_clock(self.network.now().after(MOMENT));
            }

            let mut has_run = false;
            for task in &mut self.tasks {
                has_run |= task.run(step);
            }

            let soon = self.network.now().after(MOMENT);
            if deliveries > 0 && self.network.deliver_any(&mut self.random) {
                deliveries -= 1;
            } else if let Some(due) = self.network.next_timer().filter(|due| *due <= soon) {
                self.network.advance_clock(due);
            } else if !has_run {
                return Ok(());
            }
        }

        let names = Vec::from_iter(self.tasks.iter().map(|task| task.name.as_str()));
        Err(format!("the nodes never stop sending for {names:#?}"))
    }

    /// Lets one task continue, unless all are waiting.
    fn resume_one(&mut self, step: u32) {
        let ready = self
            .tasks
            .iter_mut()
            .filter(|task| task.state() != State::Waits);
        let next = match step < self.random_until {
            true => ready.min_by_key(|_| self.random.next_u64()),
            false => ready.min_by_key(|task| (task.state(), task.since)),
        };
        if let Some(task) = next {
            task.resume(step);
        }
    }

    fn describe(&self, waiter: &Task) -> String {
        let mut text = format!("{} starves. During its wait:", waiter.name);
        for task in self
            .tasks
            .iter()
            .filter(|task| !core::ptr::eq(*task, waiter))
        {
            let count = task.jobs_since(waiter.since);
            _ = write!(text, "\n  {} ran {count} times", task.name);
        }
        text
    }
}

/// Connects a random tree of nodes. Returns each node that may run tasks, with its description.
fn connect_nodes(network: &mut Deployment, random: &mut Random) -> Vec<(String, Domain)> {
    let (mut nodes, mut relays) = (Vec::new(), Vec::new());
    for index in 0..=random.index(NODES_MAX) {
        let placement = Placement {
            relay: (!relays.is_empty() && random.percent(60)).then(|| random.pick(&relays)),
            caches: !random.one_in(3),
        };

        let mut place = format!("node {index}");
        let domain = network.connect_as(&place, placement);
        if let Some(relay) = placement.relay {
            _ = write!(place, " behind node {relay}");
        }

        // A real relay always has a cache.
        match placement.caches {
            true => relays.push(index),
            false => place.push_str(" without a cache"),
        }
        nodes.push((place, domain));
    }

    if random.one_in(4) {
        nodes.push(("the server".into(), network.server().clone()));
    }
    nodes
}
