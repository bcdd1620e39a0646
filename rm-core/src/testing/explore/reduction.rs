//! Partial-order reduction. It selects a subset of the enabled steps that is enough to find every
//! violation.
//!
//! Steps at different nodes are independent. A step consumes a message, fires a timer or performs a
//! client action. It changes one owner and its clients, and appends to queues. It leads to the same
//! state whether another node's step runs before or after it. A search that tries both orders
//! visits the intermediate states needlessly. Below, a due timer counts as a message to its node.
//!
//! **Which steps are tried.** A *cluster* is a set of nodes that cannot receive new input from
//! outside until one of them acts. That is, each channel into the cluster either already has a
//! message, or its sender cannot act until the cluster sends something. If some cluster has a
//! message to consume, only the steps at its nodes are tried. These steps form a persistent set.
//! Otherwise all steps are tried.
//!
//! **Why this is sound.** Let `s` be a state in which only the steps of a cluster were tried, and
//! let `w` be any execution from `s`.
//!
//! 1. If `w` contains a step of the cluster, the first such step can be moved to the front. The
//!    steps before it happened at other nodes and could not give the cluster new input. If `w`
//!    contains no such step, any step of the cluster can be prepended to `w`. In both cases an
//!    explored execution leads from `s` to the same end.
//! 2. *No livelock is missed.* By 1, an infinite execution implies an infinite explored execution.
//!    The number of states is finite, so some state repeats, and the search finds the cycle.
//! 3. *No quiescent or final state is missed.* If `w` ends in a state with no messages in flight,
//!    it consumes the cluster's pending message. The first case of 1 therefore applies at each
//!    state along the path, and the same state is reached.
//! 4. *No step is missed.* Without livelocks, every execution can be extended to one that
//!    terminates. Each step of each owner in each of its states, together with its causal history,
//!    is therefore part of an explored execution. So the search finds every panic, inconsistent
//!    ledger, misdirected or wrong outcome, and disagreement between a creditor and its debtor.
//! 5. *No conflict is missed*, provided that the credit obeys the law that two conflicting amounts
//!    together exceed the capital. By 4, no step creates or loses credit, so the holds fit in the
//!    capital in every state, visited or not. [`Plan::is_lawful`] tests that law on the scenario's
//!    requests. If the test fails, the reduction is disabled.
//! 6. *No fencing token violation is missed.* By 5, conflicting holds are sequential and causally
//!    ordered, so they have the same order in every interleaving.
//! 7. *No stale value is missed*, for the same reason. Every write is causally ordered with every
//!    hold that reads it.
//! 8. Whether a request was uncontended is a global property. It starts in a quiescent state and
//!    ends with the next request. By 3, that state is visited. By 1, taking the cluster's message
//!    first, the executions without another request are visited too.
//!
//! Partial-order reduction is disabled if superseded messages are dropped from the queues. A sender
//! then modifies queued messages that the receiver could consume, so steps at different nodes are
//! no longer independent. The same applies if one client's conversion blocks another client.

use smallvec::SmallVec;

use super::channel::Channel;
use super::plan::{Plan, Reduction, Timer};
use super::store::{QueueId, Registers};
use super::world::{Action, Actions, World};
use crate::credit::Credit;
use crate::resource::ResourceType;

/// A summary of which nodes and channels have an enabled step.
struct EnabledSteps {
    /// For each node, the number of enabled steps in its subtree, excluding the link to its
    /// creditor.
    below: SmallVec<[u32; 8]>,
    /// For each channel, whether it has a message.
    has_message: SmallVec<[bool; 16]>,
}

impl<T: ResourceType> Plan<T> {
    /// Returns the configured partial-order reduction, or `Reduction::None` if skipping
    /// interleavings could hide a violation.
    pub(super) fn sound_reduction(&self) -> Reduction {
        let are_independent = (self.clients.iter()).all(|client| client.blocked_by.is_none());
        if self.registers == Registers::AsTheyCome && are_independent && self.is_lawful() {
            self.reduction
        } else {
            Reduction::None
        }
    }

    /// Returns `true` if the clients' requests conflict only when together they exceed the
    /// resource's total credit.
    fn is_lawful(&self) -> bool {
        let asks = || self.clients.iter().flat_map(|client| client.asks());
        let fits = |a: &T::Credit, b: &T::Credit| {
            let both = a.join(b);
            both.is_some_and(|both| self.capital.covers(&both))
        };
        asks().all(|(a, of_a)| {
            asks().all(|(b, of_b)| {
                let conflicts = a.conflicts(b, &self.capital) || of_a.conflicts(of_b);
                !(conflicts && fits(a, b))
            })
        })
    }

    /// Returns the subset of the enabled `actions` that the search must try.
    pub(super) fn reduced(&self, world: &World, actions: Actions) -> Actions {
        if actions.len() < 2 {
            return actions;
        }
        let unrest = self.unrest(world, &actions);
        let mut best: Option<(usize, Members)> = None;
        for action in &actions {
            // A quiescent state is reached only after these actions.
            if !matches!(action, Action::Deliver(_) | Action::Timer(_, Timer::Due)) {
                continue;
            }
            let cluster = self.cluster(self.node_of(*action), &unrest);
            let size = actions
                .iter()
                .filter(|&&action| cluster[self.node_of(action)])
                .count();
            if best.as_ref().is_none_or(|(smallest, _)| size < *smallest) {
                best = Some((size, cluster));
            }
            if size == 1 {
                break;
            }
        }
        match best {
            Some((size, cluster)) if size < actions.len() => actions
                .into_iter()
                .filter(|&action| cluster[self.node_of(action)])
                .collect(),
            _ => actions,
        }
    }

    /// Returns the node at which an action runs.
    fn node_of(&self, action: Action) -> usize {
        match action {
            Action::Client(client) => self.clients[usize::from(client)].place,
            Action::Deliver(channel) => Channel::of(usize::from(channel)).ends(&self.tree).1,
            Action::Timer(node, _) => usize::from(node),
        }
    }

    fn unrest(&self, world: &World, actions: &Actions) -> EnabledSteps {
        let mut below: SmallVec<[u32; 8]> = SmallVec::from_elem(0, self.tree.len());
        for action in actions {
            if matches!(action, Action::Client(_) | Action::Timer(..)) {
                below[self.node_of(*action)] += 1;
            }
        }
        let has_message = world.queues.iter().map(|&q| q != QueueId::EMPTY).collect();
        let mut unrest = EnabledSteps { below, has_message };
        // Debtors have higher numbers than their creditors.
        for debtor in (1..self.tree.len()).rev() {
            let part = unrest.below[debtor] + unrest.on_link(debtor);
            unrest.below[self.tree.creditor(debtor)] += part;
        }
        unrest
    }

    /// Returns the smallest set of nodes that contains `node` and cannot receive new input from
    /// outside until one of its nodes acts.
    fn cluster(&self, node: usize, unrest: &EnabledSteps) -> Members {
        let mut members: Members = SmallVec::from_elem(false, self.tree.len());
        members[node] = true;
        loop {
            let mut has_grown = false;
            for debtor in 1..self.tree.len() {
                let creditor = self.tree.creditor(debtor);
                if members[creditor] && !members[debtor] && unrest.may_come_from_below(debtor) {
                    members[debtor] = true;
                    has_grown = true;
                } else if members[debtor]
                    && !members[creditor]
                    && unrest.may_come_from_above(debtor)
                {
                    members[creditor] = true;
                    has_grown = true;
                }
            }
            if !has_grown {
                return members;
            }
        }
    }
}

/// A set of nodes, stored as one flag per node.
type Members = SmallVec<[bool; 8]>;

impl EnabledSteps {
    fn on_link(&self, debtor: usize) -> u32 {
        let on = |channel: usize| u32::from(self.has_message[channel]);
        on(Channel::up(debtor)) + on(Channel::down(debtor))
    }

    /// Returns `true` if the channel from `debtor` to its creditor is empty but could receive a
    /// message without the creditor taking a step.
    fn may_come_from_below(&self, debtor: usize) -> bool {
        let is_moved = self.below[debtor] > 0 || self.has_message[Channel::down(debtor)];
        !self.has_message[Channel::up(debtor)] && is_moved
    }

    /// Returns `true` if the channel from the creditor to `debtor` is empty but could receive a
    /// message without the debtor taking a step.
    fn may_come_from_above(&self, debtor: usize) -> bool {
        let beyond = self.below[0] - self.below[debtor] - self.on_link(debtor);
        let is_moved = beyond > 0 || self.has_message[Channel::up(debtor)];
        !self.has_message[Channel::down(debtor)] && is_moved
    }
}
