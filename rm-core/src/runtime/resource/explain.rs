//! Builds the error for a denied request, including its blockers.

use core::time::Duration;

use super::Resource;
use crate::error::Denied;
use crate::message::{BlockerKind, Blockers, Message, Refusal};
use crate::owner::Owner;
use crate::resource::ResourceType;
use crate::runtime::error::{AcquireError, Holder};
use crate::runtime::routing::mismatch;

/// How long a creditor must leave a request unacknowledged before it counts as unavailable.
const SILENCE_MIN: Duration = Duration::from_millis(900);
/// How long after the start of a request a packet still counts as sent before that request.
const TRANSIT_TIME: Duration = Duration::from_millis(100);

impl<T: ResourceType> Resource<T> {
    /// Converts a denial into an `AcquireError` that lists the blockers.
    pub(in crate::runtime) fn explain(&self, why: Denied, waited: Duration) -> AcquireError {
        let named = |blockers: Blockers| blockers.into_iter().map(Holder::from).collect::<Vec<_>>();
        match why {
            Denied::Busy { blockers } | Denied::Timeout { blockers, .. }
                if self.is_outage(&blockers, waited) =>
            {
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
            Denied::WouldDeadlock { blockers } => AcquireError::WouldDeadlock {
                holders: named(blockers),
            },
            Denied::InCircle { circle: cycle } => match &cycle.others[..] {
                [own] if cycle.is_self_inflicted => AcquireError::SelfDeadlock {
                    resource: own.at.to_string(),
                },
                others => AcquireError::WouldDeadlock {
                    holders: others.iter().map(Holder::in_cycle).collect(),
                },
            },
            Denied::NotAllowed { blockers } => {
                let mut named = named(blockers).into_iter();
                let rule = named.find(|blocker| blocker.kind == BlockerKind::Rule);
                AcquireError::NotAllowed {
                    why: rule.map_or_else(
                        || "an access rule on the server forbids the request".into(),
                        |rule| rule.to_string(),
                    ),
                }
            }
            Denied::Unlike { blockers } => AcquireError::Mismatch {
                why: mismatch::describe::<T>(&blockers, (self.key(), self.capital())),
            },
            Denied::Refused => AcquireError::Refused,
            Denied::Lost(why) => AcquireError::SessionLost(why),
            Denied::ShuttingDown => AcquireError::ShuttingDown,
        }
    }

    /// Returns `true` if a request failed because no server could answer it, and not because of a
    /// holder. Older waiters do not count, because they are blocked by the same outage.
    fn is_outage(&self, blockers: &Blockers, waited: Duration) -> bool {
        let is_unanswered = || self.with_owner(|owner| self.is_unanswered(owner, waited));
        !has_holder(blockers) && (mismatch::is_unavailable(blockers) || is_unanswered())
    }

    /// Returns `true` if the creditor is disconnected, or has sent nothing during `waited`.
    fn is_unanswered(&self, owner: &Owner<T>, waited: Duration) -> bool {
        // A packet may still have been in flight when the request began.
        let silence = waited.saturating_sub(TRANSIT_TIME).max(SILENCE_MIN);
        let is_silent = |peer| self.context.host.silence_of(peer) >= silence;
        !owner.is_root() && owner.creditor().is_none_or(is_silent)
    }

    /// Marks a denial to a debtor if this node could not have lent even free credit.
    pub(super) fn note_outage(&self, owner: &Owner<T>, message: &mut Message<T::Credit, T::Level>) {
        let Message::Deny { why, blockers, .. } = message else {
            return;
        };
        let waited = match why {
            Refusal::Busy if blockers.is_empty() => Duration::ZERO,
            // The length of the wait is unknown, so only a missing connection counts.
            Refusal::Busy | Refusal::Deadline => Duration::MAX,
            _ => return,
        };
        let is_stalled = owner.is_inactive() || !owner.may_lend();
        if is_stalled || (!has_holder(blockers) && self.is_unanswered(owner, waited)) {
            *blockers = mismatch::unavailable();
        }
    }
}

fn has_holder(blockers: &Blockers) -> bool {
    blockers.iter().any(|one| one.kind == BlockerKind::Holder)
}
