//! Tells the operator why a node is not a member.

use std::mem::discriminant;

use rm_process::escape_name;
use rm_protocol::coordination::Refusal;

use super::{Core, LOG_TARGET};
use crate::error::etcd::CoordinatorError;

impl Core {
    /// Returns the reason why the node is not a member, unless the connection is the reason.
    pub(super) fn refusal(&self) -> Option<Refusal> {
        let machine = &self.machine;
        if let Some(refusal) = machine.reset_refusal() {
            return Some(refusal);
        }
        if machine.needs_confirmation(self.clock.now()) {
            return Some(match machine.ignores_confirmation() {
                true => Refusal::StaleConfirmation,
                false => Refusal::NeedsConfirmation,
            });
        }

        let reset = machine.reset_wait().map(|wait| Refusal::Reset { wait });
        let founding = machine.founding_wait();
        let founding = founding.map(|wait| Refusal::Founding { wait });
        let probation = machine.own_probation(self.clock.now());
        let probation = probation.map(|probation| Refusal::Probation {
            failures: probation.failures,
            length: probation.length,
        });
        let unreached = machine.address_refusal(self.clock.now());

        let waiting = match self.problem {
            Some(_) => None,
            None => reset.or(founding).or(probation).or(unreached),
        };
        machine.refusal().cloned().or(waiting)
    }

    /// Logs each new probation on every member, because the node itself may not live to log it.
    pub(super) fn log_probations(&mut self) {
        if self.machine.good_until().is_none() {
            return;
        }
        let probations = self.machine.probations(self.clock.now());
        for probation in &probations {
            if !self.probations.contains(probation) {
                tracing::warn!(
                    target: LOG_TARGET,
                    node = %escape_name(&probation.name),
                    failures = probation.failures,
                    probation = ?probation.length,
                    "a failed server is on probation: it joins once it has run for that long"
                );
            }
        }
        self.probations = probations;
    }
}

/// Logs `problem` if it is a refusal, unless the `former` problem was the same kind of refusal.
pub(super) fn log_refusal(problem: Option<&CoordinatorError>, former: Option<&CoordinatorError>) {
    let Some(CoordinatorError::Refused(why)) = problem else {
        return;
    };
    let is_repeated = match (former, why) {
        // A probation grows once the members have published their count of failures.
        (Some(CoordinatorError::Refused(former)), Refusal::Probation { .. }) => former == why,
        (Some(CoordinatorError::Refused(former)), _) => discriminant(former) == discriminant(why),
        _ => false,
    };
    if is_repeated {
        return;
    }
    if let Refusal::Founding { .. } | Refusal::Probation { .. } = why {
        tracing::warn!(target: LOG_TARGET, %why, "not a member yet");
    } else {
        tracing::error!(target: LOG_TARGET, %why, "not a member of the cluster");
    }
}
