//! The resources that a root withholds for loans without a ledger, and their early release.

use std::sync::Arc;

use super::{History, MissingLedger};
use crate::handover::summary::NameSummary;
use crate::id::PeerId;
use crate::time::Time;

impl History {
    /// Returns the pseudo debtor for the loans that no member had reported when the current view
    /// was activated.
    pub fn lost_debtor(&self) -> Option<PeerId> {
        match self.past.last()?.activation.as_ref()?.lost {
            MissingLedger::Unknown(pseudo_debtor, _) => Some(pseudo_debtor),
            MissingLedger::Free | MissingLedger::Doubtful => None,
        }
    }

    /// Records that the lender lists the possible holders of the loans of `pseudo_debtors`, and
    /// that `names` covers those loans. The pseudo debtors date from the activation of view
    /// `epoch`.
    pub fn narrow(&mut self, epoch: u32, pseudo_debtors: &[PeerId], names: &NameSummary) {
        let is_current = self.view().is_some_and(|view| view.epoch() == epoch);
        let past = self.past.iter_mut().find(|past| past.view.epoch() == epoch);
        let Some(activation) = past.and_then(|past| past.activation.as_mut()) else {
            return;
        };

        let activation = Arc::make_mut(activation);
        for &peer in pseudo_debtors {
            activation.unclaimed.narrow(peer, names);
            if is_current {
                activation.unclaimed_elsewhere.narrow(peer, names);
            }
        }
    }

    /// Returns `true` if a view before the current one has valid loans whose possible holders the
    /// lender must list.
    pub fn needs_list(&self, now: Time) -> bool {
        let earlier = self.past.iter().rev().skip(1);
        let mut activations = earlier.filter_map(|past| past.activation.as_ref());
        activations.any(|activation| activation.unclaimed_elsewhere.has_listed(now))
    }
}
