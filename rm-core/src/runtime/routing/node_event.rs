//! The events of a node that concern many of its resources, as data: from the domain to each table, and on to each resource.

use std::sync::Arc;

use super::routes::{Adoption, CreditorLink};
use crate::error::LostReason;
use crate::id::PeerId;

/// An event of the whole node. A table finds the resources that it concerns; a resource tells its owner.
#[derive(Clone, Copy)]
pub(in crate::runtime) enum NodeEvent<'a> {
    /// A view was adopted.
    Adopted(&'a Adoption),
    /// The session with a creditor is over.
    CreditorDown(PeerId, LostReason),
    /// The next creditor is another than the last.
    CreditorReplaced,
    /// There is a session with a creditor.
    CreditorUp(&'a Arc<CreditorLink>),
    /// A debtor that was silent is heard again.
    DebtorHeard(PeerId),
    /// A debtor may not hear this node.
    DebtorSilent(PeerId),
    /// The root enters that epoch.
    Epoch(u32),
    /// The lease of a session or of an orphan has ended.
    LeaseEnded,
    /// The node stops.
    ShutDown,
}
