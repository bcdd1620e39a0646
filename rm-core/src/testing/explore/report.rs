//! Exploration results: statistics on success, or a step-by-step counterexample on failure.

use core::fmt::{self, Write as _};
use core::time::Duration;

use super::channel::Channel;
use super::mode::mode;
use super::plan::{Plan, Timer};
use super::script::Step;
use super::search::Found;
use super::store::{OwnerOutput, Store};
use super::world::{Action, Phase, World};
use crate::credit::Classes;
use crate::id::Order;
use crate::message::Message;
use crate::resource::ResourceType;
use crate::testing::render;

/// Statistics of an exploration that found no violation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// Number of runs. Each request order is explored in a separate run.
    pub runs: u64,
    /// Number of distinct states, summed over all runs.
    pub states: u64,
    /// Number of states with no message in flight. A [`Reduction`](super::Reduction) does not
    /// change this number.
    pub quiet: u64,
    /// Number of actions tried.
    pub transitions: u64,
    /// Length of the longest execution from the initial state, in steps.
    pub deepest: usize,
    /// Total duration of the exploration.
    pub elapsed: Duration,
}

impl Report {
    /// Combines two reports.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            runs: self.runs + other.runs,
            states: self.states + other.states,
            quiet: self.quiet + other.quiet,
            transitions: self.transitions + other.transitions,
            deepest: self.deepest.max(other.deepest),
            elapsed: self.elapsed + other.elapsed,
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            runs,
            states,
            quiet,
            transitions,
            deepest,
            elapsed,
        } = self;
        write!(
            f,
            "{runs:>5} runs {states:>10} states ({quiet:>8} idle) {transitions:>10} \
             transitions, deepest {deepest:>3}, {:>6.1} s",
            elapsed.as_secs_f64()
        )
    }
}

/// A counterexample: an execution that violates a checked property.
///
/// `{}` and `{:?}` produce the same output, so a test can simply return this error.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("{what}\norders, oldest first: {order:?}\n{trace}")]
pub struct Violation {
    /// A description of the violated property.
    pub what: String,
    /// The request order of the failing run, as request numbers from oldest to youngest.
    pub order: Vec<usize>,
    /// Number of steps in the trace, counting client actions and message deliveries.
    pub steps: usize,
    /// Number of distinct states visited before the violation was found, summed over all request
    /// orders. This excludes the subsequent search for the shortest trace.
    pub states: u64,
    /// A human-readable trace that lists each action, the messages it caused, and the resulting
    /// ledger.
    pub trace: String,
}

impl fmt::Debug for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl<T: ResourceType> Plan<T> {
    /// Returns a client's name: A, B, C and so on.
    pub(super) fn client_name(&self, client: usize) -> String {
        match u8::try_from(client) {
            Ok(small @ 0..26) => char::from(b'A' + small).to_string(),
            _ => format!("client{client}"),
        }
    }

    /// Returns a description of a request, such as `B's write`, followed by its number.
    pub(super) fn request_name(&self, order: Order) -> String {
        let Some(place) = self.requests.get(order.seq as usize) else {
            return format!("an idle recall (#{})", order.seq);
        };
        let (ask, classes) = match &self.clients[place.client].steps[place.step] {
            Step::Acquire { ask, classes, .. } => (ask, *classes),
            Step::Convert { to, classes } => (to, *classes),
            Step::GracefulShutdown => {
                let client = self.client_name(place.client);
                return format!("{client}'s shutdown (#{})", order.seq);
            }
            Step::Cancel
            | Step::Reduce { .. }
            | Step::Release
            | Step::ReturnSpare
            | Step::RecallIfIdle { .. }
            | Step::WriteValue => {
                return format!("an unknown request {order}");
            }
        };
        format!(
            "{}'s {} (#{})",
            self.client_name(place.client),
            mode::<T>(ask, classes, self),
            order.seq
        )
    }

    /// Replays a counterexample to build a readable trace. `before` is the number of states visited
    /// in earlier runs.
    pub(super) fn violation(&self, order: Vec<usize>, before: u64, found: Found) -> Violation {
        let mut trace = String::new();
        let mut store = Store::new();
        let mut world = World::new(self, &mut store);
        let mut last = None;
        for (index, &action) in found.path.iter().chain(&found.cycle).enumerate() {
            if index == found.path.len() {
                trace.push_str("  ---- the cycle starts here ----\n");
            }
            let _ = writeln!(
                trace,
                "{:>4}  {}",
                index + 1,
                self.describe_action(&world, &store, action)
            );
            // If this action panics or violates an invariant, that is the failure that the search
            // found. The failure is printed at the end of the trace.
            let Ok((node, outcome)) = world.perform(self, &mut store, action) else {
                break;
            };
            for told in &outcome.told {
                let _ = writeln!(trace, "        {}", self.describe_output(&store, told));
            }
            if world.settle(self, &mut store, node, &outcome).is_err() {
                break;
            }
            let _ = writeln!(
                trace,
                "        {}",
                self.describe_ledgers(&world, &store, node)
            );
            last = Some(node);
        }
        for node in (0..self.tree.len()).filter(|&node| Some(node) != last) {
            let _ = writeln!(
                trace,
                "  end:  {}",
                self.describe_ledgers(&world, &store, node)
            );
        }
        let _ = writeln!(trace, "  => {}", found.fault.0);
        let steps = found.path.len() + found.cycle.len();
        Violation {
            what: found.fault.0,
            order,
            steps,
            states: before + found.states as u64,
            trace,
        }
    }

    fn describe_action(&self, world: &World, store: &Store<T>, action: Action) -> String {
        match action {
            Action::Client(client) => {
                let client = usize::from(client);
                let node = self.tree.name(self.clients[client].place);
                let name = self.client_name(client);
                let state = &world.clients[client];
                let what = match &self.clients[client].steps[state.step()] {
                    Step::Acquire {
                        ask,
                        classes,
                        try_only,
                    } => {
                        let verb = if *try_only { "tries" } else { "asks for" };
                        format!("{verb} {} {ask:?}", mode::<T>(ask, *classes, self))
                    }
                    Step::Cancel if state.phase == Phase::Holding => {
                        "cancels, but was already granted".into()
                    }
                    Step::Cancel => "cancels".into(),
                    Step::Convert { to, classes } => {
                        format!("converts to {} {to:?}", mode::<T>(to, *classes, self))
                    }
                    Step::Reduce { keep } => {
                        format!(
                            "reduces to {} {keep:?}",
                            mode::<T>(keep, Classes::NONE, self)
                        )
                    }
                    Step::Release => "releases".into(),
                    Step::ReturnSpare => "makes its node return unused credit".into(),
                    Step::RecallIfIdle { debtor } => {
                        format!(
                            "recalls the loan of {} if it is idle",
                            self.tree.name(*debtor)
                        )
                    }
                    Step::GracefulShutdown => "makes its node shut down".into(),
                    Step::WriteValue => "writes the value".into(),
                };
                format!("{name} at {node} {what}")
            }
            Action::Timer(node, timer) => self.describe_timer(usize::from(node), timer),
            Action::Deliver(index) => {
                let index = usize::from(index);
                let (from, to) = Channel::of(index).ends(&self.tree);
                let (from, to) = (self.tree.name(from), self.tree.name(to));
                let message = store.messages(world.queues[index]).next();
                let message = message.map_or_else(String::new, |m| self.describe_message(m));
                format!("{to} receives from {from}: {message}")
            }
        }
    }

    fn describe_timer(&self, node: usize, timer: Timer) -> String {
        let node = self.tree.name(node);
        match timer {
            Timer::Due => format!("the timer of {node} fires"),
            Timer::Expiry(request) => {
                let request = self.request_name(self.orders[usize::from(request)]);
                format!("{request} expires at {node}")
            }
        }
    }

    fn describe_output(&self, store: &Store<T>, told: &OwnerOutput) -> String {
        let client = |index: u32| self.client_name(index as usize);
        match told {
            OwnerOutput::Deny { token, why } => format!("{} is denied: {why}", client(token.index)),
            OwnerOutput::Grant { token, fence, .. } => {
                format!("{} is granted, token {fence:#x}", client(token.index))
            }
            OwnerOutput::Leaving => "credit is being returned".into(),
            OwnerOutput::Lost { token, why } => {
                format!("{} loses its hold: {why}", client(token.index))
            }
            OwnerOutput::Send { to, message } => {
                let to = to.0 as usize;
                let name = if to < self.tree.len() {
                    self.tree.name(to)
                } else {
                    "an unknown node"
                };
                format!(
                    "to {name}: {}",
                    self.describe_message(store.message(*message))
                )
            }
            OwnerOutput::Wanted { token, order } => {
                let waiter = self.request_name(*order);
                format!("{} is notified that {waiter} waits", client(token.index))
            }
        }
    }

    fn describe_message(&self, message: &Message<T::Credit, T::Level>) -> String {
        render::of_message(message, &|order| self.request_name(*order))
    }

    fn describe_ledgers(&self, world: &World, store: &Store<T>, node: usize) -> String {
        let owner = store.owner(world.owners[node]);
        let mut text = format!(
            "[{}: borrowed {:?}, cached {:?}",
            self.tree.name(node),
            owner.borrowed(),
            owner.cached()
        );
        for (token, hold) in owner.holds() {
            let client = self.client_name(token.index as usize);
            let _ = write!(text, ", {client} holds {:?}", hold.credit);
        }
        for (peer, loan) in owner.loans() {
            let _ = write!(text, ", lent {} {loan:?}", self.tree.name(peer.0 as usize));
        }
        for waiting in owner.waiting() {
            let _ = write!(text, ", waits: {}", self.request_name(waiting.order));
        }
        for (order, version) in owner.pending_wants() {
            let _ = write!(
                text,
                ", wants for {} v{}",
                self.request_name(order),
                version.0
            );
        }
        for step in owner.recall_steps() {
            let _ = write!(
                text,
                ", to keep {:?} for {}",
                step.keep,
                self.request_name(step.order)
            );
        }
        for (peer, step) in owner.sent_steps() {
            let peer = self.tree.name(peer.0 as usize);
            let _ = write!(
                text,
                ", recalls {peer} to {:?} for {}",
                step.keep,
                self.request_name(step.order)
            );
        }
        text.push(']');
        text
    }
}
