//! Builds the error for a denied request, including its blockers.
//!
//! On the wire, an outage is a `Busy` or `Deadline` denial with a special blocker.

use core::sync::atomic::Ordering;
use core::task::Waker;
use core::time::Duration;

use super::Resource;
use crate::error::Denied;
use crate::message::{Blocker, BlockerKind, Blockers, DenialCause};
use crate::owner::effect::{Effects, Undecided};
use crate::owner::{CreditorHealth, Owner};
use crate::resource::ResourceType;
use crate::runtime::error::{AcquireError, Holder};
use crate::runtime::host::{Observation, ObserveAt};
use crate::runtime::routing::mismatch;

/// How long a creditor must leave a request unacknowledged before it counts as unavailable.
const SILENCE_MIN: Duration = Duration::from_millis(900);
/// The blocker's label if a server is unreachable, unresponsive, suspended or recovering.
const STALLED: &str = "the server cannot grant locks now";
/// The blocker's label if the server is reachable, for example during its grace period.
const DELAYED: &str = "the server cannot grant this lock yet";

/// The explanation for a request whose encoded credit is too large.
const EXCEEDS_SIZE_LIMIT: &str = "the request, or the credit of this node or its agent with it, \
    exceeds the limit of 4 MiB for encoded credit or a limit of the type's decoder; hold fewer \
    separate pieces of the resource";

impl<T: ResourceType> Resource<T> {
    /// Asks the resource's root for its holders. See
    /// [`Host::observe`](crate::runtime::Host::observe).
    #[doc(hidden)]
    pub fn observe(&self, at: ObserveAt) -> Observation<'_> {
        if self.is_inherited() {
            return Box::pin(core::future::ready(Err(AcquireError::Inherited)));
        }

        let observation = self.context.host.observe(self.kind_id(), &self.key, at);
        Box::pin(async { self.context.delay_at_exit(observation.await).await })
    }

    /// Returns `true` if the exit of the process delays the denial `why`. The caller must then
    /// repeat its request when `waker` is woken, which causes the same denial.
    #[cold]
    pub(in crate::runtime) fn delays_denial(&self, why: &Denied, waker: &Waker) -> bool {
        matches!(why, Denied::ShuttingDown) && self.context.exit_delay.poll(waker).is_pending()
    }

    /// Converts a denial into an `AcquireError` that lists the blockers.
    pub(in crate::runtime) fn explain(&self, why: Denied, waited: Duration) -> AcquireError {
        let describe = |blocker| Holder::blocking(self.context.owner_settings.party, blocker);
        let named = |blockers: Blockers| blockers.into_iter().map(describe).collect::<Vec<_>>();

        match why {
            Denied::Busy { blockers } | Denied::Timeout { blockers, .. }
                if outage_in(&blockers).is_some() =>
            {
                // Relaxed: the flag is read by the task that receives this error.
                let is_delayed = outage_in(&blockers) == Some(DELAYED);
                self.is_delayed.store(is_delayed, Ordering::Relaxed);
                AcquireError::Unavailable
            }
            Denied::Busy { blockers } => AcquireError::Busy {
                holders: named(blockers),
            },
            Denied::Timeout { blockers, ahead } => AcquireError::Timeout {
                waited,
                holders: named(blockers),
                ahead,
            },
            Denied::WouldDeadlock { mut blockers } => {
                let marks_cycle = |blocker: &Blocker| blocker.is(DenialCause::Cycle);
                let is_cycle = blockers.iter().any(marks_cycle);
                blockers.retain(|blocker| !marks_cycle(blocker));

                let mut holders = named(blockers);
                if !is_cycle {
                    holders.push(Holder::undecided());
                }
                AcquireError::WouldDeadlock { holders }
            }
            Denied::InCircle { circle: cycle } => match &cycle.others[..] {
                [own] if cycle.is_self_inflicted => AcquireError::SelfDeadlock {
                    resource: own.at.to_string(),
                },
                others => AcquireError::WouldDeadlock {
                    holders: others.iter().map(Holder::in_cycle).collect(),
                },
            },
            Denied::NotAllowed { blockers } => not_allowed(named(blockers)),
            Denied::Unlike { blockers } if mismatch::is_too_large::<T>(&blockers) => {
                AcquireError::BadRequest {
                    why: EXCEEDS_SIZE_LIMIT,
                }
            }
            Denied::Unlike { blockers } => AcquireError::Mismatch {
                why: mismatch::describe::<T>(&blockers, self.key(), self.capital()),
            },
            Denied::Refused => AcquireError::Refused,
            Denied::Lost(why) => AcquireError::SessionLost(why),
            Denied::ShuttingDown => AcquireError::ShuttingDown,
        }
    }

    /// Returns `true` if the server was reachable when a request last failed with
    /// [`AcquireError::Unavailable`]. The DLM interface reports such a delay as a conflict.
    #[doc(hidden)]
    #[must_use]
    pub fn is_delayed(&self) -> bool {
        // Relaxed: see `explain`.
        self.is_delayed.load(Ordering::Relaxed)
    }

    /// Returns whether the creditor is connected and has answered recently. A root needs none.
    pub(super) fn creditor_health(&self, owner: &Owner<T>) -> CreditorHealth {
        let is_unresponsive = |peer| self.context.host.silence_of(peer) >= SILENCE_MIN;
        if !owner.is_root() && owner.creditor().is_none_or(is_unresponsive) {
            CreditorHealth::Unresponsive
        } else {
            CreditorHealth::Responsive
        }
    }

    /// Replaces the blockers of each denial in `fx` that is due to an outage.
    pub(super) fn report_outages(&self, owner: &Owner<T>, fx: &mut Effects<T>) {
        for (denial, cause) in fx.take_undecided() {
            let label = match (cause, self.creditor_health(owner)) {
                (Undecided::Stalled, _) | (_, CreditorHealth::Unresponsive) => STALLED,
                (Undecided::Unclaimed | Undecided::Unanswered, CreditorHealth::Responsive) => {
                    DELAYED
                }
                (Undecided::Unasked, CreditorHealth::Responsive) => continue,
            };

            if let Some(blockers) = fx.blockers_mut(denial) {
                *blockers = Blocker::cause_with_details(DenialCause::Unavailable, label, "");
            }
        }
    }
}

/// Builds the error for a forbidden request. It names the access rule if `blockers` includes one.
fn not_allowed(blockers: Vec<Holder>) -> AcquireError {
    let mut blockers = blockers.into_iter();
    let rule = blockers.find(|blocker| blocker.kind == BlockerKind::Rule);

    AcquireError::NotAllowed {
        why: rule.map_or_else(
            || "an access rule on the server forbids the request".into(),
            |rule| rule.to_string(),
        ),
    }
}

/// Returns the label of the blocker that reports an outage, if there is one.
fn outage_in(blockers: &Blockers) -> Option<&str> {
    let outage = blockers
        .iter()
        .find(|blocker| blocker.is(DenialCause::Unavailable))?;
    Some(&outage.note.as_deref()?.label)
}
