//! Scripted clients, and the tree of nodes that they run on.
//!
//! A client executes its steps sequentially. A step is enabled once the previous step has an
//! outcome. The exception is a cancellation, which is enabled while a request is still waiting. It
//! is therefore tried before the grant, while the grant is in flight, and after the grant.
//!
//! If an acquire is denied, the client skips all steps up to and including the matching release or
//! cancellation. If a conversion is denied, the client skips ahead to the release.

use crate::credit::{Classes, CompatibilityClass};
use crate::owner::Precedence;

/// Maximum number of nodes in a tree.
pub const NODES_MAX: usize = 255;

/// Maximum number of steps in a client's script.
pub(super) const STEPS_OF_CLIENT_MAX: usize = 200;

/// A tree of nodes. The root starts with all the credit, and every other node borrows from its
/// parent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tree {
    /// Name and parent of each node; the root is its own parent. Parents come before their
    /// children.
    nodes: Vec<(String, usize)>,
}

impl Tree {
    /// Creates a tree with only node 0, named `root`.
    #[must_use]
    pub fn root() -> Self {
        Self::rooted("root")
    }

    /// Creates a tree with only node 0, named `name`.
    #[must_use]
    pub fn rooted(name: &str) -> Self {
        Self {
            nodes: vec![(name.into(), 0)],
        }
    }

    /// Creates a root with `leaves` direct debtors. They are numbered from 1 and named `L1`, `L2`
    /// and so on.
    #[must_use]
    pub fn star(leaves: usize) -> Self {
        (1..=leaves).fold(Self::root(), |tree, leaf| tree.with(&format!("L{leaf}"), 0))
    }

    /// Creates a root with a chain of `nodes` nodes below it. `L1` borrows from the root, `L2` from
    /// `L1`, and so on.
    #[must_use]
    pub fn chain(nodes: usize) -> Self {
        (0..nodes).fold(Self::root(), |tree, above| {
            tree.with(&format!("L{}", above + 1), above)
        })
    }

    /// Adds a node that borrows from node `creditor`. The new node gets the next number.
    ///
    /// # Panics
    ///
    /// Panics if node `creditor` does not exist, or if the tree already has [`NODES_MAX`] nodes.
    #[must_use]
    pub fn with(mut self, name: &str, creditor: usize) -> Self {
        assert!(
            creditor < self.nodes.len(),
            "a node's creditor must be added first"
        );
        assert!(
            self.nodes.len() < NODES_MAX,
            "a tree has at most {NODES_MAX} nodes"
        );
        self.nodes.push((name.into(), creditor));
        self
    }

    pub(in crate::testing) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(in crate::testing) fn name(&self, node: usize) -> &str {
        &self.nodes[node].0
    }

    pub(in crate::testing) fn find(&self, name: &str) -> Option<usize> {
        self.nodes.iter().position(|(known, _)| known == name)
    }

    /// Returns the creditor of `node`. The root is its own creditor.
    pub(in crate::testing) fn creditor(&self, node: usize) -> usize {
        self.nodes[node].1
    }
}

/// One step in a client's script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step<C> {
    Acquire {
        ask: C,
        classes: Classes,
        try_only: bool,
    },
    Cancel,
    Convert {
        to: C,
        classes: Classes,
    },
    Reduce {
        keep: C,
    },
    Release,
    ReturnSpare,
    RecallIfIdle {
        debtor: usize,
    },
    GracefulShutdown,
    WriteValue,
}

/// A scripted client, consisting of a node and a sequence of steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client<C> {
    pub(super) place: usize,
    pub(super) steps: Vec<Step<C>>,
    /// The indexes of the steps whose requests have a deadline.
    pub(super) deadlines: Vec<usize>,
    pub(super) precedence: Precedence,
    /// The age of the client's lock transaction, if it has one. A larger number is younger.
    pub(super) transaction: Option<u64>,
    /// The client during whose conversions this client cannot release its hold.
    pub(super) blocked_by: Option<usize>,
}

impl<C> Client<C> {
    /// Creates a client with an empty script at node `place`.
    #[must_use]
    pub const fn at(place: usize) -> Self {
        Self {
            place,
            steps: Vec::new(),
            deadlines: Vec::new(),
            precedence: Precedence::DEFAULT,
            transaction: None,
            blocked_by: None,
        }
    }

    /// Sets the rule that orders the client's conversions, and the age of their lock transaction.
    #[doc(hidden)]
    #[must_use]
    pub const fn converting_as(mut self, precedence: Precedence, transaction: Option<u64>) -> Self {
        self.precedence = precedence;
        self.transaction = transaction;
        self
    }

    /// Makes the client keep its hold while the client number `other` waits for a conversion. This
    /// models a wait for another resource, which `other` holds during its conversion.
    #[doc(hidden)]
    #[must_use]
    pub const fn blocked_by_conversion_of(mut self, other: usize) -> Self {
        self.blocked_by = Some(other);
        self
    }

    /// Appends a step that requests credit and waits until it is granted.
    #[must_use]
    pub fn acquire(self, ask: C) -> Self {
        self.then(Step::Acquire {
            ask,
            classes: Classes::NONE,
            try_only: false,
        })
    }

    /// Appends a step that requests credit without waiting for holders or older requests. If the
    /// request is denied, the script continues after the step that would have ended the hold.
    #[must_use]
    pub fn try_acquire(self, ask: C) -> Self {
        self.then(Step::Acquire {
            ask,
            classes: Classes::NONE,
            try_only: true,
        })
    }

    /// Appends a step that converts the hold to `to`. If the conversion is denied, the script
    /// continues at the release.
    #[must_use]
    pub fn convert(self, to: C) -> Self {
        self.then(Step::Convert {
            to,
            classes: Classes::NONE,
        })
    }

    /// Appends a step that reduces the held credit to `keep`. If units are interchangeable, the
    /// client may keep any equal amount.
    #[must_use]
    pub fn reduce(self, keep: C) -> Self {
        self.then(Step::Reduce { keep })
    }

    /// Appends a step that releases the hold.
    #[must_use]
    pub fn release(self) -> Self {
        self.then(Step::Release)
    }

    /// Appends a step that cancels the preceding request or conversion. If the request has already
    /// been granted, the step releases the hold instead, and the script skips the hold's remaining
    /// steps.
    #[must_use]
    pub fn cancel(self) -> Self {
        self.then(Step::Cancel)
    }

    /// Appends a step in which the client's node returns the cached credit that no local request is
    /// waiting for.
    #[must_use]
    pub fn return_spare(self) -> Self {
        self.then(Step::ReturnSpare)
    }

    /// Appends a step in which the client's node asks the node `debtor` for its loan, unless that
    /// loan is in use. A node does this near a limit on its resources.
    #[doc(hidden)]
    #[must_use]
    pub fn recall_if_idle(self, debtor: usize) -> Self {
        self.then(Step::RecallIfIdle { debtor })
    }

    /// Appends a step that starts a graceful shutdown of the client's node. The node stops granting
    /// requests and returns all its credit. Like a request, the shutdown has a position in the
    /// request order.
    #[must_use]
    pub fn shut_down_gracefully(self) -> Self {
        self.then(Step::GracefulShutdown)
    }

    /// Appends a step that writes the resource's value. The client must hold all of the resource's
    /// credit, and every later holder must read this value.
    #[must_use]
    pub fn write_value(self) -> Self {
        self.then(Step::WriteValue)
    }

    /// Sets the compatibility class of the preceding acquire or convert step.
    ///
    /// # Panics
    ///
    /// Panics if the last step is not an acquire or a conversion.
    #[must_use]
    pub fn in_class(self, of: CompatibilityClass) -> Self {
        self.in_classes(of.into())
    }

    /// Like [`in_class`](Self::in_class), for a type with several class groups.
    #[doc(hidden)]
    #[must_use]
    pub fn in_classes(mut self, of: Classes) -> Self {
        match self.steps.last_mut() {
            Some(Step::Acquire { classes, .. } | Step::Convert { classes, .. }) => *classes = of,
            _ => panic!("only an acquire or convert step can have a compatibility class"),
        }
        self
    }

    /// Gives the preceding request a deadline, which can expire at any time and at each node.
    ///
    /// # Panics
    ///
    /// Panics if the last step is not a waiting acquire or a conversion.
    #[doc(hidden)]
    #[must_use]
    pub fn with_deadline(mut self) -> Self {
        let can_wait = matches!(
            self.steps.last(),
            Some(
                Step::Acquire {
                    try_only: false,
                    ..
                } | Step::Convert { .. }
            )
        );
        assert!(can_wait, "only a request that waits can have a deadline");
        self.deadlines.push(self.steps.len() - 1);
        self
    }

    pub(super) fn has_deadline(&self, step: usize) -> bool {
        self.deadlines.contains(&step)
    }

    fn then(mut self, step: Step<C>) -> Self {
        self.steps.push(step);
        self
    }

    /// Returns the index of the first step after the hold that includes `step` has ended.
    pub(super) fn end_of_hold(&self, step: usize) -> usize {
        let rest = self.steps.iter().enumerate().skip(step);
        for (index, next) in rest {
            let drops_acquire = index > 0 && matches!(self.steps[index - 1], Step::Acquire { .. });
            match next {
                Step::Release => return index + 1,
                Step::Cancel if drops_acquire => return index + 1,
                Step::Acquire { .. } => return index,
                Step::Cancel
                | Step::Convert { .. }
                | Step::Reduce { .. }
                | Step::ReturnSpare
                | Step::RecallIfIdle { .. }
                | Step::GracefulShutdown
                | Step::WriteValue => {}
            }
        }
        self.steps.len()
    }

    /// Returns the index of the step at which the script continues if the conversion at `step` is
    /// denied.
    pub(super) fn next_release(&self, step: usize) -> usize {
        let release = self.steps[step..]
            .iter()
            .position(|next| matches!(next, Step::Release));
        step + release.expect("a script has a release after each conversion")
    }

    /// Returns the number of the hold that includes `step`. A client's holds are numbered from 1.
    pub(super) fn hold_of(&self, step: usize) -> u32 {
        let acquires = self.steps[..=step]
            .iter()
            .filter(|s| matches!(s, Step::Acquire { .. }));
        acquires.count() as u32
    }

    /// Returns the number of requests in the script, including conversions.
    pub(in crate::testing) fn requests(&self) -> usize {
        let asks = |step: &&Step<C>| matches!(step, Step::Acquire { .. } | Step::Convert { .. });
        self.steps.iter().filter(asks).count()
    }

    /// Returns every amount of credit that the script requests, with its compatibility class.
    pub(super) fn asks(&self) -> impl Iterator<Item = (&C, Classes)> {
        self.steps.iter().filter_map(|step| match step {
            Step::Acquire { ask, classes, .. } => Some((ask, *classes)),
            Step::Convert { to, classes } => Some((to, *classes)),
            Step::Reduce { keep } => Some((keep, Classes::NONE)),
            Step::Cancel
            | Step::Release
            | Step::ReturnSpare
            | Step::RecallIfIdle { .. }
            | Step::GracefulShutdown
            | Step::WriteValue => None,
        })
    }

    /// Validates the script and returns a description of the first error, if any.
    pub(super) fn fault(&self) -> Option<&'static str> {
        if self.steps.len() > STEPS_OF_CLIENT_MAX {
            return Some("has more than 200 steps");
        }
        let mut holds = false;
        for (index, step) in self.steps.iter().enumerate() {
            let after_request = index > 0
                && matches!(
                    self.steps[index - 1],
                    Step::Acquire { .. } | Step::Convert { .. }
                );
            match step {
                Step::Acquire { .. } if holds => {
                    return Some("acquires while it already has a hold");
                }
                Step::Acquire { .. } => holds = true,
                Step::ReturnSpare | Step::RecallIfIdle { .. } | Step::GracefulShutdown => {}
                _ if !holds => {
                    return Some(
                        "releases, converts, reduces or cancels without a hold or request",
                    );
                }
                Step::Cancel if !after_request => return Some("cancels without a pending request"),
                Step::Cancel => holds = matches!(self.steps[index - 1], Step::Convert { .. }),
                Step::Release => holds = false,
                Step::Convert { .. } | Step::Reduce { .. } | Step::WriteValue => {}
            }
        }
        holds.then_some("does not release at the end")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_must_release_what_it_acquires() {
        let fault = |client: Client<u8>| client.fault();
        assert_eq!(
            fault(Client::at(0).acquire(1).convert(2).reduce(1).release()),
            None
        );
        assert_eq!(
            fault(
                Client::at(0)
                    .acquire(1)
                    .cancel()
                    .return_spare()
                    .acquire(1)
                    .release()
            ),
            None
        );
        assert_eq!(
            fault(Client::at(0).acquire(1).convert(2).cancel().release()),
            None
        );
        assert_eq!(
            fault(Client::at(0).acquire(1)),
            Some("does not release at the end")
        );
        assert_eq!(
            fault(Client::at(0).acquire(1).acquire(1)),
            Some("acquires while it already has a hold")
        );
        assert!(fault(Client::at(0).release()).is_some());
        assert!(fault(Client::at(0).acquire(1).reduce(1).cancel()).is_some());
    }

    #[test]
    fn denied_acquire_continues_after_its_hold() {
        let client = Client::at(0)
            .try_acquire(1)
            .convert(2)
            .cancel()
            .release()
            .return_spare();
        assert_eq!(client.end_of_hold(1), 4);
        let client = Client::at(0).acquire(1).cancel().acquire(2).release();
        assert_eq!(client.end_of_hold(1), 2);
        assert_eq!(client.hold_of(3), 2);
    }
}
