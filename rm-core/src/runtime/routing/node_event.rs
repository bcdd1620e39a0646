//! Node-wide events that affect many resources. The domain passes them to each table, which passes
//! them to its resources.

use std::sync::Arc;

use super::routes::{Adoption, CreditorLink};
use crate::error::LostReason;
use crate::id::PeerId;

/// A node-wide event. Each resource table finds the affected resources and passes the event to
/// their state machines.
#[derive(Clone, Copy)]
pub(in crate::runtime) enum NodeEvent<'a> {
    /// A view was adopted.
    Adopted(&'a Adoption),
    /// The session with a creditor has ended.
    CreditorDown(PeerId, LostReason),
    /// The next session will be with a different creditor than the previous one.
    CreditorReplaced,
    /// A session with a creditor was established.
    CreditorUp(&'a Arc<CreditorLink>),
    /// An unresponsive debtor is responding again.
    DebtorHeard(PeerId),
    /// A debtor has become unresponsive.
    DebtorSilent(PeerId),
    /// The root has entered the given epoch.
    Epoch(u32),
    /// A lease has ended. It belonged either to a session or to a loan whose root has changed.
    LeaseEnded,
    /// The node is shutting down.
    ShutDown,
}
