//! Removes the labels of requests for hidden names from the data that a peer receives.
//!
//! A request for a path takes an intention lock on each ancestor, under the request's label. A peer
//! that may use the ancestor could therefore see the label of a request for a hidden path.

use std::sync::Arc;

use crate::access::{Action, Identity, PATH_ROOT, PATH_TYPE, Rules};
use crate::id::{Note, ResourceKey, TypeId};
use crate::inspect::Answer;
use crate::item::Item;
use crate::message::Message;

/// Returns `true` if `mode` is the name that servers use for an intention lock on `path`. On the
/// root, a writer's intention has the name `Read`.
fn is_intention(path: &ResourceKey, mode: &str) -> bool {
    mode.starts_with("Intent") || (path.as_bytes() == PATH_ROOT && mode == "Read")
}

impl Rules {
    /// Returns `true` if `identity` may lock or inspect every name that the resource covers.
    #[doc(hidden)]
    #[must_use]
    pub fn reveals(&self, identity: &Identity, type_id: TypeId, key: &ResourceKey) -> bool {
        let allows = |action| self.check_covered(identity, action, type_id, key).is_ok();
        allows(Action::Read) || allows(Action::Inspect)
    }

    /// Removes the labels of intention locks from `answer`, unless `identity` may inspect the whole
    /// subtree of their path.
    #[doc(hidden)]
    pub fn redact_answer(&self, identity: &Identity, answer: &mut Answer) {
        let is_partly_hidden = |type_id, key: &ResourceKey| {
            let check = || self.check_covered(identity, Action::Inspect, type_id, key);
            type_id == PATH_TYPE && check().is_err()
        };

        if let Answer::Show(Some(view)) = answer
            && is_partly_hidden(view.type_id, &view.key)
        {
            for entry in &mut view.entries {
                if is_intention(&view.key, &entry.mode) {
                    entry.label.clear();
                }
            }
        }
        if let Answer::Top(view) = answer {
            for wait in &mut view.waits {
                if is_intention(&wait.key, &wait.mode) && is_partly_hidden(wait.type_id, &wait.key)
                {
                    wait.label.clear();
                }
            }
        }
    }

    /// Removes the labels of intention locks from a message for a debtor, unless its `identity` may
    /// lock or inspect the whole subtree of the path.
    #[doc(hidden)]
    pub fn redact_item(&self, identity: &Identity, item: &mut Item) {
        if item.type_id != PATH_TYPE || self.reveals(identity, item.type_id, &item.key) {
            return;
        }

        let redact = |note: &mut Option<Arc<Note>>| {
            if let Some(note) = note
                && is_intention(&item.key, &note.mode)
            {
                Arc::make_mut(note).label.clear();
            }
        };
        redact(&mut item.let_go);
        if let Message::Deny { blockers, .. } = &mut item.message {
            for blocker in blockers {
                redact(&mut blocker.note);
            }
        }
        let steps = match &mut item.message {
            Message::Grant(grant) => &mut grant.steps,
            Message::Recall { steps, .. } => steps,
            _ => return,
        };
        for step in steps {
            redact(&mut step.note);
        }
    }
}
