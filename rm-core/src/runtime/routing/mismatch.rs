//! Tracking of debtors whose resource types differ from this node's, and the error messages for
//! such mismatches.

use std::collections::BTreeMap;

use smallvec::smallvec;

use crate::id::{Incarnation, Note, PeerId, ResourceKey, TypeId};
use crate::message::{Blocker, BlockerKind, Blockers};
use crate::resource::ResourceType;
use crate::sync::{AtomicU64, Mutex, Ordering};

/// The debtors that have announced the total credit of their resource types. Each debtor is mapped
/// to the types for which its amount differs from this node's.
#[derive(Debug, Default)]
pub(in crate::runtime) struct AnnouncedCapitals {
    others: Mutex<BTreeMap<PeerId, Vec<TypeId>>>,
    /// The total number of mismatched types. When it is zero, message handling skips the lookup.
    count: AtomicU64,
}

impl AnnouncedCapitals {
    /// Returns `true` if the debtor has announced the total credit of its resource types.
    pub(in crate::runtime) fn has(&self, debtor: PeerId) -> bool {
        self.others.lock().contains_key(&debtor)
    }

    /// Returns `true` if the debtor defines a different total credit for the type than this node
    /// does.
    pub(in crate::runtime) fn has_other(&self, debtor: PeerId, type_id: TypeId) -> bool {
        // Relaxed: any mismatch for a debtor is recorded before its first message is read.
        self.count.load(Ordering::Relaxed) > 0
            && self
                .others
                .lock()
                .get(&debtor)
                .is_some_and(|types| types.contains(&type_id))
    }

    /// Records the types for which a debtor announced a total credit that differs from this node's.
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

/// Returns the name of the sample resource whose total credit is announced as the type's default in
/// the hello message.
pub(in crate::runtime) fn any_resource() -> ResourceKey {
    ResourceKey::new(b"any").expect("a three-byte name is valid")
}

/// Tags that tell the requester whether the type's total credit differs or the type is unknown.
const CAPITAL: &str = "capital";
const TYPE: &str = "type";

/// Returns the reason to report when denying a request whose type is not registered on this node.
pub(in crate::runtime) fn unknown_type() -> Blockers {
    blocker(TYPE, "")
}

/// Returns the reason to report when denying a debtor that defines a different total credit for the
/// resource. `here` describes this node's amount.
pub(in crate::runtime) fn other_capital(here: &str) -> Blockers {
    blocker(CAPITAL, here)
}

/// Returns a blocker that carries the tag `what` and a text, instead of describing a request.
pub(in crate::runtime) fn blocker(what: &str, here: &str) -> Blockers {
    smallvec![Blocker {
        party: Incarnation::default(),
        kind: BlockerKind::Rule,
        note: Some(Note::new(what, here, "")),
        value: None,
    }]
}

/// Describes a resource type mismatch that a creditor reported. The text includes the total credit
/// as this node defines it.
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
