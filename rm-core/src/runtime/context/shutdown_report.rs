//! The scope of a graceful drain, and the report on what is still in its way.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::id::{Order, ResourceKey, TypeId};
use crate::sync::Mutex;

/// The most that a [`WindUpReport`] lists.
pub const IN_THE_WAY_MAX: usize = 64;

/// The scope of a wind-up.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope {
    /// All resources of all types: the node.
    Everything,
    /// One resource. When nobody uses it any more it vanishes like any other, and its name begins anew.
    Resource(TypeId, ResourceKey),
    /// All resources of one type.
    Type(TypeId),
}

/// The result of a wind-up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use = "it says whether anything is still out"]
#[non_exhaustive]
pub struct WindUpReport {
    /// Nothing of the scope is held, lent or borrowed any more.
    pub is_complete: bool,
    /// The obstacles that were in the way when the time was over; at most [`IN_THE_WAY_MAX`].
    pub in_the_way: Vec<InTheWay>,
    /// The number of further ones in the way.
    pub omitted: u64,
}

/// An obstacle that kept a wind-up from its end.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InTheWay {
    /// The type of the resource.
    pub type_id: TypeId,
    /// The name of that type, for people.
    pub type_name: &'static str,
    /// The resource.
    pub key: ResourceKey,
    /// The kind of use that is in the way.
    pub what: Obstacle,
    /// The node that has it; empty if that is not known.
    pub node: String,
    /// The label of the holder's request; empty if it has none, or it is not known.
    pub label: String,
    /// The holder's mode, such as `read`; of a loan, its credit.
    pub mode: String,
    /// For how long it has been held, where that is known.
    pub age: Option<Duration>,
}

/// The kind of use that is in the way of a wind-up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Obstacle {
    /// A local holder is not done.
    Held,
    /// A debtor has not returned it.
    Lent,
    /// It is free here, and has not been returned yet.
    Returning,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Held => "held",
            Self::Lent => "lent",
            Self::Returning => "returning",
        })
    }
}

impl fmt::Display for InTheWay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.type_name, self.key, self.what)?;
        let with = match self.what {
            Obstacle::Held => "by",
            Obstacle::Lent => "to",
            Obstacle::Returning => "by",
        };
        if !self.node.is_empty() {
            write!(f, " {with} {}", self.node)?;
        }
        // The credit of a loan is in the type's internal notation, which says nothing to an operator.
        if !self.mode.is_empty() && self.what != Obstacle::Lent {
            write!(f, " ({})", self.mode)?;
        }
        if !self.label.is_empty() {
            write!(f, " \"{}\"", self.label)?;
        }
        if let Some(age) = self.age {
            write!(f, " for {age:.1?}")?;
        }
        Ok(())
    }
}

impl WindUpReport {
    pub(in crate::runtime) fn push(&mut self, entry: impl FnOnce() -> InTheWay) {
        if self.in_the_way.len() < IN_THE_WAY_MAX {
            self.in_the_way.push(entry());
        } else {
            self.omitted += 1;
        }
    }
}

/// The types that are wound up, each since when.
#[derive(Default)]
pub(in crate::runtime) struct WoundUpTypes(Mutex<BTreeMap<TypeId, Order>>);

impl WoundUpTypes {
    /// The order of the wind-up of a type, if there is one.
    pub(in crate::runtime) fn of(&self, type_id: TypeId) -> Option<Order> {
        self.0.lock().get(&type_id).copied()
    }

    /// The first counts.
    pub(in crate::runtime) fn add(&self, type_id: TypeId, order: Order) {
        self.0.lock().entry(type_id).or_insert(order);
    }
}

/// A drain that is under way, as its resources see it.
pub(in crate::runtime) trait Draining: Send + Sync {
    /// Counts one more resource that has to wind up.
    fn expect(&self);

    /// Counts one that has.
    fn on_wound_up(&self);

    /// Ends it: nothing comes home any more.
    fn stop(&self);
}

/// The drains of a domain that are under way: until all their resources were told and they have ended.
#[derive(Default)]
pub(in crate::runtime) struct Drains(Mutex<Vec<Arc<dyn Draining>>>);

impl Drains {
    pub(in crate::runtime) fn add(&self, drain: Arc<dyn Draining>) {
        self.0.lock().push(drain);
    }

    pub(in crate::runtime) fn remove<D>(&self, ended: *const D) {
        let mut drains = self.0.lock();
        drains.retain(|drain| Arc::as_ptr(drain).cast::<D>() != ended);
    }

    /// The node was shut down.
    pub(in crate::runtime) fn stop_all(&self) {
        let all = core::mem::take(&mut *self.0.lock());
        for drain in all {
            drain.stop();
        }
    }
}
