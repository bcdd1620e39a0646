//! The explored system: owners, the channels between them, and clients.
//!
//! Like sessions, channels deliver messages in order and exactly once. All other scheduling is
//! nondeterministic. The next action can come from any client with an enabled step, from any
//! channel that has a message, or from a timer.
//!
//! A state is a short list of IDs that refer to values in the [`Store`].

use std::sync::Arc;

use smallvec::SmallVec;

use super::channel::Channel;
use super::mode::{Mode, mode};
use super::plan::{Fault, Input, Plan, Timer};
use super::script::{Client, Step};
use super::store::{CreditId, Outcome, OwnerId, OwnerOutput, QueueId, Store};
use crate::credit::{Classes, Credit, Level};
use crate::error::Denied;
use crate::id::{LoanId, PeerId, Token};
use crate::message::DenialCause;
use crate::owner::effect::Effects;
use crate::owner::{Hold, Owner};
use crate::resource::{Lending, ResourceType};
use crate::testing::compatibility::kept;
use crate::time::Time;

/// The phase of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    Converting,
    Holding,
    Idle,
    Waiting,
}

/// The state of one client.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientState {
    /// The index of the client's next step.
    pub(super) next: u16,
    pub(super) phase: Phase,
    /// Whether the pending request is uncontended, meaning that no other client has requested
    /// credit, or held credit that the request needs, since the request was made.
    pub(super) is_alone: bool,
    /// Whether the client was notified of a waiter since its hold last changed, and the hold is
    /// still contended.
    pub(super) is_notified: bool,
    /// The client whose request was the oldest, and known to all nodes, when this client asked for
    /// its hold. Cleared when that client makes another request.
    pub(super) arrived_behind: Option<u8>,
    /// The credit that the client holds.
    pub(super) holds: CreditId,
    /// The compatibility class of the client's hold.
    pub(super) classes: Classes,
    /// The fencing token of the client's hold.
    pub(super) fence: u64,
}

impl ClientState {
    pub(super) fn step(&self) -> usize {
        usize::from(self.next)
    }
}

/// A transition of the explored system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// A client takes its next step.
    Client(u8),
    /// The first message on a channel is delivered.
    Deliver(u16),
    /// A timer fires at a node.
    Timer(u8, Timer),
}

/// The actions that are possible in a state.
pub(super) type Actions = SmallVec<[Action; 16]>;

/// One global state.
#[derive(Clone, Debug)]
pub(super) struct World {
    pub(super) owners: SmallVec<[OwnerId; 5]>,
    /// The message queues, indexed by channel.
    pub(super) queues: SmallVec<[QueueId; 8]>,
    pub(super) clients: SmallVec<[ClientState; 4]>,
    /// The timers that can fire, with their nodes. They follow from the owners.
    timers: SmallVec<[(u8, Timer); 4]>,
    /// For each lock mode, the highest fencing token among the holds that have ended.
    pub(super) ended: SmallVec<[(Mode, u64); 2]>,
    /// The most recently written value, which consists of the writer's client number and step.
    pub(super) written: Option<[u8; 2]>,
}

impl World {
    /// Creates the initial state, in which the root has all the credit.
    pub(super) fn new<T: ResourceType>(plan: &Plan<T>, store: &mut Store<T>) -> Self {
        let (settings, capital) = (&plan.settings, &plan.capital);
        let root = Owner::root(
            Arc::clone(settings),
            capital.clone(),
            1,
            0,
            LoanId::default(),
        );
        let mut owners = SmallVec::new();
        owners.push(store.keep_owner(plan, root));
        for node in 1..plan.tree.len() {
            let mut owner =
                Owner::debtor(Arc::clone(settings), capital.clone(), 0, LoanId::default());
            let creditor = PeerId(plan.tree.creditor(node) as u64);
            owner.on_creditor_up(Time::ZERO, creditor, 0, &mut Effects::new());
            owners.push(store.keep_owner(plan, owner));
        }
        let client = |_: &Client<_>| ClientState {
            next: 0,
            phase: Phase::Idle,
            is_alone: false,
            is_notified: false,
            arrived_behind: None,
            holds: CreditId::EMPTY,
            classes: Classes::NONE,
            fence: 0,
        };
        Self {
            queues: SmallVec::from_elem(QueueId::EMPTY, 2 * (plan.tree.len() - 1)),
            clients: plan.clients.iter().map(client).collect(),
            owners,
            timers: SmallVec::new(),
            ended: SmallVec::new(),
            written: None,
        }
    }

    /// Returns `true` if no message is in flight, and no timer is due.
    pub(super) fn is_quiet(&self) -> bool {
        self.queues.iter().all(|&queue| queue == QueueId::EMPTY)
            && self.timers.iter().all(|&(_, timer)| timer != Timer::Due)
    }

    /// Returns all enabled actions.
    pub(super) fn actions<T: ResourceType>(&self, plan: &Plan<T>) -> Actions {
        let mut actions = Actions::new();
        for (index, client) in self.clients.iter().enumerate() {
            let script = &plan.clients[index];
            let is_converting = |other: usize| self.clients[other].phase == Phase::Converting;
            let may_step = match (script.steps.get(client.step()), client.phase) {
                (None, _) => false,
                (Some(Step::Release), _) if script.blocked_by.is_some_and(is_converting) => false,
                (Some(Step::Cancel), _) | (Some(_), Phase::Holding | Phase::Idle) => true,
                (Some(_), Phase::Converting | Phase::Waiting) => false,
            };
            if may_step {
                actions.push(Action::Client(index as u8));
            }
        }
        for (index, &queue) in self.queues.iter().enumerate() {
            if queue != QueueId::EMPTY {
                actions.push(Action::Deliver(index as u16));
            }
        }
        for &(node, timer) in &self.timers {
            actions.push(Action::Timer(node, timer));
        }
        actions
    }

    /// Performs one action and processes the resulting messages and outcomes. Returns the node at
    /// which the action ran.
    pub(super) fn go<T: ResourceType>(
        &mut self,
        plan: &Plan<T>,
        store: &mut Store<T>,
        action: Action,
    ) -> Result<usize, Fault> {
        let (node, outcome) = self.perform(plan, store, action)?;
        self.settle(plan, store, node, &outcome)?;
        Ok(node)
    }

    /// Performs one action and returns its node and outcome. The caller applies the effects with
    /// [`settle`](Self::settle).
    pub(super) fn perform<T: ResourceType>(
        &mut self,
        plan: &Plan<T>,
        store: &mut Store<T>,
        action: Action,
    ) -> Result<(usize, std::rc::Rc<Outcome>), Fault> {
        let (to, input) = match action {
            Action::Client(client) => return self.step(plan, store, usize::from(client)),
            Action::Timer(node, timer) => (usize::from(node), Input::Timer(timer)),
            Action::Deliver(channel) => {
                let index = usize::from(channel);
                let (from, to) = Channel::of(index).ends(&plan.tree);
                let (message, rest) = store.pop(self.queues[index]);
                self.queues[index] = rest;
                let from = from as u8;
                (to, Input::Deliver { from, message })
            }
        };
        let outcome = store.outcome(plan, self.owners[to], input)?;
        self.owners[to] = outcome.owner;
        Ok((to, outcome))
    }

    /// Performs a client's next step.
    fn step<T: ResourceType>(
        &mut self,
        plan: &Plan<T>,
        store: &mut Store<T>,
        index: usize,
    ) -> Result<(usize, std::rc::Rc<Outcome>), Fault> {
        let script = &plan.clients[index];
        let (step, phase) = (self.clients[index].step(), self.clients[index].phase);
        let what = &script.steps[step];
        let mut input = Input::Step {
            client: index as u8,
            step: step as u8,
        };
        self.note_contention(plan, store, index, what);
        if matches!(what, Step::Acquire { .. }) {
            self.note_arrival(plan, index);
        }
        let client = &mut self.clients[index];
        let (holds, classes) = (client.holds, client.classes);
        client.next += 1;
        match (what, phase) {
            (Step::Acquire { .. }, _) => client.phase = Phase::Waiting,
            (Step::Convert { .. }, _) => client.phase = Phase::Converting,
            (Step::Cancel, Phase::Converting) => client.phase = Phase::Holding,
            (Step::Cancel, Phase::Waiting) => {
                client.phase = Phase::Idle;
                client.next = script.end_of_hold(step) as u16;
            }
            (Step::Cancel, Phase::Holding) => {
                client.next = script.end_of_hold(step) as u16;
                input = Input::End {
                    client: index as u8,
                    step: step as u8,
                };
                self.end_hold(index, Phase::Idle);
            }
            (Step::Cancel, Phase::Idle) => {
                unreachable!("a cancel step always follows a request")
            }
            (Step::Reduce { .. }, _) => self.end_hold(index, Phase::Holding),
            (Step::Release, _) => self.end_hold(index, Phase::Idle),
            (Step::ReturnSpare | Step::RecallIfIdle { .. } | Step::GracefulShutdown, _) => {}
            (Step::WriteValue, _) => self.written = Some([index as u8, step as u8]),
        }
        let outcome = store.outcome(plan, self.owners[script.place], input)?;
        self.owners[script.place] = outcome.owner;
        if let Step::Reduce { keep } = what {
            let keep = T::Level::of(keep).draw(store.credit(holds));
            let client = &mut self.clients[index];
            client.classes = kept::<T>(classes, &keep, &plan.capital);
            (client.holds, client.fence) = (store.keep_credit(&keep), outcome.fence);
            client.is_notified &= client.holds == holds;
        }
        Ok((script.place, outcome))
    }

    /// Updates the `is_alone` flags if `step` is a new request. The request is uncontended if no
    /// message is in flight, and every client is idle or holds permits that it does not need. All
    /// other pending requests become contended.
    fn note_contention<T: ResourceType>(
        &mut self,
        plan: &Plan<T>,
        store: &Store<T>,
        index: usize,
        step: &Step<T::Credit>,
    ) {
        let holds = self.clients.iter().map(|client| store.credit(client.holds));
        let free = || holds.fold(plan.capital.clone(), |free, held| free.less(held));
        let fits = match step {
            Step::Acquire { ask, try_only, .. } => T::IS_POOL && *try_only && free().covers(ask),
            Step::Convert { .. } => false,
            _ => return,
        };

        let competes = |client: &ClientState| match client.phase {
            Phase::Converting | Phase::Waiting => true,
            Phase::Holding => !fits,
            Phase::Idle => false,
        };
        let is_alone = self.is_quiet() && !self.clients.iter().any(competes);
        for client in &mut self.clients {
            client.is_alone = false;
        }
        self.clients[index].is_alone = is_alone;
    }

    /// Processes the messages, request outcomes and notifications that `node` produced.
    pub(super) fn settle<T: ResourceType>(
        &mut self,
        plan: &Plan<T>,
        store: &mut Store<T>,
        node: usize,
        outcome: &Outcome,
    ) -> Result<(), Fault> {
        for told in &outcome.told {
            match told {
                OwnerOutput::Deny { token, why } => self.on_deny(plan, store, node, *token, why)?,
                OwnerOutput::Grant {
                    token,
                    fence,
                    credit,
                } => self.on_grant(plan, store, node, *token, (*credit, *fence))?,
                OwnerOutput::Leaving => {}
                OwnerOutput::Wanted { order, .. } if order.seq >= plan.requests.len() as u64 => {
                    return Err(Fault("a holder is notified of an idle recall".into()));
                }
                OwnerOutput::Wanted { token, .. } => {
                    self.clients[token.index as usize].is_notified = true;
                }
                OwnerOutput::Lost { .. } => {
                    return Err(Fault("a hold is lost although no session ended".into()));
                }
                OwnerOutput::Send { to, message } => {
                    let to = to.0 as usize;
                    let index = if node != 0 && to == plan.tree.creditor(node) {
                        Channel::up(node)
                    } else if to != 0 && to < plan.tree.len() && plan.tree.creditor(to) == node {
                        Channel::down(to)
                    } else {
                        return Err(Fault(format!(
                            "a message to node {to}, which is not a neighbor"
                        )));
                    };
                    self.queues[index] = store.push(plan, self.queues[index], *message);
                }
            }
        }

        self.timers.retain(|&mut (at, _)| usize::from(at) != node);
        (self.timers).extend(outcome.timers.iter().map(|&timer| (node as u8, timer)));

        // A guard discards a notice once its hold is no longer contended.
        let owner = store.owner(self.owners[node]);
        for (index, client) in self.clients.iter_mut().enumerate() {
            if client.is_notified && plan.clients[index].place == node {
                let hold = owner.hold(plan.token(index, client.step() - 1));
                client.is_notified = hold.is_some_and(Hold::is_wanted);
            }
        }
        Ok(())
    }

    fn on_grant<T: ResourceType>(
        &mut self,
        plan: &Plan<T>,
        store: &Store<T>,
        node: usize,
        token: Token,
        (granted, fence): (CreditId, u64),
    ) -> Result<(), Fault> {
        let (index, step) = self.pending(plan, node, token)?;
        let ((asked, classes), credit) = (plan.asked(index, step), store.credit(granted));
        if asked != credit && !T::Level::of(credit).reaches(&T::Level::of(asked)) {
            return Err(Fault(format!(
                "client {} asked for {asked:?} and is granted {credit:?}",
                plan.client_name(index)
            )));
        }
        let converts = self.clients[index].phase == Phase::Converting;
        if converts {
            self.check_turn(plan, store, index)?;
            let client = &mut self.clients[index];
            client.is_notified &= client.holds == granted;
            self.end_hold(index, Phase::Holding);
        }
        for &((ended, ended_class), ended_fence) in &self.ended {
            let ended = store.credit(ended);
            let conflicts =
                ended.conflicts(credit, &plan.capital) || ended_class.conflicts(classes);
            if T::LENDING == Lending::Consumable
                && !converts
                && ended.conflicts(credit, &plan.capital)
            {
                return Err(Fault(format!(
                    "{credit:?} is granted, but some of it was already consumed as part of {ended:?}"
                )));
            }
            if ended_fence >= fence && conflicts {
                let begins = mode::<T>(credit, classes, plan);
                let ended = mode::<T>(ended, ended_class, plan);
                return Err(Fault(format!(
                    "the token of this {begins}, {fence:#x}, is not above {ended_fence:#x}, \
                     the token of an earlier {ended}"
                )));
            }
        }
        let client = &mut self.clients[index];
        client.phase = Phase::Holding;
        client.holds = granted;
        client.classes = classes;
        client.fence = fence;
        Ok(())
    }

    fn on_deny<T: ResourceType>(
        &mut self,
        plan: &Plan<T>,
        store: &Store<T>,
        node: usize,
        token: Token,
        why: &Denied,
    ) -> Result<(), Fault> {
        let (index, step) = self.pending(plan, node, token)?;
        let script = &plan.clients[index];
        let is_try = matches!(script.steps[step], Step::Acquire { try_only: true, .. });
        let is_closing = *why == Denied::ShuttingDown && self.shuts_down_above(plan, store, node);
        if let Denied::WouldDeadlock { blockers } = why
            && (T::HAS_MODES
                || blockers
                    .iter()
                    .any(|blocker| blocker.is(DenialCause::Cycle)))
        {
            self.check_cycle(plan, store, index)?;
        }
        let is_late = script.has_deadline(step) && matches!(why, Denied::Timeout { .. });
        let client = &mut self.clients[index];
        // Only a few denial reasons are valid, because no request asks for more than the resource's
        // total credit.
        match (client.phase, why) {
            (Phase::Converting, why)
                if is_closing || is_late || matches!(why, Denied::WouldDeadlock { .. }) =>
            {
                client.phase = Phase::Holding;
                client.next = script.next_release(step) as u16;
            }
            (Phase::Waiting, why)
                if is_closing
                    || is_late
                    || is_try && !client.is_alone && matches!(why, Denied::Busy { .. }) =>
            {
                client.phase = Phase::Idle;
                client.next = script.end_of_hold(step + 1) as u16;
            }
            _ => {
                let alone = if client.is_alone {
                    ", although there was no competing request"
                } else {
                    ""
                };
                let name = plan.client_name(index);
                return Err(Fault(format!("client {name} is denied{alone}: {why}")));
            }
        }
        Ok(())
    }

    /// Returns `true` if `node` or any of its ancestors is shutting down gracefully.
    fn shuts_down_above<T: ResourceType>(
        &self,
        plan: &Plan<T>,
        store: &Store<T>,
        node: usize,
    ) -> bool {
        store.owner(self.owners[node]).is_shutting_down()
            || node != 0 && self.shuts_down_above(plan, store, plan.tree.creditor(node))
    }

    /// Returns the client that is waiting for the request `token`, and the script step that made
    /// the request.
    fn pending<T: ResourceType>(
        &self,
        plan: &Plan<T>,
        node: usize,
        token: Token,
    ) -> Result<(usize, usize), Fault> {
        let index = token.index as usize;
        if let Some(client) = self.clients.get(index)
            && matches!(client.phase, Phase::Converting | Phase::Waiting)
            && plan.clients[index].place == node
            && plan.token(index, client.step() - 1) == token
        {
            return Ok((index, client.step() - 1));
        }
        Err(Fault(format!(
            "an outcome for {token}, which is not waiting"
        )))
    }

    fn end_hold(&mut self, index: usize, phase: Phase) {
        let client = &mut self.clients[index];
        client.phase = phase;
        let holds = core::mem::replace(&mut client.holds, CreditId::EMPTY);
        let mode = (holds, core::mem::take(&mut client.classes));
        let fence = core::mem::take(&mut client.fence);
        match self.ended.binary_search_by_key(&mode, |&(mode, _)| mode) {
            Ok(place) => self.ended[place].1 = fence.max(self.ended[place].1),
            Err(place) => self.ended.insert(place, (mode, fence)),
        }
    }
}
