//! A summary of one resource's loans, used for forced releases.

use crate::id::{LoanId, PeerId};
use crate::owner::Owner;
use crate::resource::ResourceType;

/// The loans of one resource, and the node's own holds on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lent {
    /// The debtor and ID of each loan.
    pub loans: Vec<(PeerId, Option<LoanId>)>,
    /// The number of holds in this process.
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
