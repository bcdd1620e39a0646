//! The exhaustive state-space search.
//!
//! A depth-first search visits each state once and identifies it by a 128-bit fingerprint. It
//! detects every cycle, because a state that leads back to itself is still on the current path.
//! Client scripts are finite, so a cycle consists only of protocol messages and is a livelock. The
//! search stores complete states only for the current path, and 16 bytes for every other state.
//!
//! Depth-first search tends to find long counterexamples, so after a failure, a breadth-first
//! search looks for the shortest one.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::hash::Identities;
use super::identity::Scratch;
use super::invariants::Checked;
use super::plan::{Fault, Plan, Reduction};
use super::store::Store;
use super::world::{Action, Actions, World};
use crate::resource::ResourceType;
use crate::testing::quiet::quietly;

/// The limits of a search.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Maximum number of states. Exceeding it means that the scenario is too large.
    pub(super) states_max: usize,
    /// Maximum length of an execution. Exceeding it means that the scenario does not terminate.
    pub(super) steps_max: usize,
}

impl Limits {
    fn check(self, states: usize, steps: usize) -> Result<(), Fault> {
        let Self {
            states_max,
            steps_max,
        } = self;
        if states > states_max {
            return Err(Fault(format!(
                "more than {states_max} states: the scenario is too large"
            )));
        }
        if steps > steps_max {
            return Err(Fault(format!(
                "a run exceeded {steps_max} steps without terminating"
            )));
        }
        Ok(())
    }
}

/// Statistics of a search.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Visited {
    pub(super) states: u64,
    pub(super) quiet: u64,
    pub(super) transitions: u64,
    pub(super) deepest: usize,
}

/// A counterexample found by the search.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) path: Vec<Action>,
    /// For a livelock, the steps that lead from the end of `path` back to the same state.
    pub(super) cycle: Vec<Action>,
    pub(super) fault: Fault,
    /// Number of distinct states visited for this request order before the fault was found.
    pub(super) states: usize,
}

/// Maximum number of states to visit when searching for the shortest counterexample.
const SHORTEST_STATES_MAX: usize = 1_000_000;

/// One state on the current path of the depth-first search.
struct Frame {
    world: World,
    identity: u128,
    actions: Actions,
    /// Number of `actions` that have been tried.
    done: usize,
}

impl Frame {
    const fn new(world: World, identity: u128, actions: Actions) -> Self {
        Self {
            world,
            identity,
            actions,
            done: 0,
        }
    }

    /// Returns the next untried action and a copy of the state to apply it to.
    fn next(&mut self) -> Option<(Action, World)> {
        let action = *self.actions.get(self.done)?;
        self.done += 1;
        Some((action, self.world.clone()))
    }
}

/// Visits every state that is reachable under one request order.
pub(super) fn visit_all<T: ResourceType>(plan: &Plan<T>, limits: Limits) -> Result<Visited, Found> {
    match depth_first(plan, limits) {
        Ok(visited) => Ok(visited),
        Err(found) if found.cycle.is_empty() => Err(shorter(plan, found)),
        Err(found) => Err(shorter_cycle(plan, found)),
    }
}

fn depth_first<T: ResourceType>(plan: &Plan<T>, limits: Limits) -> Result<Visited, Found> {
    let mut mover = ActionExecutor::new(plan);
    let mut seen = Identities::default();
    let mut on_path = Identities::default();
    let mut stack: Vec<Frame> = Vec::new();
    let mut quiet = Identities::default();
    let mut visited = Visited::default();
    let fail = |stack: &[Frame], states, fault| Found {
        path: path_of(stack),
        cycle: Vec::new(),
        fault,
        states,
    };

    let reduction = plan.sound_reduction();
    let tried = |world: &World| match reduction {
        Reduction::None => world.actions(plan),
        Reduction::PersistentSets => plan.reduced(world, world.actions(plan)),
    };

    let world = mover.start();
    let identity = mover.identity(&world);
    seen.insert(identity);
    on_path.insert(identity);
    let actions = tried(&world);
    stack.push(Frame::new(world, identity, actions));
    while let Some(top) = stack.last_mut() {
        let Some((action, mut world)) = top.next() else {
            on_path.remove(&top.identity);
            stack.pop();
            continue;
        };
        visited.transitions += 1;
        mover
            .go(&mut world, action)
            .map_err(|fault| fail(&stack, seen.len(), fault))?;
        let identity = mover.identity(&world);
        if !seen.insert(identity) {
            if on_path.contains(&identity) {
                return Err(cycle_of(&stack, seen.len(), identity));
            }
            continue;
        }
        let actions = tried(&world);
        mover
            .check(&world, &actions)
            .map_err(|fault| fail(&stack, seen.len(), fault))?;
        visited.deepest = visited.deepest.max(stack.len());
        if world.is_quiet() {
            let plain = world.without_arrivals();
            quiet.insert(plain.map_or(identity, |plain| mover.identity(&plain)));
        }
        if let Err(fault) = limits.check(seen.len(), stack.len()) {
            return Err(fail(&stack, seen.len(), fault));
        }
        on_path.insert(identity);
        stack.push(Frame::new(world, identity, actions));
    }
    visited.states = seen.len() as u64;

    // The initial state has no messages in flight either.
    visited.quiet = 1 + quiet.len() as u64;
    Ok(visited)
}

/// Returns the path of actions up to and including the most recently tried one.
fn path_of(stack: &[Frame]) -> Vec<Action> {
    stack
        .iter()
        .map(|frame| frame.actions[frame.done - 1])
        .collect()
}

fn cycle_of(stack: &[Frame], states: usize, identity: u128) -> Found {
    let start = stack.iter().position(|frame| frame.identity == identity);
    let start = start.expect("a state on the path is on the stack");
    let mut path = path_of(stack);
    let cycle = path.split_off(start);
    Found {
        path,
        cycle,
        fault: Fault("livelock: these steps lead back to the same state".into()),
        states,
    }
}

/// Returns the shortest path to any violation. Falls back to the counterexample `found` if the
/// search exceeds the state limit.
fn shorter<T: ResourceType>(plan: &Plan<T>, found: Found) -> Found {
    let mut mover = ActionExecutor::new(plan);
    let start = mover.start();
    match breadth_first(&mut mover, &start, &Identities::default()) {
        Some((path, Some(fault))) => Found {
            path,
            cycle: Vec::new(),
            fault,
            ..found
        },
        Some((_, None)) | None => found,
    }
}

/// Shortens a livelock counterexample. Returns the shortest path to any state on its cycle, and the
/// shortest cycle through that state.
fn shorter_cycle<T: ResourceType>(plan: &Plan<T>, found: Found) -> Found {
    let mut mover = ActionExecutor::new(plan);
    let mut world = mover.start();
    let mut on_cycle = Identities::default();
    let steps = found.path.iter().chain(&found.cycle).enumerate();
    on_cycle.extend(steps.filter_map(|(index, &action)| {
        mover.go(&mut world, action).ok()?;
        (index >= found.path.len()).then(|| mover.identity(&world))
    }));
    let start = mover.start();
    let path = match breadth_first(&mut mover, &start, &on_cycle) {
        Some((path, Some(fault))) => {
            return Found {
                path,
                cycle: Vec::new(),
                fault,
                ..found
            };
        }
        Some((path, None)) => path,
        None => return found,
    };
    let mut entry = start;
    for &action in &path {
        if mover.go(&mut entry, action).is_err() {
            return found;
        }
    }
    let back = Identities::from_iter([mover.identity(&entry)]);
    match breadth_first(&mut mover, &entry, &back) {
        Some((cycle, None)) => Found {
            path,
            cycle,
            ..found
        },
        Some((_, Some(_))) | None => found,
    }
}

/// Returns the shortest path from `start` to a violation, or the shortest non-empty path to one of
/// the `goals`. Tries all interleavings, because skipping some would yield longer paths.
fn breadth_first<T: ResourceType>(
    mover: &mut ActionExecutor<'_, T>,
    start: &World,
    goals: &Identities,
) -> Option<(Vec<Action>, Option<Fault>)> {
    let plan = mover.plan;
    let mut seen = Identities::default();
    // For each state, its predecessor and the action that led to it.
    let mut reached: Vec<(usize, Action)> = Vec::new();
    let path_to = |reached: &[(usize, Action)], mut from: usize, last| {
        let mut path = vec![last];
        while from > 0 {
            let (before, action) = reached[from - 1];
            path.push(action);
            from = before;
        }
        path.reverse();
        path
    };
    let mut queue = VecDeque::from([(start.clone(), 0)]);
    while let Some((world, number)) = queue.pop_front() {
        for action in world.actions(plan) {
            let mut next = world.clone();
            if let Err(fault) = mover.go(&mut next, action) {
                return Some((path_to(&reached, number, action), Some(fault)));
            }
            let identity = mover.identity(&next);
            if goals.contains(&identity) {
                return Some((path_to(&reached, number, action), None));
            }
            if !seen.insert(identity) {
                continue;
            }
            if let Err(fault) = mover.check(&next, &next.actions(plan)) {
                return Some((path_to(&reached, number, action), Some(fault)));
            }
            reached.push((number, action));
            if reached.len() > SHORTEST_STATES_MAX {
                return None;
            }
            queue.push_back((next, reached.len()));
        }
    }
    None
}

/// An executor that applies actions and memoizes their results. It reports a panic in an `Owner` as
/// a violation.
struct ActionExecutor<'a, T: ResourceType> {
    plan: &'a Plan<T>,
    store: Store<T>,
    scratch: Scratch,
}

impl<'a, T: ResourceType> ActionExecutor<'a, T> {
    fn new(plan: &'a Plan<T>) -> Self {
        Self {
            plan,
            store: Store::new(),
            scratch: Scratch::default(),
        }
    }

    fn start(&mut self) -> World {
        World::new(self.plan, &mut self.store)
    }

    fn go(&mut self, world: &mut World, action: Action) -> Result<(), Fault> {
        world.go(self.plan, &mut self.store, action).map(|_| ())
    }

    fn check(&self, world: &World, actions: &Actions) -> Result<(), Fault> {
        let (plan, store) = (self.plan, &self.store);
        let checked = Checked { world, plan, store };
        without_panic(|| {
            checked.check()?;
            if actions.is_empty() {
                checked.check_end()
            } else {
                Ok(())
            }
        })
    }

    fn identity(&mut self, world: &World) -> u128 {
        world.identity(self.plan, &self.store, &mut self.scratch)
    }
}

/// Runs `act` and reports a panic as a violation.
pub(super) fn without_panic<R>(act: impl FnOnce() -> Result<R, Fault>) -> Result<R, Fault> {
    quietly(|| catch_unwind(AssertUnwindSafe(act))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text
            .or_else(|| panic.downcast_ref::<&str>().copied())
            .unwrap_or("panic without a message");
        Err(Fault(format!("panic: {text}")))
    })
}
