//! Forced release of one resource: what is lent is taken back though somebody uses it.

use std::sync::Arc;

use super::Resource;
use crate::command::Force;
use crate::resource::ResourceType;
use crate::runtime::resource::loans::Lent;

impl<T: ResourceType> Resource<T> {
    /// Takes back what is lent. Returns what was lent before.
    pub(in crate::runtime) fn force(&self, force: Force, reason: &Arc<str>) -> Lent {
        let mut lent = Lent::default();
        self.input(|inner, now| {
            lent = Lent::of(&inner.owner);
            match force {
                Force::Polite => inner.owner.revoke(None, reason, &mut inner.fx),
                Force::Now => inner.owner.close_loans(now, None, reason, &mut inner.fx),
            }
        });
        lent
    }

    /// Returns whether all debtors that are to give something back can be told now.
    pub(in crate::runtime) fn can_enforce(&self) -> bool {
        let host = &self.context.host;
        let allowance = |peer| host.allowance(peer, T::ID, &self.key);
        self.with_owner(|owner| owner.beyond(&allowance).all(|peer| host.has_room(peer)))
    }

    /// The rules have changed.
    pub(in crate::runtime) fn enforce(&self) {
        let host = &self.context.host;
        let allowance = |peer| host.allowance(peer, T::ID, &self.key);
        self.input(|inner, now| inner.owner.enforce(now, &allowance, &mut inner.fx));
    }
}
