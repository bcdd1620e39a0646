//! The effect of renewed orphaned loans on the loans that are in no ledger.

use core::time::Duration;
use std::sync::Arc;

use super::{EXPIRY_PRECISION, History, MissingLedger};
use crate::handover::pseudo_debtors::postponed;
use crate::handover::summary::NameSummary;
use crate::lease::LeaseTerms;
use crate::time::Time;

/// The time before which no loan expires that a member has yet to inherit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Floor {
    /// The time until which the renewed loans may be valid.
    pub until: Time,
    /// When the member adopted its view. A loan that was valid then may have been renewed since.
    pub adopted_at: Time,
    /// Whether loans were renewed before that view, without the knowledge of their former roots.
    pub predates_view: bool,
}

impl Floor {
    /// Returns the expiry and the names of the unknown loans that a report has described.
    /// `remaining` is `None` if the reporter considers them expired.
    pub(super) fn apply(
        self,
        arrived: Time,
        remaining: Option<Duration>,
        names: NameSummary,
    ) -> (Time, NameSummary) {
        // A reported duration counts from the report's arrival, so a delay only lengthens the wait.
        let until = arrived.after(LeaseTerms::wait(remaining.unwrap_or(EXPIRY_PRECISION)));
        if self.predates_view {
            (until.max(self.until), NameSummary::everything())
        } else if remaining.is_some() {
            (until.max(self.until), names)
        } else {
            (until, names)
        }
    }
}

impl History {
    /// Makes the unknown loans last at least until `floor`, unless they have expired.
    pub fn postpone(&mut self, now: Time, floor: Time) {
        let activations = self.past.iter_mut().flat_map(|past| &mut past.activation);
        for activation in activations.map(Arc::make_mut) {
            activation.unclaimed.postpone(now, floor);
            activation.unclaimed_elsewhere.postpone(now, floor);

            let views = activation
                .histories
                .iter_mut()
                .flat_map(|history| &mut history.past);
            let reported = views.flat_map(|past| &mut past.missing);
            for missing in reported.chain([&mut activation.lost]) {
                if let MissingLedger::Unknown(_, until) = missing {
                    *until = postponed(now, *until, floor);
                }
            }
        }
    }
}
