//! Applies the access rules to requests, to their answers, and to transactions that are pending.
//!
//! | Request | Required rights |
//! |---|---|
//! | run, read | `read` or `write` on each object, on arrival and until the answer is sent |
//! | withdraw | ownership, or `operate` |
//! | outcome | ownership, or `inspect` |
//! | find | `inspect`; keys that the caller may not inspect or read are omitted |
//! | pending | `inspect`; keys that the caller may not inspect are omitted |
//!
//! If a transaction has no known [owner](super::submitters), any caller with access to at least one
//! object is treated as the owner. This lets a restarted client query the outcome of its
//! transaction.

use std::time::Duration;

use rm_core::access::{Action, Forbidden, Identity, Target};
use rm_core::id::ResourceKey;
use rm_core::resource::ResourceType as _;
use rm_core::timestamp::STAMP_AHEAD_MAX;
use rm_rwlock::RwLockType;
use rm_txn::{Input, TransactionId};

use super::ObjectServerHandle;
use super::driver::ObjectEvent;
use super::submitters::OwnedTransaction;
use crate::context::types::OBJECT_TYPE;
use crate::objects::marks;
use crate::objects::operation::JournalEntry;
use crate::objects::operation::slot::{JOURNAL_PREFIX, JournalSlot};
use crate::objects::wire::pb;
use crate::objects::wire::pb::failure::Code;
use crate::sys::clock::{read_lease_clock, stamp_now};

/// The error code and message for a refused request.
pub(super) type Denial = (Code, String);

pub(super) fn not_allowed(why: Forbidden) -> Denial {
    (Code::NotAllowed, format!("not allowed: {why}"))
}

fn is_journal_entry(seen: &pb::Seen) -> bool {
    let entry = || JournalEntry::read(seen.value.as_deref()?);
    seen.key.starts_with(JOURNAL_PREFIX) && entry().is_some()
}

impl ObjectServerHandle {
    /// Returns `true` if access rules are configured and the caller is not this process.
    pub(super) fn has_rules_for(&self, who: &Identity) -> bool {
        self.rules.has_any() && !who.is_own_process()
    }

    pub(super) fn check(
        &self,
        who: &Identity,
        action: Action,
        target: Target<'_>,
    ) -> Result<(), Forbidden> {
        if !self.has_rules_for(who) {
            return Ok(());
        }
        self.rules.present().check(who, action, target)
    }

    /// Checks whether the rules let `who` connect at all.
    pub(super) fn check_admission(&self, who: &Identity) -> Result<(), Forbidden> {
        if !self.has_rules_for(who) {
            return Ok(());
        }
        self.rules.present().admit(who)
    }

    /// Checks whether `who` may read at least one object.
    pub(super) fn check_any_object(&self, who: &Identity) -> Result<(), Forbidden> {
        if !self.has_rules_for(who) {
            return Ok(());
        }
        let rules = self.rules.present();
        rules.check_any_of_type(who, Action::Read, OBJECT_TYPE)
    }

    /// Authorizes a request that can abort a transaction or prevent it from committing. A caller
    /// that does not own the transaction needs the right given by `privilege`.
    pub(super) fn check_owner(
        &self,
        who: &Identity,
        id: TransactionId,
        privilege: Action,
    ) -> Result<(), Denial> {
        let ahead = Duration::from_nanos(id.stamp.saturating_sub(stamp_now().as_nanos()));
        if ahead > STAMP_AHEAD_MAX {
            let text = format!(
                "the timestamp of transaction {id} is {ahead:?} ahead of the clock of '{}': check the ID, and synchronize the clocks",
                self.node
            );
            return Err((Code::Invalid, text));
        }
        let Err(why) = self.check(who, privilege, Target::Node) else {
            return Ok(());
        };
        match self.callers.owners.owner(id) {
            Some(owner) if owner == *who => Ok(()),
            Some(_) => {
                let text = format!("transaction {id} belongs to another caller, and {why}");
                Err((Code::NotAllowed, text))
            }
            None if self.check_any_object(who).is_ok() => Ok(()),
            None => Err(not_allowed(why)),
        }
    }

    /// Checks all parts of a pending transaction against the current rules.
    pub(super) fn check_pending(&self, transaction: &OwnedTransaction) -> Result<(), String> {
        if !self.has_rules_for(&transaction.owner) {
            return Ok(());
        }
        let mut parts = transaction.parts.iter();
        parts.try_for_each(|(node, part)| self.check_part(&transaction.owner, node, part))
    }

    /// Aborts the pending transactions that the rules now forbid, and closes the connections of
    /// callers that have lost their rights.
    pub(super) fn apply_new_rules(&self) {
        for transaction in self.callers.owners.all() {
            if self.check_pending(&transaction).is_err() {
                self.send_event(ObjectEvent::Input(Input::Withdraw(transaction.id)));
            }
        }
        self.callers.rules_changed.send_replace(());
    }

    /// Checks that no deny rule forbids `action` on the lock whose high-water mark or journal entry
    /// is stored under `key`.
    pub(super) fn check_lock_of(
        &self,
        who: &Identity,
        action: Action,
        key: &[u8],
    ) -> Result<(), Forbidden> {
        let entity = || Some((RwLockType::ID, JournalSlot::entity_of(key)?));
        let Some((type_id, name)) = marks::lock_of(key).or_else(entity) else {
            return Ok(());
        };
        let Ok(name) = ResourceKey::new(name) else {
            return Ok(());
        };

        match self.check(who, action, Target::Resource(type_id, &name)) {
            Err(why) if why.deny.is_some() => Err(why),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Checks whether `who` may perform `action` on the object with this key. If the key stores a
    /// lock's high-water mark, checks the action on that lock instead.
    fn check_key(
        &self,
        who: &Identity,
        action: Action,
        (node, key): (&str, &[u8]),
    ) -> Result<(), Forbidden> {
        self.check_lock_of(who, action, key)?;

        let (type_id, mut name) = match marks::lock_of(key) {
            Some((type_id, lock)) => (type_id, lock.to_vec()),
            None => (OBJECT_TYPE, [node.as_bytes(), b":", key].concat()),
        };
        // Truncating is safe, because rules match name prefixes and no prefix exceeds the maximum
        // name length.
        name.truncate(rm_txn::KEY_BYTES_MAX);
        match ResourceKey::new(&name) {
            Ok(name) => self.check(who, action, Target::Resource(type_id, &name)),
            Err(_) => self.check(who, action, Target::Node),
        }
    }

    /// Checks whether `who` may still read all values of an answer.
    pub(super) fn check_values(&self, who: &Identity, values: &pb::Values) -> Result<(), Denial> {
        if !self.has_rules_for(who) {
            return Ok(());
        }
        let check = |seen: &pb::Seen| self.check_key(who, Action::Read, (&seen.node, &seen.key));
        let checked = values.values.iter().try_for_each(check);
        checked.map_err(not_allowed)
    }

    /// Removes the objects that `who` may not see from the answer to a `Find`.
    pub(super) fn filter_found(&self, who: &Identity, found: &mut pb::Values) {
        if !self.has_rules_for(who) {
            return;
        }
        found.values.retain(|seen| {
            let check = |action| self.check_key(who, action, (&self.node, &seen.key));
            let may_read = match check(Action::Read) {
                Ok(()) => true,
                // The `inspect` right is enough to list journal entries, unless a rule explicitly
                // denies `read`.
                Err(why) => why.deny.is_none() && is_journal_entry(seen),
            };
            may_read && check(Action::Inspect).is_ok()
        });
    }

    /// Removes the keys that `who` may not inspect, and clears the label of each transaction that
    /// had such a key.
    pub(super) fn filter_pending(&self, who: &Identity, pending: &mut pb::PendingList) {
        if !self.has_rules_for(who) {
            return;
        }
        let may_inspect = |key: &[u8]| self.check_key(who, Action::Inspect, (&self.node, key));
        for entry in &mut pending.entries {
            let count = entry.keys.len();
            entry.keys.retain(|key| may_inspect(key).is_ok());
            if entry.keys.len() < count {
                entry.label.clear();
            }
        }
    }

    /// Logs a refusal to the audit log, subject to rate limiting.
    pub(super) fn audit(&self, who: &Identity, why: &str) {
        if let Some(suppressed) = self.callers.refusals.note(read_lease_clock()) {
            tracing::warn!(target: "rm::audit", caller = %who, why, suppressed, "refused on an object connection");
        }
    }
}
