//! The way of a look at one node: what it meets here, and where it goes on.
//!
//! A function of what the node knows ([`Ground`]). All that is in the way at this node is worked off at once; what is elsewhere
//! gets a copy of the look. A look ends silently wherever there is nothing in the way, where that does not wait itself, and at a
//! transaction that is younger than the one that looks.

use std::sync::Arc;

use super::{DEBTORS_MAX, Link, Look, PATH_MAX};
use crate::credit::Opaque;
use crate::id::{Note, Order, Party, PeerId, ResourceKey, TypeId};

/// The most copies of one look that leave a node at once.
const COPIES_MAX: usize = DEBTORS_MAX + PATH_MAX;

/// The knowledge of a node that looks go by.
pub trait Ground {
    /// A transaction at this node.
    type Transaction;

    /// The sure obstacles of the request at which the look is, as far as they are known here. `from` is the neighbour that it
    /// comes from; `None`: the request was made here.
    fn obstacles(&self, from: Option<PeerId>, look: &Look) -> Obstacles<Self::Transaction>;

    /// The older request of that order, if it is in the way of the one at which the look is.
    fn older(&self, look: &Look, request: Order) -> Older<Self::Transaction>;

    /// The present state of a transaction.
    fn standing(&self, of: &Self::Transaction) -> Standing;

    /// The run at the other end of a session.
    fn run_of(&self, peer: PeerId) -> Option<Party>;

    /// Returns whether a first look goes on with that request. Each look does so once at a node.
    fn admits(&self, look: &Look, request: Order) -> bool;

    /// Returns whether a first look goes to that neighbour. It asks each the same once, for whichever request; a creditor is also told by
    /// which `want` the request stands there.
    fn admits_to(&self, look: &Look, to: PeerId, want: Option<&Order>) -> bool;

    /// A first look of this node is back. Returns whether a second one is to follow.
    fn on_first_back(&self, look: &Look) -> bool;

    /// A second look is back. Returns whether it is one that this node has sent.
    fn on_second_back(&self, look: &Look) -> bool;
}

/// The obstacles of a request at one node.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "made by the ground")]
pub struct Obstacles<T> {
    /// Transactions with a hold here that is in the way.
    pub holders: Vec<T>,
    /// Older requests that stand here, and are perhaps in the way.
    pub older: Vec<Order>,
    /// Debtors that may have holders in the way.
    pub debtors: Vec<PeerId>,
    /// The creditor, and the want by which the request stands there.
    pub creditor: Option<(PeerId, Order)>,
}

impl<T> Default for Obstacles<T> {
    fn default() -> Self {
        Self {
            holders: Vec::new(),
            older: Vec::new(),
            debtors: Vec::new(),
            creditor: None,
        }
    }
}

/// The place of an older request.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_enums, reason = "made by the ground")]
pub enum Older<T> {
    /// It was made below this debtor.
    Below(PeerId),
    /// It is over, or not in the way.
    Gone,
    /// It was made here. These are in the way, each with its transaction, if it names one: that request, and others of this node for
    /// which it stands elsewhere.
    Here(Vec<(Option<T>, Wait)>),
}

/// The state of a transaction at its node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "made by the ground")]
pub struct Standing {
    /// Its birth, which is its name and its age.
    pub born: Order,
    /// The number of times that it has given anything back.
    pub given_back: u64,
    /// The requests that it waits for.
    pub waits: Vec<Wait>,
}

/// A request that waits at the node where it was made.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "made by the ground")]
pub struct Wait {
    /// Its place.
    pub request: Order,
    /// The type of the resource.
    pub type_id: TypeId,
    /// The name of the resource.
    pub key: ResourceKey,
    /// The amount that it asks for.
    pub level: Opaque,
    /// For people.
    pub note: Option<Arc<Note>>,
}

impl Wait {
    fn link(&self, transaction: Option<&Standing>, is_older: bool) -> Link {
        Link {
            transaction: transaction.map(|standing| standing.born),
            given_back: transaction.map_or(0, |standing| standing.given_back),
            request: self.request,
            is_older,
            type_id: self.type_id,
            key: self.key.clone(),
            note: self.note.clone(),
        }
    }
}

/// The first look of a transaction that waits.
#[must_use]
pub fn begin(number: u64, transaction: &Standing, wait: &Wait) -> Look {
    Look {
        number,
        path: vec![wait.link(Some(transaction), false)],
        again: None,
        level: wait.level.clone(),
        want: wait.request,
        behind: None,
    }
}

/// Takes a look as far as it gets at this node. What goes on elsewhere is put into `out`.
///
/// Returns the path of a circle that a second look has confirmed: the first request in it is to be denied.
pub fn follow<G: Ground>(
    ground: &G,
    from: Option<PeerId>,
    look: Look,
    out: &mut Vec<(PeerId, Look)>,
) -> Option<Vec<Link>> {
    // What a stranger says may be nonsense.
    if look.looker().is_none() || look.path.len() > PATH_MAX {
        return None;
    }
    let mut way = Way {
        ground,
        open: vec![(from, look)],
        out,
    };
    while let Some((from, look)) = way.open.pop() {
        if let Some(circle) = way.visit(from, &look) {
            return Some(circle);
        }
    }
    None
}

/// A look at one node.
struct Way<'a, G> {
    ground: &'a G,
    /// The looks that are still to be worked off here.
    open: Vec<(Option<PeerId>, Look)>,
    out: &'a mut Vec<(PeerId, Look)>,
}

impl<G: Ground> Way<'_, G> {
    fn visit(&mut self, from: Option<PeerId>, look: &Look) -> Option<Vec<Link>> {
        if let Some(older) = look.behind {
            return match self.ground.older(look, older) {
                Older::Here(found) => found.into_iter().find_map(|(transaction, wait)| {
                    self.meet(look, transaction.as_ref(), Some(wait))
                }),
                Older::Below(peer) if Some(peer) != from => {
                    self.send(peer, look.clone(), None);
                    None
                }
                Older::Below(_) | Older::Gone => None,
            };
        }
        let found = self.ground.obstacles(from, look);
        let before = self.open.len();
        for holder in &found.holders {
            if let Some(circle) = self.meet(look, Some(holder), None) {
                return Some(circle);
            }
        }
        if look.again.is_some() && self.open.len() > before {
            // It has found what it expects.
            return None;
        }
        let is_sought = |older: &Order| match look.expected() {
            // It may stand here by an older one of its node.
            Some(next) => {
                let is_its = older.party == next.request.party && *older <= next.request;
                look.is_at_end() || (next.is_older && is_its)
            }
            None => true,
        };
        for older in found.older.into_iter().filter(is_sought) {
            let behind = Some(older);
            let look = Look {
                behind,
                ..look.clone()
            };
            self.open.push((from, look));
        }
        let home = look.expected().map(|next| next.request.party);
        let is_home = |peer: &PeerId| home.is_some() && self.ground.run_of(*peer) == home;
        if let Some(peer) = found.debtors.iter().copied().find(is_home) {
            self.send(peer, look.clone(), None);
            return None;
        }
        for peer in found.debtors {
            self.send(peer, look.clone(), None);
        }
        if let Some((peer, want)) = found.creditor {
            let look = Look {
                want,
                ..look.clone()
            };
            self.send(peer, look, Some(want));
        }
        None
    }

    /// Something is in the way of the request at which the look is: a hold of that transaction or, where `older` is given,
    /// that request.
    fn meet(
        &mut self,
        look: &Look,
        transaction: Option<&G::Transaction>,
        older: Option<Wait>,
    ) -> Option<Vec<Link>> {
        let standing = transaction.map(|one| self.ground.standing(one));
        let born = standing.as_ref().map(|standing| standing.born);
        let is_older = older.is_some();
        if born.is_some() && born == look.looker() {
            return self.close(look, &standing?);
        }
        match look.expected() {
            // The youngest finds the circle.
            None if born > look.looker() => return None,
            None => {}
            Some(next) => {
                let given_back = standing.as_ref().map_or(0, |standing| standing.given_back);
                let is_same = (next.transaction, next.given_back) == (born, given_back);
                if look.is_at_end() || !is_same || next.is_older != is_older {
                    return None;
                }
            }
        }
        let waits = match older {
            Some(older) => vec![older],
            None => standing
                .as_ref()
                .map_or_else(Vec::new, |standing| standing.waits.clone()),
        };
        for wait in waits {
            let link = wait.link(standing.as_ref(), is_older);
            let mut path = look.path.clone();
            let again = match look.again {
                Some(place) if look.expected() == Some(&link) => Some(place + 1),
                Some(_) => continue,
                None if path.len() < PATH_MAX && self.ground.admits(look, wait.request) => {
                    path.push(link);
                    None
                }
                None => continue,
            };
            let next = Look {
                number: look.number,
                path,
                again,
                level: wait.level,
                want: wait.request,
                behind: None,
            };
            self.open.push((None, next));
        }
        None
    }

    /// The look is back at its transaction.
    fn close(&mut self, look: &Look, standing: &Standing) -> Option<Vec<Link>> {
        let first = look.path.first()?;
        let mut waits = standing.waits.iter();
        let wait = waits.find(|wait| wait.request == first.request)?;
        if standing.given_back != first.given_back {
            return None;
        }
        if look.again.is_some() {
            let is_back = look.is_at_end() && self.ground.on_second_back(look);
            return is_back.then(|| look.path.clone());
        }
        if self.ground.on_first_back(look) {
            let second = Look {
                again: Some(0),
                level: wait.level.clone(),
                want: wait.request,
                behind: None,
                ..look.clone()
            };
            self.open.push((None, second));
        }
        None
    }

    fn send(&mut self, to: PeerId, look: Look, want: Option<Order>) {
        let is_new = || look.again.is_some() || self.ground.admits_to(&look, to, want.as_ref());
        if self.out.len() < COPIES_MAX && is_new() {
            self.out.push((to, look));
        }
    }
}

impl Look {
    /// Returns whether a second look is at the last wait of its path: behind it comes the first one again.
    fn is_at_end(&self) -> bool {
        self.again.is_some() && self.place() + 1 == self.path.len()
    }
}
