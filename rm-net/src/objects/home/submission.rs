//! Validates and authorizes a transaction that a client submits.

use std::sync::Arc;
use std::time::Duration;

use rm_core::access::{Action, Identity, Target};
use rm_core::id::ResourceKey;
use rm_core::resource::ResourceType as _;
use rm_core::stamp::STAMP_AHEAD_MAX;
use rm_rwlock::RwLockType;
use rm_txn::{Operation, Part};
use tokio::time::Instant;

use super::ObjectHome;
use super::driver::Submission;
use crate::clock::stamp_now;
use crate::objects::wire::{self, pb};
use crate::objects::{MARK, OBJECT_TYPE};

/// No transaction waits for longer: what others have done beside it is kept as long as it waits.
const WITHIN_MAX: Duration = Duration::from_secs(10 * 60);
/// A transaction has so long to lock what it needs, where its client says nothing.
pub(super) const WITHIN: Duration = Duration::from_secs(5);

impl ObjectHome {
    /// Returns whether somebody may do all that a part says, at the home of that name.
    pub(super) fn check_part(&self, who: &Identity, node: &str, part: &Part) -> Result<(), String> {
        for step in &part.steps {
            let action = match step.operation.is_write() {
                true => Action::Write,
                false => Action::Read,
            };
            let is_fence = matches!(step.operation, Operation::Fence(_));
            let lock = step.key.as_bytes().strip_prefix(MARK);
            let (type_id, name) = match lock {
                // Who may take the lock may say that it has it.
                Some(lock) if is_fence => (RwLockType::ID, lock.to_vec()),
                None if !is_fence => {
                    let name = [node.as_bytes(), b":", step.key.as_bytes()].concat();
                    (OBJECT_TYPE, name)
                }
                _ => return Err("a mark of a lock is no object".into()),
            };
            let name = ResourceKey::new(&name).map_err(|error| error.to_string())?;
            let target = Target::Resource(type_id, &name);
            let allowed = self.check(who, action, target);
            allowed.map_err(|why| format!("{name} is not allowed: {why}"))?;
        }
        Ok(())
    }

    pub(super) fn run_in(
        &self,
        who: &Identity,
        run: pb::Transaction,
    ) -> Result<Submission, (pb::failure::Code, String)> {
        use pb::failure::Code;
        let invalid = |error: wire::BadFrame| (Code::Invalid, error.to_string());
        if run.parts.is_empty() || run.parts.len() > wire::HOMES_MAX {
            let text = format!(
                "a transaction has objects at 1 to {} homes",
                wire::HOMES_MAX
            );
            return Err((Code::Invalid, text));
        }
        if !run.home.is_empty() && wire::home_in(&run.home).map_err(invalid)? != self.id {
            let text = format!(
                "'{}' is another home than it was: its disk was replaced",
                self.node
            );
            return Err((Code::Forgotten, text));
        }
        let mut parts = std::collections::BTreeMap::new();
        for part in run.parts {
            let body = part.part.unwrap_or_default();
            let body = wire::part_in(body).map_err(invalid)?;
            self.check_part(who, &part.node, &body)
                .map_err(|why| (Code::NotAllowed, why))?;
            if parts.insert(part.node, Arc::new(body)).is_some() {
                return Err((Code::Invalid, "a transaction names a home twice".into()));
            }
        }
        let id = wire::some_id(run.id).map_err(invalid)?;
        let now = stamp_now().as_nanos();
        if let Some(ahead) = id.stamp.checked_sub(now).map(Duration::from_nanos)
            && ahead > STAMP_AHEAD_MAX
        {
            let text = format!(
                "the clock of this client is {ahead:?} ahead of that of '{}': let NTP set them",
                self.node
            );
            return Err((Code::Invalid, text));
        }
        let within = Some(Duration::from_nanos(run.within_nanos));
        let within = within.filter(|within| !within.is_zero()).unwrap_or(WITHIN);
        Ok(Submission {
            id,
            parts,
            is_impatient: run.is_impatient,
            until: Instant::now() + within.min(WITHIN_MAX),
        })
    }
}
