//! Builds the error for a denied request, including its blockers.

use core::time::Duration;

use super::Resource;
use crate::error::Denied;
use crate::message::{BlockerKind, Blockers};
use crate::resource::ResourceType;
use crate::runtime::error::{AcquireError, Holder};
use crate::runtime::routing::mismatch;

impl<T: ResourceType> Resource<T> {
    /// Converts a denial into an `AcquireError` that lists the blockers.
    pub(in crate::runtime) fn explain(&self, why: Denied, waited: Duration) -> AcquireError {
        let named = |blockers: Blockers| blockers.into_iter().map(Holder::from).collect::<Vec<_>>();
        match why {
            Denied::Busy { blockers } if blockers.is_empty() && self.is_cut_off() => {
                AcquireError::Unavailable
            }
            Denied::Busy { blockers } => AcquireError::Busy {
                holders: named(blockers),
            },
            Denied::Timeout { blockers, .. } if blockers.is_empty() && self.is_cut_off() => {
                AcquireError::Unavailable
            }
            Denied::Timeout { blockers, ahead } => AcquireError::Timeout {
                waited,
                holders: named(blockers),
                ahead,
            },
            Denied::WouldDeadlock { blockers } => AcquireError::WouldDeadlock {
                holders: named(blockers),
            },
            Denied::InCircle { circle: cycle } => AcquireError::WouldDeadlock {
                holders: cycle.others.iter().map(Holder::in_cycle).collect(),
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
}
