//! The reasons for which an operator took resources away from this node.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::id::{ResourceKey, TypeId};
use crate::sync::Mutex;

/// Of so many forced releases a node remembers the reason; of more, it forgets the oldest.
pub const REASONS_MAX: usize = 64;

/// The reasons for which resources were taken away from this node.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Reasons(Mutex<VecDeque<Reason>>);

#[derive(Debug)]
struct Reason {
    type_id: TypeId,
    key: ResourceKey,
    text: Arc<str>,
}

impl Reasons {
    /// Before the holders are told, so that they find it.
    pub(in crate::runtime) fn note(&self, type_id: TypeId, key: &ResourceKey, text: &Arc<str>) {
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

    pub(in crate::runtime) fn of(&self, type_id: TypeId, key: &ResourceKey) -> Option<Arc<str>> {
        let reasons = self.0.lock();
        let mut reasons = reasons.iter();
        let reason = reasons.find(|reason| (reason.type_id, &reason.key) == (type_id, key));
        reason.map(|reason| Arc::clone(&reason.text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(index: usize) -> ResourceKey {
        ResourceKey::new(format!("lock/{index}").as_bytes()).unwrap()
    }

    #[test]
    fn the_last_reason_of_a_resource_is_known_and_of_too_many_the_oldest_is_forgotten() {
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
