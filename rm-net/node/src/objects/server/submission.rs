//! Validates and authorizes a transaction that a client submits.

use std::sync::Arc;
use std::time::Duration;

use rm_core::access::{Action, Identity, Target};
use rm_core::id::ResourceKey;
use rm_core::timestamp::STAMP_AHEAD_MAX;
use rm_txn::{Key, Operation, Part};
use tokio::time::Instant;

use super::ObjectServerHandle;
use super::driver::Submission;
use crate::context::types::OBJECT_TYPE;
use crate::objects::marks;
use crate::objects::wire::pb::failure::Code;
use crate::objects::wire::{self, SERVERS_MAX, pb};
use crate::sys::clock::stamp_now;

/// Upper bound on a transaction's timeout. The bound is needed because the records of concurrent
/// transactions must be kept for as long as the transaction waits.
const TRANSACTION_TIMEOUT_MAX: Duration = Duration::from_secs(10 * 60);
/// The default time limit for a transaction to lock its objects.
pub(super) const WITHIN: Duration = Duration::from_secs(5);

impl ObjectServerHandle {
    /// Checks that `who` may perform every step of `part` at the object server `node`.
    pub(super) fn check_part(&self, who: &Identity, node: &str, part: &Part) -> Result<(), String> {
        for step in &part.steps {
            let action = match step.operation.is_write() {
                true => Action::Write,
                false => Action::Read,
            };
            let (type_id, name) = match (marks::lock_of(step.key.as_bytes()), &step.operation) {
                // A caller that is allowed to acquire the lock is also allowed to fence a
                // transaction with it.
                (Some((type_id, lock)), Operation::Fence(_)) => (type_id, lock.to_vec()),
                (Some((type_id, lock)), Operation::Delete) => {
                    let allowed = self.check(who, Action::Operate, Target::Node);
                    allowed.map_err(|why| format!("resetting a mark is not allowed: {why}"))?;
                    (type_id, lock.to_vec())
                }
                (Some(_), _) | (None, Operation::Fence(_)) => {
                    return Err("a fencing mark is not an object".into());
                }
                (None, _) => {
                    let name = [node.as_bytes(), b":", step.key.as_bytes()].concat();
                    (OBJECT_TYPE, name)
                }
            };
            let name = ResourceKey::new(&name).map_err(|error| error.to_string())?;
            let target = Target::Resource(type_id, &name);
            let allowed = self.check(who, action, target);
            let allowed =
                allowed.and_then(|()| self.check_lock_of(who, action, step.key.as_bytes()));
            allowed.map_err(|why| format!("{name} is not allowed: {why}"))?;
        }
        Ok(())
    }

    /// Returns `true` if `key` stores a lock's high-water mark and `who` may inspect that lock.
    pub(super) fn may_see_mark(&self, who: &Identity, key: &Key) -> bool {
        marks::lock_of(key.as_bytes()).is_some_and(|(type_id, name)| {
            ResourceKey::new(name).is_ok_and(|name| {
                let target = Target::Resource(type_id, &name);
                self.check(who, Action::Inspect, target).is_ok()
            })
        })
    }

    pub(super) fn run_in(
        &self,
        who: &Identity,
        run: pb::Transaction,
    ) -> Result<Submission, (Code, String)> {
        if run.parts.is_empty() || run.parts.len() > SERVERS_MAX {
            let text = format!("a transaction must involve 1 to {SERVERS_MAX} object servers");
            return Err((Code::Invalid, text));
        }
        if !run.home.is_empty() && wire::server_id_in(&run.home).map_err(invalid)? != self.id {
            let text = format!(
                "'{}' now has a different object database: its disk was replaced",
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
            check_marks(who, &body).map_err(invalid)?;
            if parts.insert(part.node, Arc::new(body)).is_some() {
                return Err(invalid("the transaction lists an object server twice"));
            }
        }
        let id = wire::some_id(run.id).map_err(invalid)?;
        let now = stamp_now().as_nanos();
        if let Some(ahead) = id.stamp.checked_sub(now).map(Duration::from_nanos)
            && ahead > STAMP_AHEAD_MAX
        {
            let text = format!(
                "the clock of this client is {ahead:?} ahead of that of '{}': synchronize \
                 the clocks with NTP",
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
            needs_confirmation: run.needs_confirmation,
            until: Instant::now() + within.min(TRANSACTION_TIMEOUT_MAX),
        })
    }
}

/// Rejects fencing tokens that are too large for any server to have issued. Also logs each request
/// to reset a lock's high-water mark.
fn check_marks(who: &Identity, part: &Part) -> Result<(), String> {
    for step in &part.steps {
        match (marks::lock_of(step.key.as_bytes()), &step.operation) {
            (_, Operation::Fence(token)) if *token > marks::TOKEN_MAX => {
                return Err(format!(
                    "{token} is not a fencing token: no server issues a token above {}",
                    marks::TOKEN_MAX
                ));
            }
            (Some((type_id, name)), Operation::Delete) => {
                let (lock, reason) = (String::from_utf8_lossy(name), &*part.label);
                tracing::warn!(target: "rm::audit", caller = %who, ?lock, type_id = type_id.0, reason, "resetting a fencing mark");
            }
            _ => {}
        }
    }
    Ok(())
}

pub(super) fn invalid(error: impl ToString) -> (Code, String) {
    (Code::Invalid, error.to_string())
}
