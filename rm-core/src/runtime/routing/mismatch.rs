//! Tracking of debtors whose resource types differ from this node's, and the error messages for
//! such mismatches.

use std::collections::BTreeMap;

use smallvec::smallvec;

use crate::id::{Incarnation, Note, PeerId, ResourceKey, TypeId};
use crate::message::{Blocker, BlockerKind, Blockers};
use crate::resource::ResourceType;
use crate::sync::{AtomicU64, Mutex, Ordering};

/// The debtors that have announced their capitals (the total credit per resource type). Each is
/// mapped to the types for which its capital differs from this node's.
#[derive(Debug, Default)]
pub(in crate::runtime) struct AnnouncedCapitals {
    others: Mutex<BTreeMap<PeerId, Vec<TypeId>>>,
    /// The total number of mismatched types. When it is zero, message handling skips the lookup.
    count: AtomicU64,
}

impl AnnouncedCapitals {
    /// Returns `true` if the debtor has announced its capitals (the total credit per resource
    /// type).
    pub(in crate::runtime) fn has(&self, debtor: PeerId) -> bool {
        self.others.lock().contains_key(&debtor)
    }

    /// Returns `true` if the debtor uses a different capital (total credit) for the type.
    pub(in crate::runtime) fn has_other(&self, debtor: PeerId, type_id: TypeId) -> bool {
        // Relaxed: a debtor's capitals are compared before its first message is read.
        self.count.load(Ordering::Relaxed) > 0
            && self
                .others
                .lock()
                .get(&debtor)
                .is_some_and(|types| types.contains(&type_id))
    }

    /// Records the types for which a debtor announced a capital (total credit) that differs from
    /// this node's.
    pub(in crate::runtime) fn add(&self, debtor: PeerId, types: impl Iterator<Item = TypeId>) {
        let types: Vec<_> = types.collect();
        let mut others = self.others.lock();
        self.count.fetch_add(types.len() as u64, Ordering::Relaxed);
        self.forget(others.insert(debtor, types));
    }

    /// Removes a debtor whose session has ended.
    pub(in crate::runtime) fn remove(&self, debtor: PeerId) {
        let gone = self.others.lock().remove(&debtor);
        self.forget(gone);
    }

    fn forget(&self, types: Option<Vec<TypeId>>) {
        let count = types.map_or(0, |types| types.len() as u64);
        self.count.fetch_sub(count, Ordering::Relaxed);
    }
}

/// Returns the sample resource key used to compute a type's default capital (total credit) for the
/// hello message.
pub(in crate::runtime) fn any_resource() -> ResourceKey {
    ResourceKey::new(b"any").expect("a three-byte name is valid")
}

/// Tags that tell the requester whether the type's capital (total credit) differs or the type is
/// unknown.
const CAPITAL: &str = "capital";
const TYPE: &str = "type";

/// Returns the blocker for a request whose type is not registered on this node.
pub(in crate::runtime) fn unknown_type() -> Blockers {
    blocker(TYPE, "")
}

/// Returns the blocker to report to a debtor that uses a different capital (total credit). `here`
/// describes this node's capital.
pub(in crate::runtime) fn other_capital(here: &str) -> Blockers {
    blocker(CAPITAL, here)
}

fn blocker(what: &str, here: &str) -> Blockers {
    smallvec![Blocker {
        party: Incarnation::default(),
        kind: BlockerKind::Rule,
        note: Some(Note::new(what, here, "")),
        value: None,
    }]
}

/// Describes a resource type mismatch that a creditor reported. The text includes this node's own
/// capital (total credit).
pub(in crate::runtime) fn describe<T: ResourceType>(
    blockers: &Blockers,
    (key, capital): (&ResourceKey, &T::Credit),
) -> String {
    let mut rules = blockers.iter().filter(|one| one.kind == BlockerKind::Rule);
    let rule = rules.find_map(|one| one.note.as_deref());
    let (name, number) = (T::NAME, T::ID.0);
    match rule.filter(|rule| rule.mode == CAPITAL) {
        Some(rule) => format!(
            "the capital of {key} (type {name}) is {} on the server but {capital:?} on this \
             node; register the type with the same capital on every node",
            rule.label
        ),
        None => {
            format!(
                "the server does not know the type {name} (number {number}); register the type \
             on the server too"
            )
        }
    }
}
