//! Tracking of debtors whose resource types differ from this node's, and the error messages for
//! such mismatches.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::fragments::escape_of;
use crate::credit::{Level as _, Opaque};
use crate::id::{NOTE_BYTES_MAX, PeerId, ResourceKey, TypeId};
use crate::item::Capital;
use crate::message::{BLOCKER_VALUE_MAX, Blocker, Blockers, DenialCause};
use crate::modes::ModeTable;
use crate::owner::features::size::too_large;
use crate::resource::ResourceType;
use crate::sync::{AtomicU64, Mutex, Ordering};
use crate::value::Value;

/// The debtors that have announced the total credit of their resource types. Each debtor is mapped
/// to its capitals that differ from this node's.
#[derive(Debug, Default)]
pub(in crate::runtime) struct AnnouncedCapitals {
    mismatches: Mutex<BTreeMap<PeerId, Vec<Capital>>>,
    /// The total number of mismatched types. When it is zero, message handling skips the lookup.
    count: AtomicU64,
}

impl AnnouncedCapitals {
    /// Returns `true` if the debtor has announced the total credit of its resource types.
    pub(crate) fn has(&self, debtor: PeerId) -> bool {
        self.mismatches.lock().contains_key(&debtor)
    }

    /// Returns the debtor's default capital for the type, if it differs from this node's.
    pub(crate) fn other(&self, debtor: PeerId, type_id: TypeId) -> Option<Opaque> {
        // Relaxed: any mismatch for a debtor is recorded before its first message is read.
        if self.count.load(Ordering::Relaxed) == 0 {
            return None;
        }

        let mismatches = self.mismatches.lock();
        let mut capitals = mismatches.get(&debtor)?.iter();
        let found = capitals.find(|capital| capital.type_id == type_id);
        found.map(|capital| capital.amount.clone())
    }

    /// Records the capitals that a debtor announced and that differ from this node's.
    pub(crate) fn add(&self, debtor: PeerId, types: Vec<Capital>) {
        let mut mismatches = self.mismatches.lock();
        self.count.fetch_add(types.len() as u64, Ordering::Relaxed);
        self.uncount(mismatches.insert(debtor, types));
    }

    /// Removes a debtor whose session has ended.
    pub(crate) fn remove(&self, debtor: PeerId) {
        let removed = self.mismatches.lock().remove(&debtor);
        self.uncount(removed);
    }

    /// Subtracts a debtor's removed or replaced mismatches from `count`.
    fn uncount(&self, types: Option<Vec<Capital>>) {
        let count = types.map_or(0, |types| types.len() as u64);
        self.count.fetch_sub(count, Ordering::Relaxed);
    }
}

/// Returns the name of the sample resource whose total credit is announced as the type's default in
/// the hello message.
pub(crate) fn any_resource() -> ResourceKey {
    ResourceKey::new(b"any").expect("a three-byte name is valid")
}

/// The phrases by which error messages refer to the creditor and to the requester.
const THERE: &str = "on the server";
const HERE: &str = "on this node";

/// Returns the reason to report when denying a request whose type is not registered on this node.
pub(crate) fn unknown_type(node: &str) -> Blockers {
    Blocker::cause_with_details(DenialCause::UnknownType, "", node)
}

/// Returns the reason to report when denying a debtor that defines a different total credit for the
/// resource. `here` describes this node's amount, and `table` is its conflict table, if any.
pub(crate) fn other_capital(here: &str, table: &ModeTable) -> Blockers {
    let mut blockers = Blocker::cause_with_details(DenialCause::OtherCapital, here, "");

    // With the conflict table, the debtor can report how the two definitions differ.
    blockers[0].value = attachment(&table.encode());
    blockers
}

/// [`other_level`] for one resource type.
pub(in crate::runtime) type LevelCheck = fn(&Opaque, &str) -> Option<Blockers>;

/// Returns the reason to deny a want for `level`, if `T` cannot decode it. `node` is the name of
/// this node.
pub(in crate::runtime) fn other_level<T: ResourceType>(
    level: &Opaque,
    node: &str,
) -> Option<Blockers> {
    // Only the table can decode an amount that has arrived in fragments.
    let escape = escape_of::<T>();
    if is_level_of::<T>(&level.0) || escape.is_some_and(|escape| level.0.starts_with(escape)) {
        return None;
    }

    // The decoder of growing credit may have a size limit instead. The debtor finds the cause by
    // giving the amount to its own decoder.
    let mut blockers = Blocker::cause_with_details(DenialCause::OtherLevel, "", node);
    if escape.is_some() {
        blockers[0].value = attachment(&level.0);
        blockers.extend(too_large());
    }
    Some(blockers)
}

/// Returns `true` if the cause of a denial is the size of an amount, and not a mismatch.
pub(in crate::runtime) fn is_too_large<T: ResourceType>(blockers: &Blockers) -> bool {
    let rejected = find(blockers, DenialCause::OtherLevel).and_then(|cause| cause.value.as_ref());
    let is_valid_here = rejected.is_some_and(|level| is_level_of::<T>(&level.bytes));
    find(blockers, DenialCause::TooLarge).is_some() && !is_valid_here
}

fn is_level_of<T: ResourceType>(bytes: &[u8]) -> bool {
    T::Level::read(bytes).is_ok()
}

fn find(blockers: &Blockers, cause: DenialCause) -> Option<&Blocker> {
    blockers.iter().find(|blocker| blocker.is(cause))
}

/// Returns `bytes` as the value of a blocker, unless they are empty or too long.
fn attachment(bytes: &[u8]) -> Option<Arc<Value>> {
    (1..=BLOCKER_VALUE_MAX).contains(&bytes.len()).then(|| {
        Arc::new(Value {
            bytes: bytes.into(),
            ..Value::unknown()
        })
    })
}

/// Describes a resource type mismatch that a creditor reported. The text includes the total credit
/// as this node defines it.
pub(crate) fn describe<T: ResourceType>(
    blockers: &Blockers,
    key: &ResourceKey,
    capital: &T::Credit,
) -> String {
    let (TypeId(number), name) = T::identity(capital);
    if let Some(cause) = find(blockers, DenialCause::OtherLevel) {
        return format!(
            "{} cannot decode a request for the type {name} (number {number}); use the same \
             `Level` on every node, or give the changed type a new ID",
            denying_node(Some(cause))
        );
    }

    let Some(Blocker {
        note: Some(note),
        value,
        ..
    }) = find(blockers, DenialCause::OtherCapital)
    else {
        return describe_unknown_type(blockers, name, TypeId(number));
    };

    let their_table = value
        .as_ref()
        .and_then(|value| ModeTable::decode(&value.bytes).ok());
    let difference = match (their_table, T::layout(capital)) {
        (Some(theirs), Some(ours)) => theirs.difference(&ours.table(), THERE, HERE),
        (Some(_), None) => Some(format!("it is a conflict table {THERE} but not {HERE}")),
        (None, Some(_)) => Some(format!("the conflict table {HERE} is not the one {THERE}")),
        (None, None) => return describe_amounts(key, name, &note.label, &format!("{capital:?}")),
    };

    let difference = difference.unwrap_or_else(|| "the capitals differ".into());
    format!(
        "the type {name} (number {number}) differs between the nodes: {difference}; use the same \
         definition on every node"
    )
}

/// Describes a denial from a node on which the type `name` is not registered.
fn describe_unknown_type(blockers: &Blockers, name: &str, TypeId(number): TypeId) -> String {
    let node = denying_node(find(blockers, DenialCause::UnknownType));
    format!(
        "{node} does not know the type {name} (number {number}); register the type on every \
         server, agent and relay"
    )
}

/// Returns the phrase for the node that has stated `cause`.
fn denying_node(cause: Option<&Blocker>) -> String {
    let note = cause.and_then(|cause| cause.note.as_deref());
    match note.filter(|note| !note.node.is_empty()) {
        Some(note) => format!("the node '{}'", note.node),
        None => "the server or an agent".into(),
    }
}

/// Describes two different capitals of the resource `key`, whose type `name` has no conflict table.
fn describe_amounts(key: &ResourceKey, name: &str, theirs: &str, ours: &str) -> String {
    // The creditor's description is cut to fit in a note, which may have removed the difference.
    let is_truncated = ours.starts_with(theirs) && theirs.len() + 4 > NOTE_BYTES_MAX;
    let amounts = if is_truncated {
        "differs between the server and this node beyond its first parts".into()
    } else {
        format!("is {theirs} {THERE} but {ours} {HERE}")
    };

    format!(
        "the capital of {key} (type {name}) {amounts}; register the type with the same \
         capital on every node"
    )
}
