//! One resource in the deadlock model, with each node's credit and the messages in flight.

use std::collections::VecDeque;
use std::sync::Arc;

use rm_core::credit::Opaque;
use rm_core::deadlock::Probe;
use rm_core::deadlock::follow::Wait;
use rm_core::id::{LoanId, Order, PeerId, Token};
use rm_core::message::Message;
use rm_core::owner::effect::{Effect, Effects};
use rm_core::owner::{Blocked, Owner, OwnerBlockers, QueryOrigin, Request, Settings};
use rm_core::policy::Policy;
use rm_core::resource::ResourceType;
use rm_core::testing::any_key;

use super::world::{NOW, ROOT, incarnation};

type Mail<T> = VecDeque<Message<<T as ResourceType>::Credit, <T as ResourceType>::Level>>;

/// The state of one resource on all nodes. The last entry in `owners` is the root.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Part<T: ResourceType> {
    owners: Vec<Owner<T>>,
    /// The message queues from each node to the root. `down` holds the queues for the opposite
    /// direction.
    up: Vec<Mail<T>>,
    down: Vec<Mail<T>>,
}

/// A node's decision to grant or deny its task's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestDecision {
    Denied,
    Granted,
}

impl<T: ResourceType> Part<T> {
    pub(super) fn new(resource_type: &T, nodes: usize) -> Self {
        let capital = resource_type.capital(&any_key());
        let settings = |node| {
            let settings = Settings::default().with_policy(Policy::Exact);
            Arc::new(settings.with_incarnation(incarnation(node), ""))
        };
        let debtor = |node| {
            let mut owner = Owner::debtor(settings(node), capital.clone(), 0, LoanId::default());
            owner.on_creditor_up(NOW, ROOT, 0, &mut Effects::new());
            owner
        };
        let mut owners: Vec<_> = (0..nodes).map(debtor).collect();
        let root = Owner::root(settings(nodes), capital.clone(), 1, 0, LoanId::default());
        owners.push(root);
        Self {
            owners,
            up: vec![VecDeque::new(); nodes],
            down: vec![VecDeque::new(); nodes],
        }
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.up.iter().chain(&self.down).all(VecDeque::is_empty)
    }

    /// Returns `true` if a message is in flight from `node` (if `is_up`) or to `node` (otherwise).
    pub(super) fn has_mail(&self, node: usize, is_up: bool) -> bool {
        let mail = if is_up { &self.up } else { &self.down };
        !mail[node].is_empty()
    }

    pub(super) fn acquire(
        &mut self,
        node: usize,
        token: Token,
        order: Order,
        ask: T::Level,
    ) -> Option<RequestDecision> {
        let mut fx = Effects::new();
        self.owners[node].acquire(NOW, Request::new(token, order, ask), &mut fx);
        self.apply(node, fx)
    }

    pub(super) fn cancel(&mut self, node: usize, token: Token) {
        let mut fx = Effects::new();
        self.owners[node].cancel(NOW, token, &mut fx);
        self.apply(node, fx);
    }

    pub(super) fn release(&mut self, node: usize, token: Token) {
        if self.owners[node].hold(token).is_some() {
            let mut fx = Effects::new();
            self.owners[node].release(NOW, token, &mut fx);
            self.apply(node, fx);
        }
    }

    /// Delivers the oldest message on one channel. Returns the resulting decision for the node's
    /// task, if any.
    pub(super) fn deliver(&mut self, node: usize, is_up: bool) -> Option<RequestDecision> {
        let root = self.owners.len() - 1;
        let (mail, to, from) = if is_up {
            (&mut self.up[node], root, debtor(node))
        } else {
            (&mut self.down[node], node, ROOT)
        };
        let message = mail.pop_front()?;
        let mut fx = Effects::new();
        let taken = self.owners[to].on_message(NOW, from, message, &mut fx);
        taken.expect("peers follow the protocol");
        self.apply(to, fx)
    }

    fn apply(&mut self, at: usize, mut fx: Effects<T>) -> Option<RequestDecision> {
        let root = self.owners.len() - 1;
        let mut decision = None;
        for effect in fx.drain() {
            match effect {
                Effect::Send { message, .. } if at != root => self.up[at].push_back(message),
                Effect::Send { to, message } => {
                    self.down[to.0 as usize - 1].push_back(message);
                }
                Effect::Grant { .. } => decision = Some(RequestDecision::Granted),
                Effect::Deny { .. } | Effect::Lost { .. } => {
                    decision = Some(RequestDecision::Denied)
                }
                Effect::Leaving | Effect::Wanted { .. } => {}
            }
        }
        decision
    }

    /// Returns the holders and waiters that are known to block the request that a deadlock probe
    /// has reached.
    pub(super) fn find_blockers(
        &self,
        node: usize,
        from: Option<PeerId>,
        probe: &Probe,
    ) -> OwnerBlockers {
        let level = probe.level.read_level::<T::Credit, T::Level>();
        let level = level.expect("the probe carries a valid level");
        self.owners[node].find_blockers(
            Blocked {
                level: &level,
                want: probe.want,
                from: match from {
                    Some(ROOT) => QueryOrigin::Creditor,
                    Some(peer) => QueryOrigin::Debtor(peer),
                    None => QueryOrigin::Local,
                },
                turn: probe.number,
            },
            |token| Some(token.index),
        )
    }

    pub(super) fn requester_of(
        &self,
        node: usize,
        request: Order,
    ) -> Option<Result<Token, PeerId>> {
        self.owners[node].requester_of(request)
    }

    /// Returns `true` if the given request conflicts with the request that a deadlock probe has
    /// reached.
    pub(super) fn do_conflict(&self, node: usize, token: Token, probe: &Probe) -> bool {
        let owner = &self.owners[node];
        let level = probe.level.read_level::<T::Credit, T::Level>();
        let asked = owner.asked_by(token).zip(level.ok());
        asked.is_some_and(|(waiting, level)| owner.do_conflict(waiting.level, &level))
    }

    pub(super) fn wait(
        &self,
        (node, token): (usize, Token),
        key: &rm_core::id::ResourceKey,
    ) -> Option<Wait> {
        let waiting = self.owners[node].asked_by(token)?;
        Some(Wait {
            request: waiting.order,
            type_id: T::ID,
            key: key.clone(),
            level: Opaque::of_level::<T::Credit, _>(waiting.level),
            note: None,
        })
    }
}

/// Returns the peer ID by which the root identifies a node.
pub(super) const fn debtor(node: usize) -> PeerId {
    PeerId(node as u64 + 1)
}
