//! The wait for the holders of a revoked loan.
//!
//! A revoked guard is lost at once, but its holder may still rely on the deadline that the guard
//! has reported. The owner therefore merges the credit of all revoked holds into the single hold
//! [`REVOKED_HOLDS`]. That hold ends when the last revoked guard is dropped, or at the deadline.
//!
//! The rest of the protocol sees an ordinary hold. Its credit is claimed after a change of root,
//! and blocks only the requests that conflict with it.

use std::collections::BTreeSet;

use crate::error::LostReason;
use crate::id::Token;
use crate::owner::effect::{Effect, Effects};
use crate::owner::{Owner, Spare, sum_all};
use crate::resource::ResourceType;
use crate::time::Time;

/// The token of the hold that has the credit of all revoked holds. No guard has this token.
pub(crate) const REVOKED_HOLDS: Token = Token {
    index: u32::MAX,
    generation: 0,
};

/// What the hold [`REVOKED_HOLDS`] waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::owner) struct RevokedHolds {
    /// The lost holds whose guards still exist.
    guards: BTreeSet<Token>,
    /// The latest deadline that their holders may have been told.
    until: Time,
}

impl<T: ResourceType> Owner<T> {
    /// Reports all holds as lost. Their credit stays held if it was `promised_until` some time.
    pub(crate) fn lose_holds(
        &mut self,
        now: Time,
        why: LostReason,
        promised_until: Option<Time>,
        fx: &mut Effects<T>,
    ) {
        if !self.holds.is_empty() && Self::may_write(self.credit.borrowed(), &self.capital) {
            // A holder may be in the middle of updating the data that the resource's value
            // describes, so mark the value as possibly stale.
            self.doubt_value();
        }

        let holds = self.holds.take_all();
        let mut revoked = self.recovery.revoked_holds.take().unwrap_or_default();
        for &(token, ref hold) in holds.iter().filter(|(token, _)| *token != REVOKED_HOLDS) {
            self.waiting.take_conversion(token);
            fx.push(Effect::Lost { token, why });

            let promised_until = promised_until.unwrap_or(Time::ZERO);
            let until = hold.yield_deadline(now).min(promised_until);
            revoked.guards.insert(token);
            revoked.until = revoked.until.max(until);
        }

        let credit = sum_all(holds.iter().map(|(_, hold)| &hold.credit));
        match (holds.into_iter().next(), promised_until) {
            (Some((_, first)), Some(_)) => {
                self.holds
                    .insert(REVOKED_HOLDS, credit, first.fence, first.since, first.note);
                self.recovery.revoked_holds = Some(revoked);
            }
            _ => self.take_back(&credit),
        }
    }

    /// Makes the credit of the revoked holds also wait for the guard with `token`.
    pub(crate) fn add_lost_guard(&mut self, token: Token) {
        if let Some(revoked) = &mut self.recovery.revoked_holds {
            revoked.guards.insert(token);
        }
    }

    /// Makes the credit of the revoked holds wait for their deadline, even without their guards.
    pub(crate) fn outlast_lost_guards(&mut self) {
        self.add_lost_guard(REVOKED_HOLDS);
    }

    /// Handles the drop of a lost guard. The last revoked one frees the credit.
    #[cold]
    pub(crate) fn release_lost(&mut self, now: Time, token: Token, fx: &mut Effects<T>) {
        if let Some(revoked) = &mut self.recovery.revoked_holds
            && revoked.guards.remove(&token)
            && revoked.guards.is_empty()
        {
            self.end_revoked_holds();
            self.return_revoked(fx);
            self.balance(now, Spare::Keep, fx);
        }
    }

    /// Returns the time at which the wait for the revoked holders ends, if there are any.
    #[doc(hidden)]
    #[must_use]
    pub fn revoked_holds_expiry(&self) -> Option<Time> {
        Some(self.recovery.revoked_holds.as_ref()?.until)
    }

    /// Frees the credit of the revoked holds if their deadline has passed.
    pub(in crate::owner) fn expire_revoked_holds(&mut self, now: Time, fx: &mut Effects<T>) {
        if self.revoked_holds_expiry().is_some_and(|at| at <= now) {
            self.end_revoked_holds();
            self.return_revoked(fx);
        }
    }

    /// Stops waiting for the revoked holders, if there are any.
    pub(in crate::owner) fn end_revoked_holds(&mut self) {
        if self.recovery.revoked_holds.take().is_some() {
            self.end_hold(REVOKED_HOLDS);
        }
    }
}
