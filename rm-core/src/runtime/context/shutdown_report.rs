//! Types that describe a graceful shutdown: its scope, and a report of what still blocks it.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use rm_process::escape_text;

use crate::id::{Order, ResourceKey, TypeId};
use crate::owner::ShutdownStage;
use crate::sync::Mutex;

/// Maximum number of blockers that a [`ShutdownReport`] lists.
pub const SHUTDOWN_BLOCKERS_MAX: usize = 64;

/// The scope of a graceful shutdown.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope {
    /// The whole node: all resources of all types.
    Everything,
    /// One resource. After its last use, it is evicted like any other resource, and its name can be
    /// used again.
    Resource(TypeId, ResourceKey),
    /// All resources of one type.
    Type(TypeId),
}

/// The result of a graceful shutdown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use = "the report shows whether any credit is still outstanding"]
#[non_exhaustive]
pub struct ShutdownReport {
    /// Whether the shutdown finished, meaning that nothing in its scope is still held, lent or
    /// borrowed.
    pub is_complete: bool,
    /// The holds and loans that still blocked the shutdown when the timeout expired. At most
    /// [`SHUTDOWN_BLOCKERS_MAX`] are listed.
    pub in_the_way: Vec<ShutdownBlocker>,
    /// The number of additional blockers that are not listed.
    pub omitted: u64,
}

/// A hold or loan that prevented a graceful shutdown from completing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShutdownBlocker {
    /// The type of the resource.
    pub type_id: TypeId,
    /// The human-readable name of the resource type.
    pub type_name: &'static str,
    /// The key of the resource.
    pub key: ResourceKey,
    /// The kind of use that blocks the shutdown.
    pub what: ShutdownBlockerKind,
    /// The name of the node that has the credit. Empty if unknown.
    pub node: String,
    /// The label of the holder's request. Empty if the request has no label or the label is
    /// unknown.
    pub label: String,
    /// The holder's mode, such as `read`. For a loan, this is the amount of credit.
    pub mode: String,
    /// How long the resource has been held, if known.
    pub age: Option<Duration>,
}

/// The kind of use that blocks a graceful shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ShutdownBlockerKind {
    /// A local holder has not released the resource.
    Held,
    /// A debtor has not returned its loan.
    Lent,
    /// The credit is unused on this node but has not yet been returned to the creditor.
    Returning,
}

impl fmt::Display for ShutdownBlockerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Held => "held",
            Self::Lent => "lent",
            Self::Returning => "returning",
        })
    }
}

impl fmt::Display for ShutdownBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.type_name, self.key, self.what)?;

        let preposition = match self.what {
            ShutdownBlockerKind::Held | ShutdownBlockerKind::Returning => "by",
            ShutdownBlockerKind::Lent => "to",
        };
        if !self.node.is_empty() {
            write!(f, " {preposition} {}", escape_text(&self.node))?;
        }

        // Omit the mode of a loan. It is an amount of credit in the resource type's internal
        // notation, which is meaningless to an operator.
        if !self.mode.is_empty() && self.what != ShutdownBlockerKind::Lent {
            write!(f, " ({})", escape_text(&self.mode))?;
        }

        if !self.label.is_empty() {
            write!(f, " \"{}\"", escape_text(&self.label))?;
        }
        if let Some(age) = self.age {
            write!(f, " for {age:.1?}")?;
        }
        Ok(())
    }
}

impl ShutdownReport {
    /// Adds a blocker, or only counts it if the list is full.
    pub(in crate::runtime) fn push(&mut self, entry: impl FnOnce() -> ShutdownBlocker) {
        if self.in_the_way.len() < SHUTDOWN_BLOCKERS_MAX {
            self.in_the_way.push(entry());
        } else {
            self.omitted += 1;
        }
    }
}

/// The resource types that have a graceful shutdown. Each entry records where the shutdown falls in
/// the global order of requests, and its stage.
#[derive(Default)]
pub(in crate::runtime) struct ShutDownTypes(Mutex<BTreeMap<TypeId, (Order, ShutdownStage)>>);

impl ShutDownTypes {
    /// Returns the order and the stage of the type's graceful shutdown, if it has one.
    pub(crate) fn of(&self, type_id: TypeId) -> Option<(Order, ShutdownStage)> {
        self.0.lock().get(&type_id).copied()
    }

    /// Records the graceful shutdown of a type. It keeps its first order and its latest stage.
    pub(crate) fn add(&self, type_id: TypeId, order: Order, stage: ShutdownStage) {
        let mut types = self.0.lock();
        let (_, known) = types.entry(type_id).or_insert((order, stage));
        *known = stage.max(*known);
    }
}

/// The announced shutdowns, which must also wait for each request that a resource still admits.
#[derive(Default)]
pub(in crate::runtime) struct AnnouncedDrains(Mutex<Vec<Weak<dyn Draining>>>);

impl AnnouncedDrains {
    pub(crate) fn add(&self, drain: Weak<dyn Draining>) {
        let mut drains = self.0.lock();
        drains.retain(|drain| drain.strong_count() > 0);
        drains.push(drain);
    }

    pub(crate) fn all(&self) -> Vec<Arc<dyn Draining>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

/// The interface that resources use to report their progress to a graceful shutdown.
pub(in crate::runtime) trait Draining: Send + Sync {
    /// Registers one more resource that must shut down.
    fn expect(&self);

    /// Records that one resource has completed its stage of the shutdown.
    fn on_shutdown_complete(&self);

    /// Ends the shutdown because no more credit will be returned.
    fn stop(&self);
}
