//! The part of the deadlock model that one node can see, as needed to route deadlock probes.

use std::cell::RefCell;

use rm_core::deadlock::Probe;
use rm_core::deadlock::follow::{NodeView, Older, ProbeBlockers, TransactionSnapshot};
use rm_core::deadlock::schedule::{ProbeCounter, ProbeSchedule};
use rm_core::id::{Incarnation, Order, PeerId};
use rm_core::resource::ResourceType;

use super::part::debtor;
use super::world::{ROOT, World, born, incarnation, key};

/// The part of the deadlock model that one node can see. Node `n` runs task `n`.
pub(super) struct Site<'a, A: ResourceType, B: ResourceType> {
    world: &'a World<A, B>,
    node: usize,
    schedule: RefCell<ProbeSchedule>,
    counter: RefCell<ProbeCounter>,
}

impl<'a, A: ResourceType, B: ResourceType> Site<'a, A, B> {
    pub(super) fn new(world: &'a World<A, B>, node: usize) -> Self {
        let schedule = RefCell::new(world.schedules[node].clone());
        Self {
            world,
            node,
            schedule,
            counter: RefCell::new(world.counters[node]),
        }
    }

    pub(super) fn into_state(self) -> (ProbeSchedule, ProbeCounter) {
        (self.schedule.into_inner(), self.counter.into_inner())
    }

    pub(super) fn present(&self, node: usize) -> TransactionSnapshot {
        let doer = &self.world.task_states[node];
        let wait = doer.waits_for().and_then(|(is_first, token)| {
            if is_first {
                self.world.first.wait((node, token), &key(true))
            } else {
                self.world.second.wait((node, token), &key(false))
            }
        });
        TransactionSnapshot {
            born: born(node),
            given_back: doer.given_back,
            waits: wait.into_iter().collect(),
        }
    }

    /// Returns this node's task if the task is a transaction. The root has no task.
    fn transaction(&self) -> Option<usize> {
        let doer = self.world.task_states.get(self.node);
        doer.filter(|doer| doer.is_transaction).map(|_| self.node)
    }
}

impl<A: ResourceType, B: ResourceType> NodeView for Site<'_, A, B> {
    type Transaction = usize;

    fn obstacles(&self, from: Option<PeerId>, probe: &Probe) -> ProbeBlockers<usize> {
        let found = if probe.at().key == key(true) {
            self.world.first.find_blockers(self.node, from, probe)
        } else {
            self.world.second.find_blockers(self.node, from, probe)
        };
        let holder = self.transaction().filter(|_| !found.holds.is_empty());
        ProbeBlockers {
            holders: holder.into_iter().collect(),
            older: found.older.into_vec(),
            debtors: found.debtors,
            creditor: found.want.map(|want| (ROOT, want)),
        }
    }

    fn older(&self, probe: &Probe, request: Order) -> Older<usize> {
        let is_first = probe.at().key == key(true);
        let asker = if is_first {
            self.world.first.requester_of(self.node, request)
        } else {
            self.world.second.requester_of(self.node, request)
        };
        match asker {
            Some(Ok(token)) => {
                let do_conflict = if is_first {
                    self.world.first.do_conflict(self.node, token, probe)
                } else {
                    self.world.second.do_conflict(self.node, token, probe)
                };
                let wait = self.present(self.node).waits.pop();
                let wait = wait.filter(|_| do_conflict);
                wait.map_or(Older::Gone, |wait| {
                    Older::Here(vec![(self.transaction(), wait)])
                })
            }
            Some(Err(peer)) => Older::Below(peer),
            None => Older::Gone,
        }
    }

    fn standing(&self, of: &usize) -> TransactionSnapshot {
        self.present(*of)
    }

    fn run_of(&self, peer: PeerId) -> Option<Incarnation> {
        let mut nodes = 0..self.world.task_states.len();
        nodes.find(|node| debtor(*node) == peer).map(incarnation)
    }

    fn admits(&self, probe: &Probe, request: Order) -> bool {
        self.schedule.borrow_mut().admits(probe, request)
    }

    fn admits_to(&self, probe: &Probe, to: PeerId, want: Option<&Order>) -> bool {
        self.schedule.borrow_mut().admits_to(probe, to, want)
    }

    fn takes_over(&self, _: &usize, number: u64) -> bool {
        self.counter.borrow_mut().advance_to(number)
    }

    fn on_first_back(&self, probe: &Probe) -> bool {
        self.schedule.borrow_mut().on_first_back(probe)
    }

    fn on_second_back(&self, probe: &Probe) -> bool {
        self.schedule.borrow_mut().on_second_back(probe)
    }
}
