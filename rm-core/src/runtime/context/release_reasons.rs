//! The reasons that operators gave for forcibly releasing this node's resources.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::id::{ResourceKey, TypeId};
use crate::sync::Mutex;

/// Maximum number of forced releases for which a node retains the reason. The oldest reason is
/// discarded first.
pub const REASONS_MAX: usize = 64;

/// The reasons for the most recent forced releases on this node.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Reasons(Mutex<VecDeque<Reason>>);

#[derive(Debug)]
struct Reason {
    type_id: TypeId,
    key: ResourceKey,
    text: Arc<str>,
}

impl Reasons {
    /// Records the reason for a forced release. Call this before notifying the holders, so that
    /// they can look the reason up.
    pub(crate) fn note(&self, type_id: TypeId, key: &ResourceKey, text: &Arc<str>) {
        let mut reasons = self.0.lock();
        reasons.retain(|reason| (reason.type_id, &reason.key) != (type_id, key));
        if reasons.len() == REASONS_MAX {
            reasons.pop_front();
        }

        reasons.push_back(Reason {
            type_id,
            key: key.clone(),
            text: Arc::clone(text),
        });
    }

    /// Returns the reason for the latest forced release of a resource, if it is still retained.
    pub(crate) fn of(&self, type_id: TypeId, key: &ResourceKey) -> Option<Arc<str>> {
        let reasons = self.0.lock();
        let found = reasons
            .iter()
            .find(|reason| (reason.type_id, &reason.key) == (type_id, key));
        found.map(|reason| Arc::clone(&reason.text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(index: usize) -> ResourceKey {
        ResourceKey::new(format!("lock/{index}").as_bytes()).unwrap()
    }

    #[test]
    fn keeps_latest_reason_per_resource_and_discards_oldest_when_full() {
        let reasons = Reasons::default();
        let id = TypeId(1);
        reasons.note(id, &key(0), &"first".into());
        reasons.note(id, &key(0), &"second".into());
        assert_eq!(reasons.of(id, &key(0)).as_deref(), Some("second"));
        assert_eq!(reasons.of(TypeId(2), &key(0)), None);
        for index in 1..=REASONS_MAX {
            reasons.note(id, &key(index), &"more".into());
        }
        assert_eq!(reasons.of(id, &key(0)), None);
        assert_eq!(reasons.0.lock().len(), REASONS_MAX);
    }
}
