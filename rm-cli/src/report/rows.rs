//! The rows of a list of resources. A group has one row, and the internal locks of roles and groups
//! have none.

use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::Summary;
use rm_core::resource::ResourceType as _;
use rm_node::internal::roles::{InternalLock, SEPARATOR};
use rm_rwlock::RwLockType;
use rm_types::SemaphoreType;

/// The type that a list shows for a group.
const GROUP_TYPE: &str = "group";

/// One row of a list.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) summary: Summary,
    /// The last resource that the row stands for. The next page starts after it.
    pub(crate) last: (TypeId, ResourceKey),
}

/// A converter from the sorted resources of the servers to rows.
#[derive(Debug)]
pub(crate) struct Rows {
    shows_internal_locks: bool,
    /// The row of the group whose locks are being read.
    group: Option<Row>,
}

impl Rows {
    /// Creates the rows for a search. A `prefix` that contains the separator selects internal locks.
    pub(crate) fn new(prefix: &[u8]) -> Self {
        let mut pairs = prefix.windows(SEPARATOR.len());
        Self {
            shows_internal_locks: pairs.any(|pair| pair == SEPARATOR.as_bytes()),
            group: None,
        }
    }

    /// Returns the rows that the next `resources` complete.
    pub(crate) fn extend(&mut self, resources: Vec<Summary>) -> Vec<Row> {
        let mut rows = Vec::new();
        for summary in resources {
            rows.extend(self.group.take_if(|group| !group.may_include(&summary)));
            match self.internal_lock(&summary) {
                Some((owner, lock)) => self.add_internal(owner, lock, &summary),
                None => rows.push(Row::of(summary)),
            }
        }
        rows
    }

    /// Returns the last row, after the last resource.
    pub(crate) const fn finish(&mut self) -> Option<Row> {
        self.group.take()
    }

    /// Returns `true` if `summary` has no row of its own.
    pub(crate) fn hides(&self, summary: &Summary) -> bool {
        self.internal_lock(summary).is_some()
    }

    fn internal_lock<'a>(&self, summary: &'a Summary) -> Option<(&'a str, InternalLock)> {
        let (owner, lock) = InternalLock::parse(summary.key.as_bytes())?;
        let type_id = match lock {
            InternalLock::ShardCount => SemaphoreType::ID,
            _ => RwLockType::ID,
        };
        (summary.type_id == type_id && !self.shows_internal_locks).then_some((owner, lock))
    }

    fn add_internal(&mut self, owner: &str, lock: InternalLock, summary: &Summary) {
        if self.group.is_none() && lock.belongs_to_group() && summary.type_id == RwLockType::ID {
            self.group = Some(Row::of(Summary {
                type_id: summary.type_id,
                type_name: GROUP_TYPE.into(),
                key: ResourceKey::new(owner.as_bytes()).expect("a part of a name is a name"),
                holds: 0,
                debtors: 0,
                waiting: 0,
            }));
        }

        // Each member and each watcher has credit of the bell of a vacant seat.
        if let Some(group) = &mut self.group {
            group.summary.debtors = group.summary.debtors.max(summary.debtors);
            group.summary.waiting = group.summary.waiting.saturating_add(summary.waiting);
            group.last.1 = summary.key.clone();
        }
    }
}

impl Row {
    fn of(summary: Summary) -> Self {
        let last = (summary.type_id, summary.key.clone());
        Self { summary, last }
    }

    /// Returns `true` if `resource` has the prefix of the group that this row stands for.
    fn may_include(&self, resource: &Summary) -> bool {
        let suffix = (resource.key.as_bytes()).strip_prefix(self.summary.key.as_bytes());
        let has_prefix = suffix.is_some_and(|suffix| suffix.starts_with(SEPARATOR.as_bytes()));
        has_prefix && resource.type_id == self.summary.type_id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 9] = [
        "g/@scope/x",
        "g/@seat/1",
        "g/@seat/2/@bell",
        "g/@shard/0",
        "g/@watch/@bell",
        "h/@seat/0/@bell",
        "role",
        "role/@bell",
        "role/@watch/@bell",
    ];

    /// Returns the names of the rows, if each resource arrives in its own page.
    fn names_for(prefix: &str) -> Vec<String> {
        let summary = |name: &str| Summary {
            type_id: RwLockType::ID,
            type_name: RwLockType::NAME.into(),
            key: ResourceKey::new(name.as_bytes()).unwrap(),
            holds: 0,
            debtors: 1,
            waiting: 0,
        };
        let mut rows = Rows::new(prefix.as_bytes());
        let matching = NAMES.into_iter().filter(|name| name.starts_with(prefix));
        let mut all = Vec::from_iter(matching.flat_map(|name| rows.extend(vec![summary(name)])));
        all.extend(rows.finish());
        all.iter().map(|row| row.summary.key.to_string()).collect()
    }

    #[test]
    fn group_has_one_row_and_a_role_has_only_its_lock() {
        assert_eq!(names_for(""), ["g/@scope/x", "g", "h", "role"]);
        assert_eq!(names_for("h"), ["h"]);
    }

    #[test]
    fn prefix_with_the_separator_lists_the_internal_locks() {
        assert_eq!(names_for("g/@"), NAMES[..5]);
    }
}
