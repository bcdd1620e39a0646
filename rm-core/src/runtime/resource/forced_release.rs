//! Forced release of one resource, which revokes its loans even if they are in use.

use std::sync::Arc;

use super::Resource;
use crate::access::Forbidden;
use crate::command::Force;
use crate::id::PeerId;
use crate::resource::ResourceType;
use crate::runtime::host::check_level;
use crate::runtime::resource::loans::Lent;

impl<T: ResourceType> Resource<T> {
    /// Revokes the resource's loans. Returns the loans that existed before the call.
    pub(in crate::runtime) fn force(&self, force: Force, reason: &Arc<str>) -> Lent {
        let mut lent = Lent::default();
        self.input(|inner, now| {
            lent = Lent::of(&inner.owner);

            match force {
                Force::Polite => {
                    inner.owner.revoke(None, reason, &mut inner.fx);
                    inner.owner.refuse_claims();
                }
                Force::Now => inner.owner.close_loans(now, None, reason, &mut inner.fx),
            }
        });
        lent
    }

    /// Gives up the borrowed credit, as if the creditor had revoked it for `reason`.
    pub(in crate::runtime) fn give_up_loan(&self, reason: &Arc<str>) {
        self.input(|inner, now| {
            if inner.owner.holds().next().is_some() {
                self.context.reasons.note(self.kind_id(), &self.key, reason);
            }

            inner.owner.give_up_loan(now, reason, &mut inner.fx);
        });
    }

    /// Returns a function that checks whether the access rules allow a debtor to have an amount.
    pub(in crate::runtime) fn access_check(
        &self,
    ) -> impl Fn(PeerId, &T::Level) -> Result<(), Forbidden> {
        let (host, resource) = (&*self.context.host, (self.kind_id(), &self.key));
        move |peer, level| check_level::<T>(host, peer, resource, level, &self.capital)
    }

    /// Returns `true` if every debtor that must return credit can be notified now.
    pub(in crate::runtime) fn can_enforce(&self) -> bool {
        let (host, check) = (&self.context.host, self.access_check());
        self.with_owner(|owner| owner.beyond(&check).all(|peer| host.has_room(peer)))
    }

    /// Applies the changed access rules to this resource.
    pub(in crate::runtime) fn enforce(&self) {
        let check = self.access_check();
        self.input(|inner, now| inner.owner.enforce(now, &check, &mut inner.fx));
    }
}
