//! Deadlock detection over resources of all types, by looks that follow who waits for whom.
//!
//! A *transaction* can be in a circle: while a request of it waits, it gives nothing back. A request that has waited for
//! a while looks: the look goes to what is surely in its way, and on with whatever that waits for itself. Where it comes back to
//! its own transaction there is a circle, if all of it stood at one moment. So a second look follows that path alone: what both
//! have seen lasted from the one to the other.
//!
//! | file | has |
//! |---|---|
//! | this one | what a look says |
//! | [`follow`] | where it goes, as a function of what a node knows |
//! | [`schedule`] | when a request looks, and the limits of a node |
//!
//! **One victim.** Of the transactions in a circle only the youngest gets round: the others' looks end at a younger one.
//!
//! **No phantom.** An obstacle is *sure*: while it lasts, the request cannot be granted. Requests have orders that are never used
//! again, and a transaction counts what it gives back. So a path that stood twice stood in between, and all of it at once.
//!
//! **Looks may be lost.** A circle stays, and its youngest looks again. No node has a part in it that could die.
//!
//! **Bounds.** A path of [`PATH_MAX`] waits, [`DEBTORS_MAX`] debtors that one look goes to from a node.
//!
//! **Rate limits.** A node examines [`EXAMINED_MAX`] probes per second from its debtors and its own
//! requests, and sends [`LOOKS_MAX`] per second to its creditors. Both budgets guarantee each
//! session a fair share. The second is the smaller one, so that a relay divides the probes among
//! its clients before its creditor, which cannot tell them apart, has to drop any.

mod budget;
pub mod follow;
pub mod schedule;
#[cfg(test)]
mod tests;

use core::fmt;
use std::sync::Arc;

// The former name of the module, kept for compatibility.
#[doc(hidden)]
pub use self::schedule as patrol;
use crate::credit::Opaque;
use crate::id::{Note, Order, ResourceKey, TypeId};

/// The most waits in one path.
pub const PATH_MAX: usize = 16;

/// The most debtors of a resource to which one look goes from one node. The next look takes others.
pub const DEBTORS_MAX: usize = 64;

/// Number of probes per second that a node sends to its creditors, before fair shares apply.
pub const LOOKS_MAX: u32 = 1_000;

/// Number of probes per second that a node examines for its debtors and its own requests, before
/// fair shares apply. A relay can send twice [`LOOKS_MAX`] in one of its seconds, and two of those
/// can overlap one second here.
pub const EXAMINED_MAX: u32 = 5_000;

/// One wait in the path of a look: a request, and the transaction that waits for it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the wire carries each field")]
pub struct Link {
    /// The transaction, by its birth. `None`: the request names none, and the look only passes through it.
    pub transaction: Option<Order>,
    /// The number of times that it had given anything back.
    pub given_back: u64,
    /// The request.
    pub request: Order,
    /// It is in the way of the wait before as an older request; else its transaction holds what that one asks for.
    pub is_older: bool,
    /// The type of the resource that it waits for.
    pub type_id: TypeId,
    /// The name of that resource.
    pub key: ResourceKey,
    /// For people.
    pub note: Option<Arc<Note>>,
}

/// A look on its way: outside the sequence of a session, and of no harm where it is lost.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the wire carries each field")]
pub struct Look {
    /// Its number among those of the node that looks.
    pub number: u64,
    /// The waits that it came by: first that of the transaction that looks. At most [`PATH_MAX`], and at least one.
    pub path: Vec<Link>,
    /// Of a second look: the place in `path` of the wait at which it is. `None`: a first one, which is at the last.
    pub again: Option<u32>,
    /// The amount that the request asks for at which it is.
    pub level: Opaque,
    /// The want by which that request stands at the creditor.
    pub want: Order,
    /// The older request in the way to which it goes. `None`: to whoever holds what is asked for.
    pub behind: Option<Order>,
}

impl Look {
    /// The place in the path of the wait at which it is.
    fn place(&self) -> usize {
        let last = self.path.len().saturating_sub(1);
        self.again.map_or(last, |place| (place as usize).min(last))
    }

    /// The wait at which it is.
    ///
    /// # Panics
    /// If its path is empty, which no look's is.
    #[must_use]
    pub fn at(&self) -> &Link {
        &self.path[self.place()]
    }

    /// Of a second look: the wait that it expects next, which is the first one again at the end of the path.
    fn expected(&self) -> Option<&Link> {
        self.again?;
        let next = (self.place() + 1) % self.path.len();
        Some(&self.path[next])
    }

    /// The transaction that looks.
    #[must_use]
    pub fn looker(&self) -> Option<Order> {
        self.path.first().and_then(|link| link.transaction)
    }
}

/// A circle of waits, as the transaction is told that was denied for it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Circle {
    /// The others in it: each is in the way of the one before, the first in that of the denied request. Where there are none, the
    /// denied one itself.
    pub others: Vec<Member>,
}

/// One of those in a circle beside the one that was denied.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Member {
    /// The description that its request gave of itself.
    pub note: Option<Arc<Note>>,
    /// It asked earlier for what the one before asks for; else it holds that.
    pub is_older: bool,
    /// The resource at which it is in the way.
    pub at: Named,
    /// The resource that it waits for.
    pub waits_for: Named,
}

/// A resource by the name of its type and its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Named {
    /// The name of its type; empty where it is not known here.
    pub type_name: &'static str,
    /// Its name.
    pub key: ResourceKey,
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.type_name.is_empty() {
            write!(f, "{} ", self.type_name)?;
        }
        write!(f, "{}", self.key)
    }
}

impl Circle {
    /// The circle that a second look has confirmed.
    pub(crate) fn of(path: &[Link], type_name: impl Fn(TypeId) -> &'static str) -> Self {
        let named = |link: &Link| Named {
            type_name: type_name(link.type_id),
            key: link.key.clone(),
        };
        // Who is alone in it is in its own way.
        let next = if path.len() == 1 { 0 } else { 1 };
        let pairs = path.iter().zip(path.iter().skip(next));
        let others = pairs.map(|(before, link)| Member {
            note: link.note.clone(),
            is_older: link.is_older,
            at: named(before),
            waits_for: named(link),
        });
        Self {
            others: others.collect(),
        }
    }
}
