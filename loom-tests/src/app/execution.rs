//! One execution of a model: its tasks and its simulated server.
//!
//! No `RefCell` is borrowed while application code runs.

mod compounds;
mod cycles;
mod delays;
mod disruptions;
mod faults;
mod local;
mod mutexes;
mod observations;
mod operations;
mod origins;
mod outages;
mod polling;
mod round_trip;
mod spawned;
mod stalls;
mod steps;
mod stopping;
mod task;
mod turns;
mod wakeups;

use core::cell::{Cell, LazyCell, RefCell};
use core::fmt;
use core::hash::Hash;
use core::panic::Location;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rm_core::driver::Driver;
use rm_core::id::TypeId;
use rm_core::monitor;
use rm_core::testing::trial::{Deployment, Trial};
use rm_node::Client;
use rm_node::internal::client_in_model;

use self::compounds::CompoundState;
use self::cycles::TimedOutRequest;
use self::disruptions::Disruptions;
use self::local::{Handover, LocalSteps, StretchStart};
use self::mutexes::Mutexes;
pub(super) use self::mutexes::{LockCall, LockRole};
use self::origins::Origins;
use self::round_trip::Traffic;
pub(super) use self::round_trip::{Leg, SentUpdate, Transit};
use self::spawned::SpawnedTasks;
pub(super) use self::stalls::Activity;
pub(super) use self::stopping::Stop;
use self::stopping::Stopped;
use self::task::Cancellation;
pub(super) use self::task::{Lifetime, ModelTask, Pause, TaskFuture, TaskPhase, TaskStatus};
use self::turns::{Turn, TurnState};
use super::blind_spot::BlindSpot;
use super::choice::Chooser;
use super::clock::Clock;
use super::contention::{Contention, LockUsers};
use super::ids::{NodeId, TaskId};
use super::isolation::Attempt;
use super::trace::{CallSite, StepTrace};
use super::waits::Waits;
use super::watchdog::Counters;
use super::{Model, RegisterType, World};

/// Maximum number of tasks in one execution. The number of nodes has the same limit.
pub const TASKS_MAX: usize = 200;

/// Maximum number of steps in one execution. Exceeding it indicates an endless loop.
pub const STEPS_MAX: usize = 120_000;

/// The stack size of a task, in machine words. It equals that of a test's thread.
pub(super) const STACK_WORDS: usize = 1 << 18;

/// The server's epoch. A real server counts the minutes since 2020, so its tokens exceed 2^53.
const EPOCH: u32 = 5_000_000;

thread_local! {
    static CURRENT: RefCell<Option<Rc<Execution>>> = const { RefCell::new(None) };
}

/// A server that is created while the monitor is installed, which makes its tables small.
type LazyDeployment = LazyCell<RefCell<Deployment>, Box<dyn FnOnce() -> RefCell<Deployment>>>;

/// The mechanism that suspends and resumes tasks.
pub(super) trait Scheduler {
    /// Returns the task that calls this method, if any.
    fn current(&self) -> Option<TaskId>;

    /// Runs other tasks until it is the turn of the current task, which has set its status.
    fn switch(&self, execution: &Execution, task: TaskId);

    /// Resumes a task from within the code of another task.
    fn resume_nested(&self, _: TaskId) {}

    /// Returns `true` if the task has a paused stack for [`resume_nested`](Self::resume_nested).
    fn can_resume(&self, _: TaskId) -> bool {
        false
    }

    /// Orders the current task's memory accesses with all other steps, without a switch.
    fn synchronize(&self) {}

    /// Returns `true` if a task can stay suspended within a poll while all other tasks are blocked.
    fn can_delay_polls(&self) -> bool;
}

/// The parts of a model that all its executions share.
pub(super) struct Setup {
    pub(super) model: Model,
    /// The model's own types, and the built-in types that the scenario has used.
    pub(super) types: RefCell<Trial>,
    /// The other built-in types. Their tables would take a quarter of each execution's time.
    pub(super) unused_types: RefCell<BTreeMap<TypeId, RegisterType>>,
    pub(super) scenario: Rc<dyn Fn(&World)>,
    pub(super) attempt: Arc<Attempt>,
    pub(super) counters: Arc<Counters>,
    /// The handovers after which a task cannot be suspended.
    pub(super) locked_handovers: RefCell<BTreeSet<Handover>>,
    pub(super) blind_spots: RefCell<BTreeSet<BlindSpot>>,
    pub(super) contention: RefCell<Contention>,
    /// Whether a task has accessed [`Shared`](super::Shared) data.
    pub(super) has_used_store: Cell<bool>,
    /// The names of the spawned tasks that have continued after a release.
    pub(super) spawned_releasers: RefCell<BTreeSet<String>>,
}

pub(super) struct Execution {
    pub(super) setup: Rc<Setup>,
    pub(super) clock: Rc<Clock>,
    pub(super) chooser: RefCell<Chooser>,
    pub(super) tasks: RefCell<Vec<ModelTask>>,
    pub(super) final_checks: RefCell<Vec<Box<dyn FnOnce()>>>,
    pub(super) steps: Cell<usize>,
    /// A description of the first cycle of waits that a timeout ended.
    pub(super) wait_cycle: RefCell<Option<String>>,
    pub(super) trace: RefCell<StepTrace>,
    pub(super) local: LocalSteps,
    mutexes: Mutexes,
    scheduler: Rc<dyn Scheduler>,
    deployment: LazyDeployment,
    nodes: RefCell<Vec<Client>>,
    crashed_nodes: RefCell<BTreeSet<NodeId>>,
    spawned: SpawnedTasks,
    origins: RefCell<Origins>,
    disruptions: RefCell<Disruptions>,
    outages_started: Cell<usize>,
    /// The number of messages to and from stores so far.
    messages_sent: Cell<u64>,
    waits: RefCell<Waits>,
    lock_users: RefCell<LockUsers>,
    /// The requests that have timed out since time last passed.
    timed_out: RefCell<Vec<TimedOutRequest>>,
    local_locks: Cell<usize>,
    /// The value of `steps` when time last passed.
    time_passed_at: Cell<usize>,
    /// Whether no task was ready at that time.
    was_stalled: Cell<bool>,
    /// The value of `steps` at the last step of a foreground task.
    foreground_ran_at: Cell<usize>,
    /// How often time has passed only for the sake of spawned tasks.
    final_waits: Cell<usize>,
    stopped: RefCell<Option<Stopped>>,
}

impl Execution {
    /// Creates an execution, and makes it the current one of this thread.
    pub(super) fn start(
        setup: &Rc<Setup>,
        clock: &Rc<Clock>,
        scheduler: Rc<dyn Scheduler>,
        chooser: Chooser,
    ) -> Rc<Self> {
        setup.counters.executions.fetch_add(1, Ordering::Relaxed);
        setup.counters.steps.fetch_add(1, Ordering::Relaxed);
        setup.counters.last_steps().clear();

        let own_setup = Rc::clone(setup);
        let deploy = move || {
            let deployment = Deployment::new(&own_setup.types.borrow());
            Driver::of(deployment.server()).on_epoch(EPOCH);
            RefCell::new(deployment)
        };

        let execution = Rc::new(Self {
            setup: Rc::clone(setup),
            clock: Rc::clone(clock),
            chooser: RefCell::new(chooser),
            tasks: RefCell::default(),
            final_checks: RefCell::default(),
            steps: Cell::new(0),
            wait_cycle: RefCell::default(),
            trace: RefCell::default(),
            local: LocalSteps::default(),
            mutexes: Mutexes::default(),
            scheduler,
            deployment: LazyCell::new(Box::new(deploy)),
            nodes: RefCell::default(),
            crashed_nodes: RefCell::default(),
            spawned: SpawnedTasks::default(),
            origins: RefCell::new(Origins::new()),
            disruptions: RefCell::default(),
            outages_started: Cell::new(0),
            messages_sent: Cell::new(0),
            waits: RefCell::default(),
            lock_users: RefCell::default(),
            timed_out: RefCell::default(),
            local_locks: Cell::new(0),
            time_passed_at: Cell::new(0),
            was_stalled: Cell::new(false),
            foreground_ran_at: Cell::new(0),
            final_waits: Cell::new(0),
            stopped: RefCell::default(),
        });

        monitor::install(Some(Rc::<Self>::clone(&execution)));
        CURRENT.set(Some(Rc::clone(&execution)));
        execution
    }

    pub(super) fn current() -> Option<Rc<Self>> {
        CURRENT.try_with(|current| current.borrow().clone()).ok()?
    }

    /// Removes and returns the current execution of this thread.
    pub(super) fn uninstall() -> Option<Rc<Self>> {
        monitor::install(None);
        CURRENT.take()
    }

    /// Returns the ID and the client of the node called `name`. Connects the node if it is new.
    #[track_caller]
    pub(super) fn node(&self, name: &str) -> (NodeId, Client) {
        let known = self.find_node(name);
        let mut nodes = self.nodes.borrow_mut();
        let index = known.map_or(nodes.len(), NodeId::index);
        assert!(
            index < TASKS_MAX,
            "a model can have at most {TASKS_MAX} nodes"
        );

        if known.is_none() {
            let domain = self.deployment.borrow_mut().connect(name);
            nodes.push(client_in_model(domain, name, Deployment::LEASE));
        }
        (NodeId(index as u8), nodes[index].clone())
    }

    fn find_node(&self, name: &str) -> Option<NodeId> {
        let nodes = self.nodes.borrow();
        NodeId::in_order()
            .zip(nodes.iter())
            .find_map(|(node, client)| (client.name() == name).then_some(node))
    }

    /// Adds a task, and returns its ID.
    #[track_caller]
    pub(super) fn add_task(
        &self,
        node: NodeId,
        lifetime: Lifetime,
        future: Option<TaskFuture>,
    ) -> TaskId {
        let is_from_scenario = lifetime == Lifetime::Foreground && self.current_task().is_none();
        let cancellation = match is_from_scenario && self.setup.model.cancels_tasks {
            true => Cancellation::Possible,
            false => Cancellation::Never,
        };
        let status = match lifetime {
            _ if self.crashed_nodes.borrow().contains(&node) => TaskStatus::Crashed,
            Lifetime::Spawned => TaskStatus::Blocked,
            Lifetime::Foreground | Lifetime::Background => TaskStatus::Ready(Pause::Open),
        };

        let index = self.task_count();
        let name = self.next_task_name(node);
        assert!(
            index < TASKS_MAX,
            "a model can have at most {TASKS_MAX} tasks"
        );

        self.tasks.borrow_mut().push(ModelTask {
            name,
            node,
            status,
            result: None,
            lifetime,
            is_library: false,
            cancellation,
            future,
            wake_flag: self.clock.wake_flag(TaskId(index as u8)),
            traffic: Traffic::default(),
            turn: Turn::default(),
            compound: CompoundState::default(),
            spawn_site: Location::caller(),
            next_start: StretchStart::Step,
            was_forced_to_yield: false,
            handovers: 0,
            calls: 0,
            is_node_guessed: false,
            phase: TaskPhase::BetweenPolls,
            ungranted: None,
            sites: BTreeMap::new(),
        });
        TaskId(index as u8)
    }

    fn next_task_name(&self, node: NodeId) -> Rc<str> {
        match self.count(|task| task.node == node && !task.is_library) {
            0 => self.node_name(node).into(),
            earlier => format!("{}#{}", self.node_name(node), earlier + 1).into(),
        }
    }

    fn node_name(&self, node: NodeId) -> String {
        match node {
            NodeId::STORE => "store".into(),
            NodeId::UNKNOWN => "task".into(),
            _ => self.nodes.borrow()[node.index()].name().into(),
        }
    }

    fn task_name(&self, task: TaskId) -> Rc<str> {
        self.with_task(task, |task| Rc::clone(&task.name))
    }

    fn has_crashed(&self, task: TaskId) -> bool {
        let node = self.with_task(task, |task| task.node);
        self.crashed_nodes.borrow().contains(&node)
    }

    pub(super) fn note_blind_spot(&self, blind_spot: BlindSpot) {
        if !self.has_stopped() {
            self.setup.blind_spots.borrow_mut().insert(blind_spot);
        }
    }

    pub(super) fn run_scenario(self: &Rc<Self>) {
        let world = World::new(Rc::clone(self));
        self.catch("the scenario", || (self.setup.scenario)(&world));
        self.on_scenario_end();

        if !self.has_foreground_task() {
            self.fail("the scenario has no tasks; add them with `Node::spawn`".into());
        }
    }

    /// Runs the final checks if the tasks have finished, and otherwise drops the checks.
    pub(super) fn run_final_checks(&self) {
        let has_finished = self.reopen_if_finished();
        self.report_cycle(self.waits.borrow().unrefuted_cycle());

        for check in self.final_checks.take() {
            self.catch("the final check", || {
                if has_finished && !self.has_stopped() {
                    check();
                }
            });
        }

        self.stop(Stop::Finished);
    }

    /// Returns `true` if a task that must end has not ended yet.
    fn has_foreground_task(&self) -> bool {
        self.count(|task| task.lifetime == Lifetime::Foreground && !task.has_ended()) > 0
    }

    pub(super) fn is_ready(&self, task: TaskId) -> bool {
        self.with_task(task, |task| task.is_ready())
    }

    pub(super) fn count(&self, is_counted: impl Fn(&ModelTask) -> bool) -> usize {
        self.tasks
            .borrow()
            .iter()
            .filter(|task| is_counted(task))
            .count()
    }

    /// Returns the number of tasks so far, including those that have ended.
    pub(super) fn task_count(&self) -> usize {
        self.tasks.borrow().len()
    }

    /// Returns the tasks that exist at the time of the call.
    pub(super) fn task_ids(&self) -> impl Iterator<Item = TaskId> + use<> {
        TaskId::in_order().take(self.task_count())
    }

    pub(super) fn with_task<R>(&self, task: TaskId, access: impl FnOnce(&mut ModelTask) -> R) -> R {
        access(&mut self.tasks.borrow_mut()[task.index()])
    }

    /// Returns the running task, unless it is unwinding. No other task can run during a panic.
    pub(super) fn current_task(&self) -> Option<TaskId> {
        (!std::thread::panicking()).then(|| self.calling_task())?
    }

    /// Returns the running task, even if it is unwinding.
    fn calling_task(&self) -> Option<TaskId> {
        self.current_spawned_task()
            .or_else(|| self.scheduler.current())
    }

    /// Adds an action of the current task to the trace. `identity` is the part of the action that
    /// must be equal when the execution is repeated.
    pub(super) fn record(&self, identity: impl Hash, action: String, site: Option<CallSite>) {
        if let Some(site) = site {
            self.note_step_site(site);
        }
        if let Some(task) = self.running_task() {
            self.with_task(task, |task| task.compound.has_effect = true);
        }

        self.trace_task(|trace, name| {
            let position = site.map(|site| (site.line(), site.column()));
            self.note_round_event((&name, &identity, position));
            self.chooser.borrow_mut().observe((identity, position));
            trace.push(name, action, site.into());
        });
    }

    /// Records for the watchdog that the running task takes a step at `site`.
    pub(super) fn note_step_site(&self, site: CallSite) {
        if let Some(task) = self.running_task() {
            self.setup.counters.last_steps().insert(task, site);
        }
    }

    /// Calls `write` with the trace and the current task's name, unless the execution has stopped.
    fn trace_task(&self, write: impl FnOnce(&mut StepTrace, Rc<str>)) {
        if let Some(task) = self.current_task()
            && !self.has_stopped()
        {
            let name = self.with_task(task, |task| Rc::clone(&task.name));
            write(&mut self.trace.borrow_mut(), name);
        }
    }
}

impl fmt::Debug for Execution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Execution").finish_non_exhaustive()
    }
}
