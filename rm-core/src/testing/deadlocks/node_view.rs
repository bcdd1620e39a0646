//! One node's view of the explored model, as needed to route probes.

use std::cell::RefCell;

use super::part::debtor;
use super::world::{ROOT, World, born, key, party};
use crate::deadlock::Look;
use crate::deadlock::follow::{Ground, Obstacles, Older, Standing};
use crate::deadlock::schedule::Patrol;
use crate::id::{Order, Party, PeerId};
use crate::resource::ResourceType;

/// The view of one node. The node's transaction is that of the task with the same number.
pub(super) struct Site<'a, A: ResourceType, B: ResourceType> {
    world: &'a World<A, B>,
    node: usize,
    patrol: RefCell<Patrol>,
}

impl<'a, A: ResourceType, B: ResourceType> Site<'a, A, B> {
    pub(super) fn new(world: &'a World<A, B>, node: usize) -> Self {
        let patrol = RefCell::new(world.patrols[node].clone());
        Self {
            world,
            node,
            patrol,
        }
    }

    pub(super) fn into_patrol(self) -> Patrol {
        self.patrol.into_inner()
    }

    pub(super) fn present(&self, node: usize) -> Standing {
        let doer = &self.world.doers[node];
        let wait = doer.waits_for().and_then(|(is_first, token)| {
            if is_first {
                self.world.first.wait((node, token), &key(true))
            } else {
                self.world.second.wait((node, token), &key(false))
            }
        });
        Standing {
            born: born(node),
            given_back: doer.given_back,
            waits: wait.into_iter().collect(),
        }
    }

    /// Returns this node's task if the task is a transaction. The root has no task.
    fn transaction(&self) -> Option<usize> {
        let doer = self.world.doers.get(self.node);
        doer.filter(|doer| doer.is_transaction).map(|_| self.node)
    }
}

impl<A: ResourceType, B: ResourceType> Ground for Site<'_, A, B> {
    type Transaction = usize;

    fn obstacles(&self, from: Option<PeerId>, look: &Look) -> Obstacles<usize> {
        let found = if look.at().key == key(true) {
            self.world.first.in_the_way(self.node, from, look)
        } else {
            self.world.second.in_the_way(self.node, from, look)
        };
        let holder = self.transaction().filter(|_| !found.holds.is_empty());
        Obstacles {
            holders: holder.into_iter().collect(),
            older: found.older.into_vec(),
            debtors: found.debtors,
            creditor: found.want.map(|want| (ROOT, want)),
        }
    }

    fn older(&self, look: &Look, request: Order) -> Older<usize> {
        let is_first = look.at().key == key(true);
        let asker = if is_first {
            self.world.first.asker_of(self.node, request)
        } else {
            self.world.second.asker_of(self.node, request)
        };
        match asker {
            Some(Ok(token)) => {
                let are_rivals = if is_first {
                    self.world.first.are_rivals(self.node, token, look)
                } else {
                    self.world.second.are_rivals(self.node, token, look)
                };
                let wait = self.present(self.node).waits.pop();
                let wait = wait.filter(|_| are_rivals);
                wait.map_or(Older::Gone, |wait| {
                    Older::Here(vec![(self.transaction(), wait)])
                })
            }
            Some(Err(peer)) => Older::Below(peer),
            None => Older::Gone,
        }
    }

    fn standing(&self, of: &usize) -> Standing {
        self.present(*of)
    }

    fn run_of(&self, peer: PeerId) -> Option<Party> {
        let mut nodes = 0..self.world.doers.len();
        nodes.find(|node| debtor(*node) == peer).map(party)
    }

    fn admits(&self, look: &Look, request: Order) -> bool {
        self.patrol.borrow_mut().admits(look, request)
    }

    fn admits_to(&self, look: &Look, to: PeerId, want: Option<&Order>) -> bool {
        self.patrol.borrow_mut().admits_to(look, to, want)
    }

    fn on_first_back(&self, look: &Look) -> bool {
        self.patrol.borrow_mut().on_first_back(look)
    }

    fn on_second_back(&self, look: &Look) -> bool {
        self.patrol.borrow_mut().on_second_back(look)
    }
}
