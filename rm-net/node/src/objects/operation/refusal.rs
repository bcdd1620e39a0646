//! Builds the error that explains why an operation was refused.
//!
//! The lock service reports which client holds an entity. The journal is used only to add that
//! holder's phase, because a journal entry may be left over from an operation that has ended.

use std::time::Duration;

use rm_core::message::BlockerKind;
use rm_core::runtime::{AcquireError, Holder};
use rm_rwlock::all::{LockAllError, LockSpec};

use super::journal::OperationJournal;
use super::slot::JournalSlot;
use super::{BeginError, JournalEntry};
use crate::Client;
use crate::context::BEFORE_RESTART;

/// Timeout for each query that fetches details about why an operation was refused.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The information needed to explain why an entity could not be locked.
pub(super) struct RefusedEntity<'a> {
    pub(super) client: &'a Client,
    pub(super) entity: &'a LockSpec,
    /// The journal, and the entity's slot in it.
    pub(super) journal: Option<(OperationJournal, JournalSlot)>,
}

impl RefusedEntity<'_> {
    pub(super) async fn explain(&self, why: AcquireError) -> BeginError {
        let entity = String::from_utf8_lossy(self.entity.name()).into_owned();
        let mut blocker = main_blocker(&why);
        match why {
            AcquireError::Busy { .. } if blocker.is_some() => {}
            // Lock holders report their details only in response to a non-blocking request, so send
            // one.
            AcquireError::Busy { .. } | AcquireError::Timeout { .. } => {
                let retry = self.client.try_lock_all([self.entity.clone()]);
                match self.client.executor().within(QUERY_TIMEOUT, retry).await {
                    Some(Err(LockAllError::Lock { why, .. })) => {
                        blocker = main_blocker(&why).or(blocker);
                    }
                    Some(Ok(_)) if blocker.is_none() => {
                        let by = "a client that has just released it".into();
                        return BeginError::Busy { entity, by };
                    }
                    _ => {}
                }
            }
            AcquireError::Unavailable => {}
            why => return BeginError::Lock { entity, why },
        }
        let why = match blocker {
            Some(blocker) if blocker.node != BEFORE_RESTART => {
                let by = self.describe(&blocker).await;
                return BeginError::Busy { entity, by };
            }
            Some(_) => {
                "its server has restarted or taken over, and waits up to one lease for an earlier client to reconnect"
            }
            None => "no holder is known, but its server is unreachable or still recovering",
        };
        let why = why.into();
        BeginError::Unavailable { entity, why }
    }

    async fn describe(&self, blocker: &Holder) -> String {
        let node = match blocker.node.as_str() {
            "" => "an unidentified client",
            node => node,
        };
        let mut text = match self.entry_of(blocker).await {
            Some(entry) => entry.describe(),
            None if blocker.label.is_empty() => node.into(),
            None => format!("{} of {node}", blocker.label),
        };
        text += match blocker.kind {
            BlockerKind::Holder | BlockerKind::Rule => "",
            BlockerKind::Older => ", which requested it earlier and is waiting",
            BlockerKind::Silent => ", which is not responding",
        };
        text
    }

    /// Returns the entity's journal entry if it belongs to `blocker`.
    async fn entry_of(&self, blocker: &Holder) -> Option<JournalEntry> {
        let (journal, slot) = self.journal.as_ref()?;
        let read = journal.read(std::slice::from_ref(slot));
        let slots = self.client.executor().within(QUERY_TIMEOUT, read).await;
        let slot = slots?.ok()?.pop()?;
        let mut entries = slot.entries().map(|(_, entry)| entry);
        let entry = entries.find(|entry| match blocker.mode.is_empty() {
            // The holder has not reported the details of its lock, so match the entry by client
            // name.
            true => blocker.node == entry.node,
            false => blocker.label.contains(&entry.id),
        });
        entry.cloned()
    }
}

/// Returns the entry in the error's list of blockers that best identifies who is using the entity.
fn main_blocker(why: &AcquireError) -> Option<Holder> {
    let rank = |blocker: &&Holder| {
        let is_unknown = blocker.node == BEFORE_RESTART;
        let is_holder = blocker.kind == BlockerKind::Holder;
        (is_unknown, !is_holder, blocker.label.is_empty())
    };
    why.holders().iter().min_by_key(rank).cloned()
}
