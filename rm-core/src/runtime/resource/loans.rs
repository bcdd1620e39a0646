//! The loans of one resource, for an operator who takes them back.

use crate::id::{LoanId, PeerId};
use crate::owner::Owner;
use crate::resource::ResourceType;

/// The loans of one resource, and the holds of the node itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lent {
    /// Each loan: to whom, and its name.
    pub loans: Vec<(PeerId, Option<LoanId>)>,
    /// Guards of this process.
    pub own_holds: usize,
}

impl Lent {
    pub(in crate::runtime) fn of<T: ResourceType>(owner: &Owner<T>) -> Self {
        let loans = owner.loans();
        Self {
            loans: loans.map(|(peer, _)| (peer, owner.loan_id(peer))).collect(),
            own_holds: owner.holds().count(),
        }
    }
}
