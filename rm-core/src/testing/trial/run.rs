//! A single run of a trial. It sets up the scenario, executes steps in the order that the seed
//! determines, and runs the final checks.
//!
//! User code is only called while the `World` is not borrowed, and its panics are caught.

use core::task::{Context, Poll};
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use super::stage::Stage;
use super::world::{Choice, World};
use super::{Fault, POINTS_MAX, Register};
use crate::owner::Settings;
use crate::testing::panic_text;
use crate::testing::random::Random;
use crate::testing::thresholds_for;

/// Maximum number of steps in a run. A terminating scenario needs far fewer.
const TURNS_MAX: usize = 100_000;

/// Maximum number of consecutive timers that enable no step. A blocked lock transaction sends
/// deadlock probes forever, so its timers never run out.
const IDLE_TIMERS_MAX: usize = 1_000;

/// Maximum number of lines at each end of a long trace. The lines in between are omitted.
const TRACE_END_LINES: usize = 100;

/// When idle, the simulation resumes a paused node with probability `1 / WAKES_EARLY`, and
/// otherwise advances time.
const WAKES_EARLY: u64 = 2;

/// A fault to inject, with the node that fails and the yield point at which it fails.
#[derive(Clone, Copy, Debug)]
pub(super) struct Incident {
    pub(super) fault: Fault,
    pub(super) node: usize,
    pub(super) point: usize,
}

/// Statistics of a successful run.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunStatistics {
    pub(super) nodes: usize,
    pub(super) points: usize,
    pub(super) has_hit_holder: bool,
}

/// The details of a failed run.
#[derive(Clone, Debug)]
pub(super) struct Found {
    pub(super) what: String,
    pub(super) fault: String,
    pub(super) trace: String,
}

impl Found {
    pub(super) fn too_long(points: usize) -> Self {
        let what = format!(
            "the scenario has {points} points, and a fault is tried at each: make it shorter, with at most {POINTS_MAX}"
        );
        Self {
            what,
            fault: "without a fault".into(),
            trace: String::new(),
        }
    }
}

pub(super) fn once(
    types: &[Register],
    seed: u64,
    incident: Option<Incident>,
    scenario: &impl Fn(&Stage),
) -> Result<RunStatistics, Found> {
    let settings = Settings {
        thresholds: thresholds_for(seed),
        ..Settings::default()
    };
    let world = Rc::new(RefCell::new(World::new(types, settings)));
    let outcome = caught(|| scenario(&Stage::new(Rc::clone(&world))))
        .and_then(|()| play(&world, seed, incident))
        .and_then(|ran| {
            let checks = std::mem::take(&mut world.borrow_mut().checks);
            let judged = caught(|| checks.into_iter().for_each(|check| check()));
            judged.map(|()| ran)
        });
    let outcome = outcome.map_err(|what| {
        let world = world.borrow();
        Found {
            what,
            fault: world.describe(incident.map(|it| (it.fault, it.node, it.point))),
            trace: shortened(world.trace.as_deref().unwrap_or_default()),
        }
    });
    // Drop the tasks and final checks to break reference cycles. Tasks refer to the `World`, and
    // checks may refer to tasks.
    let (tasks, checks) = {
        let mut world = world.borrow_mut();
        (world.take_tasks(), std::mem::take(&mut world.checks))
    };
    drop((tasks, checks));
    outcome
}

fn shortened(trace: &str) -> String {
    let lines: Vec<_> = trace.split_inclusive('\n').collect();
    let omitted = lines.len().saturating_sub(2 * TRACE_END_LINES);
    if omitted == 0 {
        return trace.into();
    }
    let (start, rest) = lines.split_at(TRACE_END_LINES);
    format!(
        "{}  ({omitted} lines omitted)\n{}",
        start.concat(),
        rest[omitted..].concat()
    )
}

/// Executes steps until none is enabled.
fn play(
    world: &Rc<RefCell<World>>,
    seed: u64,
    mut incident: Option<Incident>,
) -> Result<RunStatistics, String> {
    let mut random = Random::new(seed);
    let (mut points, mut idle_timers) = (0, 0);
    let mut has_hit_holder = false;
    for _ in 0..TURNS_MAX {
        if let Some(it) = incident.take_if(|it| it.point == points) {
            let mut world = world.borrow_mut();
            has_hit_holder |= world.holds(it.node);
            world.fail(it.fault, it.node);
        }
        let choices = world.borrow().choices();
        if choices.is_empty() {
            idle_timers += 1;
            if idle_timers > IDLE_TIMERS_MAX || is_over(&mut world.borrow_mut(), &mut random) {
                return rest(&world.borrow(), points, has_hit_holder);
            }
            continue;
        }
        let choice = choices[random.below(choices.len() as u64) as usize];
        world.borrow_mut().act(choice);
        if let Choice::Poll(task) = choice {
            poll(world, task)?;
        }
        points += 1;
        idle_timers = 0;
    }
    Err(format!(
        "still running after {TURNS_MAX} steps: make sure that each task terminates"
    ))
}

/// Resumes a paused node or advances time when no step is enabled. Returns `true` if neither is
/// possible.
fn is_over(world: &mut World, random: &mut Random) -> bool {
    match (world.standing(), world.next_time()) {
        (None, None) => return true,
        (None, Some(time)) => world.pass_until(time),
        (Some(node), None) => world.wake_up(node),
        (Some(node), Some(_)) if random.one_in(WAKES_EARLY) => world.wake_up(node),
        (Some(_), Some(time)) => world.pass_until(time),
    }
    false
}

fn rest(world: &World, points: usize, has_hit_holder: bool) -> Result<RunStatistics, String> {
    let unfinished = world.unfinished();
    if unfinished.is_empty() {
        return Ok(RunStatistics {
            nodes: world.nodes(),
            points,
            has_hit_holder,
        });
    }
    Err(format!(
        "blocked forever with no message in flight: {}",
        unfinished.join(", ")
    ))
}

/// Polls a task, which runs until it is next pending.
fn poll(world: &Rc<RefCell<World>>, index: usize) -> Result<(), String> {
    let lifted = world.borrow_mut().lift(index);
    let Some((mut task, waker)) = lifted else {
        return Ok(());
    };
    match caught(|| task.as_mut().poll(&mut Context::from_waker(&waker)))? {
        Poll::Pending => world.borrow_mut().put_back(index, task),
        Poll::Ready(()) => world.borrow_mut().on_task_done(index),
    }
    Ok(())
}

fn caught<R>(run: impl FnOnce() -> R) -> Result<R, String> {
    let done = catch_unwind(AssertUnwindSafe(run));
    done.map_err(|panic| format!("panic: {}", panic_text(&*panic)))
}
