//! Debtors that go by other resource types than this node, and the words for it.

use std::collections::BTreeMap;

use smallvec::smallvec;

use crate::id::{Note, Party, PeerId, ResourceKey, TypeId};
use crate::message::{Blocker, BlockerKind, Blockers};
use crate::resource::ResourceType;
use crate::sync::{AtomicU64, Mutex, Ordering};

/// The debtors that have told their capitals, each with the types of which this node has another one.
#[derive(Debug, Default)]
pub(in crate::runtime) struct ToldCapitals {
    others: Mutex<BTreeMap<PeerId, Vec<TypeId>>>,
    /// How many types that are, so that messages look for none where there is none.
    count: AtomicU64,
}

impl ToldCapitals {
    /// Returns whether a debtor says its capitals.
    pub(in crate::runtime) fn has(&self, debtor: PeerId) -> bool {
        self.others.lock().contains_key(&debtor)
    }

    /// Returns whether a debtor goes by another capital of that type.
    pub(in crate::runtime) fn has_other(&self, debtor: PeerId, type_id: TypeId) -> bool {
        // Relaxed: a debtor is compared before its first message is read.
        self.count.load(Ordering::Relaxed) > 0
            && self
                .others
                .lock()
                .get(&debtor)
                .is_some_and(|types| types.contains(&type_id))
    }

    /// Notes the types for which a debtor has told other capitals than this node's.
    pub(in crate::runtime) fn add(&self, debtor: PeerId, types: impl Iterator<Item = TypeId>) {
        let types: Vec<_> = types.collect();
        let mut others = self.others.lock();
        self.count.fetch_add(types.len() as u64, Ordering::Relaxed);
        self.forget(others.insert(debtor, types));
    }

    /// The session with that debtor is over.
    pub(in crate::runtime) fn remove(&self, debtor: PeerId) {
        let gone = self.others.lock().remove(&debtor);
        self.forget(gone);
    }

    fn forget(&self, types: Option<Vec<TypeId>>) {
        let count = types.map_or(0, |types| types.len() as u64);
        self.count.fetch_sub(count, Ordering::Relaxed);
    }
}

/// The resource whose capital a hello tells for all of a type.
pub(in crate::runtime) fn any_resource() -> ResourceKey {
    ResourceKey::new(b"any").expect("a name of three bytes")
}

/// What tells the two kinds of disagreement apart on the way to who asked.
const CAPITAL: &str = "capital";
const TYPE: &str = "type";

/// Returns why nothing is lent of a type that is not registered here.
pub(in crate::runtime) fn unknown_type() -> Blockers {
    blocker(TYPE, "")
}

/// Returns why nothing is lent to a debtor that takes the capital for another one than it is `here`.
pub(in crate::runtime) fn other_capital(here: &str) -> Blockers {
    blocker(CAPITAL, here)
}

fn blocker(what: &str, here: &str) -> Blockers {
    smallvec![Blocker {
        party: Party::default(),
        kind: BlockerKind::Rule,
        note: Some(Note::new(what, here, "")),
        value: None,
    }]
}

/// The disagreement that a creditor has told, with what this node goes by.
pub(in crate::runtime) fn in_words<T: ResourceType>(
    blockers: &Blockers,
    (key, capital): (&ResourceKey, &T::Credit),
) -> String {
    let mut rules = blockers.iter().filter(|one| one.kind == BlockerKind::Rule);
    let rule = rules.find_map(|one| one.note.as_deref());
    let (name, number) = (T::NAME, T::ID.0);
    match rule.filter(|rule| rule.mode == CAPITAL) {
        Some(rule) => format!(
            "the capital of {key}, type {name}, is {} there and {capital:?} here: register the type with the same on every node",
            rule.label
        ),
        None => {
            format!("it does not know the type {name} (number {number}): register it there too")
        }
    }
}
