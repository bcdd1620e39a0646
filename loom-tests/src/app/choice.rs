//! The choices within one execution.
//!
//! At each *point*, an execution either takes the default or *deviates* from it, by running another
//! task or by injecting a fault. A [`Plan`] lists the deviations, so it identifies the execution.
//! The exhaustive search extends plans by one deviation at a time. A sample draws its deviations at
//! random, and records them as a plan that can be shortened and replayed.
//!
//! The points of local steps are numbered separately, so they do not affect any other plan.

use core::fmt;
use core::hash::{Hash, Hasher};
use core::str::FromStr;
use std::hash::DefaultHasher;

use rm_core::testing::random::Random;

use super::ids::{NodeId, TaskId};

/// A fault that the search can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// The running tasks and the messages in flight are slow, while other tasks' timers fire.
    Slow,
    /// All tasks pause until this node's lease has expired.
    LeaseLoss(NodeId),
    /// This node cannot reach the server, while all tasks keep running.
    Outage(NodeId),
    /// The current request fails. A lock request fails with `Unavailable`.
    Unavailable,
    /// The current request fails with `Timeout`.
    Timeout,
    /// This task's future is dropped.
    Cancel(TaskId),
    /// This node stops without running its destructors.
    Crash(NodeId),
}

/// A fault that a model enables separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FaultKind {
    Slow,
    LeaseLoss,
    Outage,
    FailedRequest,
    Cancellation,
    Crash,
}

impl Fault {
    const fn kind(self) -> FaultKind {
        match self {
            Self::Slow => FaultKind::Slow,
            Self::Outage(_) => FaultKind::Outage,
            Self::LeaseLoss(_) => FaultKind::LeaseLoss,
            Self::Unavailable | Self::Timeout => FaultKind::FailedRequest,
            Self::Cancel(_) => FaultKind::Cancellation,
            Self::Crash(_) => FaultKind::Crash,
        }
    }
}

/// The faults of an execution. The search has a budget for each class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FaultClass {
    Faultless,
    One(FaultKind),
    /// This many faults, none of which lasts. [`CLASS_FAULTS_MAX`] also stands for more.
    Several(u8),
    /// The same with a slow task. An unrelated ticker makes these plans numerous enough to displace
    /// the others.
    SeveralWithSlow(u8),
    /// An outage and other faults. These plans are always that numerous.
    SeveralWithOutage,
}

/// The highest number of faults that has a class of its own.
pub(super) const CLASS_FAULTS_MAX: u8 = 4;

impl FaultClass {
    /// Returns the class of an execution that also makes `deviation`.
    pub(super) fn after(self, deviation: Deviation) -> Self {
        let Choice::Inject(fault) = deviation.choice else {
            return self;
        };
        let next = |count: u8| CLASS_FAULTS_MAX.min(count + 1);
        match (self, fault.kind()) {
            (Self::Faultless, kind) => Self::One(kind),
            (Self::One(FaultKind::Outage) | Self::SeveralWithOutage, _)
            | (_, FaultKind::Outage) => Self::SeveralWithOutage,
            (Self::One(FaultKind::Slow), _) | (Self::One(_), FaultKind::Slow) => {
                Self::SeveralWithSlow(2)
            }
            (Self::SeveralWithSlow(count), _) | (Self::Several(count), FaultKind::Slow) => {
                Self::SeveralWithSlow(next(count))
            }
            (Self::One(_), _) => Self::Several(2),
            (Self::Several(count), _) => Self::Several(next(count)),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Choice {
    /// Runs this task after the previous one has blocked or ended.
    Switch(TaskId),
    /// Runs this task although the previous one could continue.
    Preempt(TaskId),
    /// Lets a task's other messages overtake one of its messages. This counts as a preemption.
    Delay,
    /// Loses a request to a store, whose future has been dropped.
    Lose,
    /// Ends the disruption that has this index among the current ones.
    End(u8),
    /// Lets the other tasks run before the lease of a crashed node expires.
    Linger,
    /// Seeds the choices of `select!`. This can only be the first deviation.
    Reseed(u8),
    Inject(Fault),
    /// Preempts a task at an await of a tokio type, after this many others. This is a local step.
    Yield(u8),
    /// Preempts a task that has released a lock or woken a task. This is a local step.
    Suspend,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Deviation {
    point: u32,
    choice: Choice,
}

impl Deviation {
    pub(super) const fn is_local(self) -> bool {
        matches!(self.choice, Choice::Yield(_) | Choice::Suspend)
    }

    pub(super) const fn is_yield(self) -> bool {
        matches!(self.choice, Choice::Yield(_))
    }
}

/// The deviations that the search makes during a pause. A plan can still make any other one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Openness {
    #[default]
    Open,
    /// Only the loss of this node's lease.
    LeaseLoss(NodeId),
    Closed,
}

impl Openness {
    fn allows(self, choice: Choice) -> bool {
        match self {
            Self::Open => true,
            Self::LeaseLoss(node) => choice == Choice::Inject(Fault::LeaseLoss(node)),
            Self::Closed => false,
        }
    }
}

/// The decision at the point of a local step.
pub(super) enum LocalPoint {
    Closed,
    /// The search wants to know which deviations were possible.
    Open(Opening),
    Yield(u8),
    Suspend,
}

/// A local point whose alternatives become known only later.
#[derive(Clone, Copy)]
pub(super) struct Opening {
    point: u32,
    fingerprint: u64,
}

/// The deviations of one execution, in order.
#[derive(Clone, Debug, Default)]
pub(super) struct Plan(pub(super) Vec<Deviation>);

impl Plan {
    pub(super) fn class(&self) -> FaultClass {
        let deviations = self.0.iter().copied();
        deviations.fold(FaultClass::Faultless, FaultClass::after)
    }

    pub(super) fn has_local_step(&self) -> bool {
        self.0.iter().any(|deviation| deviation.is_local())
    }

    pub(super) fn followed_by(&self, deviation: Deviation) -> Self {
        Self([&self.0[..], &[deviation]].concat())
    }

    /// Returns the same plan with the default seed for `select!`.
    pub(super) fn without_seed(&self) -> Self {
        let is_kept = |deviation: &Deviation| !matches!(deviation.choice, Choice::Reseed(_));
        Self(self.0.iter().copied().filter(is_kept).collect())
    }
}

/// A deviation that an execution could have made after its last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Alternative {
    pub(super) deviation: Deviation,
    /// The fingerprint of the execution up to the deviation.
    pub(super) fingerprint: u64,
    /// Whether the deviation ends a fault, or chooses the first task that runs after one.
    pub(super) follows_fault: bool,
}

/// The number of preemptions and faults that an execution may still make.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub(super) preemptions: u32,
    pub(super) faults: u8,
    /// The only kind of fault that is allowed, if there is such a limit.
    pub(super) kind: Option<FaultKind>,
}

/// Makes the choices of one execution, and records them.
#[derive(Clone, Debug)]
pub(super) struct Chooser {
    source: ChoiceSource,
    budget: Budget,
    hasher: DefaultHasher,
    /// Whether no task has been chosen since the last fault.
    is_after_fault: bool,
    /// Whether later points add to `alternatives`.
    is_collecting: bool,
    local_points: u32,
    /// Whether a suspension would only complete a yield, which a mutex makes while it is locked.
    has_free_suspension: bool,
    /// The index of the deviation that yields without a preemption, if this is a control.
    control: Option<usize>,
    /// The restriction of the current pause, which ends at a deviation or at the choice of a task.
    pub(super) openness: Openness,
    /// The seed for the choices of `select!`.
    pub(super) seed: u8,
    /// The number of points so far.
    pub(super) points: u32,
    /// The deviations so far.
    pub(super) made: Plan,
    /// The fingerprint of the execution up to its last deviation.
    pub(super) prefix: u64,
    pub(super) alternatives: Vec<Alternative>,
}

#[derive(Clone, Debug)]
enum ChoiceSource {
    /// The remaining deviations of a plan, in reverse order.
    Plan(Vec<Deviation>),
    Sample(Sampler),
}

impl Chooser {
    /// Creates a chooser that follows `plan`, and collects the alternatives after its end.
    pub(super) fn follow(plan: &Plan, budget: Budget) -> Self {
        let seed = match plan.0.first().map(|first| first.choice) {
            Some(Choice::Reseed(seed)) => seed,
            _ => 0,
        };
        let remaining = plan.without_seed().0.into_iter().rev().collect();
        Self::new(ChoiceSource::Plan(remaining), budget, seed)
    }

    /// Like [`follow`](Self::follow), but the yield at `index` lets no other task run.
    pub(super) fn control(plan: &Plan, index: usize, budget: Budget) -> Self {
        Self {
            control: Some(index),
            ..Self::follow(plan, budget)
        }
    }

    /// Creates a random chooser for an execution of about `points` points.
    pub(super) fn sample(mut random: Random, points: u32, budget: Budget) -> Self {
        let points = u64::from(points.max(4));
        let faults = 1 + random.below(u64::from(budget.faults) + 1);
        let steps_per_demotion = match random.below(4) {
            0 => 2,
            1 => 8,
            _ => (points / (2 * (1 + random.below(4)))).max(2),
        };
        let seed = random.next_u64() as u8;
        let points_per_end = random.pick(&[2, 4, 64]);
        let sampler = Sampler {
            random,
            points_per_end,
            priorities: Vec::new(),
            steps_per_demotion,
            points_per_fault: (points / (2 * faults)).max(2),
        };
        // Only this flag lets a runtime be seeded.
        let seed = if cfg!(tokio_unstable) { seed } else { 0 };
        Self::new(ChoiceSource::Sample(sampler), budget, seed)
    }

    fn new(source: ChoiceSource, budget: Budget, seed: u8) -> Self {
        let choice = Choice::Reseed(seed);
        let reseeding = (seed != 0).then_some(Deviation { point: 0, choice });
        Self {
            source,
            budget,
            hasher: DefaultHasher::new(),
            is_after_fault: false,
            is_collecting: true,
            local_points: 0,
            has_free_suspension: false,
            control: None,
            openness: Openness::Open,
            seed,
            points: 0,
            made: Plan(reseeding.into_iter().collect()),
            prefix: 0,
            alternatives: Vec::new(),
        }
    }

    /// Ignores the alternatives in the rest of the execution.
    pub(super) const fn stop_collecting(&mut self) {
        self.is_collecting = false;
    }

    /// Adds an event to the fingerprint, which reveals hidden randomness when a plan is repeated.
    pub(super) fn observe(&mut self, event: impl Hash) {
        event.hash(&mut self.hasher);
    }

    pub(super) fn fingerprint(&self) -> u64 {
        self.hasher.finish()
    }

    /// Returns the next task among `ready`, whose first element is the default. `switch` is the
    /// kind of a deviation.
    pub(super) fn schedule(&mut self, ready: &[TaskId], switch: fn(TaskId) -> Choice) -> TaskId {
        self.observe(ready);
        let others = ready[1..].iter().map(|&task| switch(task));
        let others: Vec<_> = others.filter(|&choice| self.can_afford(choice)).collect();
        let random = match &mut self.source {
            ChoiceSource::Sample(sampler) if self.openness == Openness::Open => {
                Some(switch(sampler.highest_priority(ready)))
            }
            ChoiceSource::Sample(_) | ChoiceSource::Plan(_) => None,
        };
        let choice = self.choose(&others, random);
        self.is_after_fault = false;
        self.openness = Openness::Open;
        match choice {
            Some(Choice::Switch(task) | Choice::Preempt(task)) => task,
            _ => ready[0],
        }
    }

    /// Returns the fault to inject at this point, if any.
    pub(super) fn fault(&mut self, possible: impl FnOnce() -> Vec<Fault>) -> Option<Fault> {
        let is_considered = self.budget.faults > 0
            && match &mut self.source {
                ChoiceSource::Plan(plan) => plan
                    .last()
                    .is_none_or(|next| !next.is_local() && next.point <= self.points),
                ChoiceSource::Sample(sampler) => sampler.random.one_in(sampler.points_per_fault),
            };
        if !is_considered {
            self.choose(&[], None);
            return None;
        }

        let mut possible = possible();
        possible.retain(|fault| self.budget.kind.is_none_or(|kind| fault.kind() == kind));
        let possible: Vec<_> = possible.into_iter().map(Choice::Inject).collect();
        let random = match &mut self.source {
            ChoiceSource::Sample(sampler) if !possible.is_empty() => {
                Some(sampler.random.pick(&possible))
            }
            ChoiceSource::Sample(_) | ChoiceSource::Plan(_) => None,
        };
        match self.choose(&possible, random) {
            Some(Choice::Inject(fault)) => Some(fault),
            _ => None,
        }
    }

    /// Returns `true` if the current message is to be slow.
    pub(super) fn delay(&mut self) -> bool {
        self.deviates_by(Choice::Delay)
    }

    /// Returns `true` if the current request is to be lost.
    pub(super) fn lose(&mut self) -> bool {
        self.deviates_by(Choice::Lose)
    }

    /// Returns `true` if the other tasks are to run before a crashed node's lease expires.
    pub(super) fn linger(&mut self) -> bool {
        self.deviates_by(Choice::Linger)
    }

    /// Returns the index of the disruption that is to end now, if any.
    pub(super) fn end(&mut self, indices: &[u8]) -> Option<usize> {
        let options: Vec<_> = indices.iter().copied().map(Choice::End).collect();
        let random = match &mut self.source {
            ChoiceSource::Sample(sampler) if !options.is_empty() => {
                let is_ending = sampler.random.one_in(sampler.points_per_end);
                is_ending.then(|| sampler.random.pick(&options))
            }
            ChoiceSource::Sample(_) | ChoiceSource::Plan(_) => None,
        };
        match self.choose(&options, random) {
            Some(Choice::End(index)) => Some(index.into()),
            _ => None,
        }
    }

    fn deviates_by(&mut self, choice: Choice) -> bool {
        let option = self.can_afford(choice).then_some(choice);
        let random = match &mut self.source {
            ChoiceSource::Sample(sampler) => option.filter(|_| sampler.random.one_in(4)),
            ChoiceSource::Plan(_) => None,
        };
        self.choose(option.as_slice(), random).is_some()
    }

    /// Passes the point of a local step.
    pub(super) fn local_point(&mut self) -> LocalPoint {
        let point = self.local_points;
        self.local_points += 1;

        if let ChoiceSource::Plan(plan) = &mut self.source
            && let Some(Deviation { choice, .. }) =
                plan.pop_if(|next| next.is_local() && next.point <= point)
            && self.can_afford(choice)
        {
            self.deviate(Deviation { point, choice });
            return match choice {
                Choice::Yield(awaits) => LocalPoint::Yield(awaits),
                _ => LocalPoint::Suspend,
            };
        }

        if !self.is_open() {
            return LocalPoint::Closed;
        }
        let fingerprint = self.fingerprint();
        LocalPoint::Open(Opening { point, fingerprint })
    }

    /// Returns `true` if the awaits of the running task must be counted.
    pub(super) const fn is_open(&self) -> bool {
        let is_past_plan = matches!(&self.source, ChoiceSource::Plan(plan) if plan.is_empty());
        self.control.is_some()
            || is_past_plan && self.is_collecting && self.can_afford(Choice::Suspend)
    }

    /// Returns `true` if the latest deviation is the yield of a [control](Self::control).
    pub(super) fn is_control(&self) -> bool {
        self.control
            .is_some_and(|index| index + 1 == self.made.0.len())
    }

    /// Adds the alternatives of an earlier local point.
    pub(super) fn offer(&mut self, opening: Opening, mut choices: Vec<Choice>) {
        let Opening { point, fingerprint } = opening;
        choices.retain(|&choice| self.can_afford(choice));
        self.alternatives
            .extend(choices.into_iter().map(|choice| Alternative {
                deviation: Deviation { point, choice },
                fingerprint,
                follows_fault: false,
            }));
    }

    /// Lets the other tasks of a sample run before `task`, whose time slice has ended.
    pub(super) fn demote(&mut self, task: TaskId) {
        if let ChoiceSource::Sample(sampler) = &mut self.source {
            sampler.demote(task);
        }
    }

    const fn can_afford(&self, choice: Choice) -> bool {
        !self.is_preemption(choice) || self.budget.preemptions > 0
    }

    const fn is_preemption(&self, choice: Choice) -> bool {
        matches!(
            choice,
            Choice::Preempt(_) | Choice::Delay | Choice::Yield(_)
        ) || matches!(choice, Choice::Suspend) && !self.has_free_suspension
    }

    /// Passes one point. A planned deviation that is not among `options` is skipped.
    fn choose(&mut self, options: &[Choice], random: Option<Choice>) -> Option<Choice> {
        let point = self.points;
        self.points += 1;

        let is_allowed = |choice: &Choice| self.openness.allows(*choice);
        let wanted = match &mut self.source {
            ChoiceSource::Sample(_) => random.filter(is_allowed),
            ChoiceSource::Plan(plan)
                if plan.is_empty() && self.is_collecting && !options.is_empty() =>
            {
                let (fingerprint, is_after_fault) = (self.hasher.finish(), self.is_after_fault);
                let allowed = options.iter().copied().filter(is_allowed);
                self.alternatives.extend(allowed.map(|choice| Alternative {
                    deviation: Deviation { point, choice },
                    fingerprint,
                    follows_fault: match choice {
                        Choice::Switch(_) | Choice::Preempt(_) => is_after_fault,
                        _ => matches!(choice, Choice::End(_)),
                    },
                }));
                None
            }
            ChoiceSource::Plan(plan) => plan
                .pop_if(|next| !next.is_local() && next.point <= point)
                .map(|next| next.choice),
        };
        let choice = wanted.filter(|choice| options.contains(choice))?;
        self.deviate(Deviation { point, choice });
        Some(choice)
    }

    fn deviate(&mut self, deviation: Deviation) {
        self.budget.preemptions -= u32::from(self.is_preemption(deviation.choice));
        match deviation.choice {
            Choice::Switch(_) | Choice::Lose | Choice::Linger | Choice::Reseed(_) => {}
            Choice::End(_) => self.is_after_fault = true,
            Choice::Preempt(_) | Choice::Delay => {}
            Choice::Yield(_) => self.has_free_suspension = true,
            Choice::Suspend => self.has_free_suspension = false,
            Choice::Inject(_) => {
                self.budget.faults -= 1;
                self.is_after_fault = true;
            }
        }
        self.openness = Openness::Open;
        self.prefix = self.fingerprint();
        self.made.0.push(deviation);
    }
}

/// A random scheduler after Burckhardt et al., "A Randomized Scheduler with Probabilistic
/// Guarantees of Finding Bugs". The task with the highest priority runs until it is demoted, so a
/// task can stay paused during another task's whole operation.
#[derive(Clone, Debug)]
struct Sampler {
    random: Random,
    /// The tasks, from the highest priority to the lowest.
    priorities: Vec<TaskId>,
    steps_per_demotion: u64,
    points_per_fault: u64,
    points_per_end: u64,
}

impl Sampler {
    fn highest_priority(&mut self, ready: &[TaskId]) -> TaskId {
        for task in ready {
            if !self.priorities.contains(task) {
                let rank = self.random.index(self.priorities.len() + 1);
                self.priorities.insert(rank, *task);
            }
        }
        if self.random.one_in(self.steps_per_demotion) {
            self.demote(ready[0]);
        }
        let mut by_priority = self.priorities.iter().copied();
        (by_priority.find(|task| ready.contains(task))).expect("each ready task has a priority")
    }

    fn demote(&mut self, task: TaskId) {
        self.priorities.retain(|&other| other != task);
        self.priorities.push(task);
    }
}

impl Choice {
    /// Returns the letter and the number that stand for this choice in the text of a plan.
    const fn code(self) -> (char, u8) {
        match self {
            Self::Switch(TaskId(task)) => ('s', task),
            Self::Preempt(TaskId(task)) => ('p', task),
            Self::Delay => ('d', 0),
            Self::Lose => ('x', 0),
            Self::End(index) => ('n', index),
            Self::Linger => ('g', 0),
            Self::Reseed(seed) => ('r', seed),
            Self::Yield(awaits) => ('y', awaits),
            Self::Suspend => ('w', 0),
            Self::Inject(Fault::Crash(NodeId(node))) => ('k', node),
            Self::Inject(Fault::Slow) => ('e', 0),
            Self::Inject(Fault::Outage(NodeId(node))) => ('o', node),
            Self::Inject(Fault::LeaseLoss(NodeId(node))) => ('l', node),
            Self::Inject(Fault::Unavailable) => ('u', 0),
            Self::Inject(Fault::Timeout) => ('t', 0),
            Self::Inject(Fault::Cancel(TaskId(task))) => ('c', task),
        }
    }

    fn from_code(letter: char, number: u8) -> Option<Self> {
        let faults = [
            Fault::Slow,
            Fault::Outage(NodeId(number)),
            Fault::LeaseLoss(NodeId(number)),
            Fault::Unavailable,
            Fault::Timeout,
            Fault::Cancel(TaskId(number)),
            Fault::Crash(NodeId(number)),
        ];
        let others = [
            Self::Switch(TaskId(number)),
            Self::Preempt(TaskId(number)),
            Self::Delay,
            Self::Lose,
            Self::End(number),
            Self::Linger,
            Self::Reseed(number),
            Self::Yield(number),
            Self::Suspend,
        ];
        let mut all = faults.map(Self::Inject).into_iter().chain(others);
        all.find(|choice| choice.code() == (letter, number))
    }
}

/// Formats a plan as in `4p1-12l0`, or as `default` if it is empty.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = |Deviation { point, choice }: &Deviation| {
            let (letter, number) = choice.code();
            format!("{point}{letter}{number}")
        };
        match &self.0[..] {
            [] => f.write_str("default"),
            all => f.write_str(&all.iter().map(code).collect::<Vec<_>>().join("-")),
        }
    }
}

impl FromStr for Plan {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let parse = |code: &str| {
            let letter = code.chars().find(char::is_ascii_lowercase)?;
            let (point, number) = code.split_once(letter)?;
            Some(Deviation {
                point: point.parse().ok()?,
                choice: Choice::from_code(letter, number.parse().ok()?)?,
            })
        };
        match text {
            "default" => Ok(Self::default()),
            _ => text
                .split('-')
                .map(parse)
                .collect::<Option<_>>()
                .map(Self)
                .ok_or(()),
        }
    }
}
