//! The simulated disk of an object server. Every write is immediately durable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rm_txn::{
    Applied, Attempt, Checked, CommitRecord, Key, Known, Operation, Part, PartId, PartRecord,
    PartState, Records, Seen, ServerId, Storage, TransactionId, Value, Version,
};

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Disk {
    id: Option<ServerId>,
    /// The transactions that have changed objects on this disk, in the order in which they were
    /// applied.
    pub(crate) log: Vec<TransactionId>,
    objects: BTreeMap<Key, (Version, Option<Value>)>,
    parts: BTreeMap<PartId, (Attempt, PartState)>,
    commits: BTreeMap<Attempt, CommitRecord>,
    pub(crate) outcomes: BTreeMap<TransactionId, (Version, Vec<Seen>)>,
    over: BTreeMap<ServerId, Attempt>,
    version: Version,
    last_deletion: Version,
    /// Whether changes are applied in a separate step.
    pub(crate) is_slow: bool,
    /// Whether changes are checked in a separate step.
    is_careful: bool,
    /// The transaction parts whose changes have not been applied yet.
    pub(crate) to_apply: BTreeSet<PartId>,
    /// The transaction parts whose changes the storage has yet to validate. This state is lost in a
    /// crash.
    pub(crate) to_check: BTreeSet<(PartId, Attempt)>,
}

impl Disk {
    pub(crate) fn new(id: ServerId, is_slow: bool) -> Self {
        Self {
            id: Some(id),
            is_slow,
            is_careful: is_slow,
            ..Self::default()
        }
    }

    pub(crate) fn records(&self) -> Records {
        let parts = self.parts.iter().map(|(id, (attempt, state))| PartRecord {
            id: *id,
            attempt: *attempt,
            state: state.clone(),
        });
        Records {
            version: self.version,
            commits: self.commits.values().cloned().collect(),
            parts: parts.collect(),
            over: self
                .over
                .iter()
                .map(|(server, attempt)| (*server, *attempt))
                .collect(),
        }
    }

    fn change(&mut self, transaction: TransactionId, part: &Part, version: Version) {
        let mut is_changed = false;
        for step in &part.steps {
            let (version, value) = match &step.operation {
                operation if !operation.is_write() => continue,
                Operation::Read | Operation::Expect(_) => continue,
                Operation::Put(value) => (version, Some(Arc::clone(value))),
                Operation::Delete => {
                    self.last_deletion = self.last_deletion.max(version);
                    (0, None)
                }
                Operation::Add(_) => panic!("storage only sees sums"),
                Operation::Fence(token) => (*token, None),
            };
            self.objects.insert(step.key.clone(), (version, value));
            is_changed = true;
        }
        self.version = self.version.max(version);
        if is_changed {
            self.log.push(transaction);
        }
    }

    fn make(&mut self, id: PartId, attempt: Attempt, part: Arc<Part>, version: Version) -> Applied {
        self.change(id.transaction, &part, version);
        if self.is_slow {
            self.to_apply.insert(id);
            self.parts.insert(id, (attempt, PartState::Applying(part)));
            Applied::Later
        } else {
            self.parts.insert(id, (attempt, PartState::Done));
            Applied::Now
        }
    }
}

impl Storage for Disk {
    fn outcome(&self, transaction: TransactionId) -> Known {
        let found = self.outcomes.get(&transaction).cloned();
        found.map_or(Known::Nothing, |(version, sums)| {
            Known::Committed(version, sums)
        })
    }

    fn last_deletion(&self) -> Version {
        self.last_deletion
    }

    fn version(&self, key: &Key) -> Version {
        self.objects.get(key).map_or(0, |(version, _)| *version)
    }

    fn value(&self, key: &Key) -> Option<Value> {
        self.objects.get(key)?.1.clone()
    }

    fn check(&mut self, id: PartId, attempt: Attempt, _part: &Part) -> Checked {
        if self.is_careful {
            self.to_check.insert((id, attempt));
            Checked::Later
        } else {
            Checked::Fine
        }
    }

    fn prepare(&mut self, id: PartId, attempt: Attempt, part: &Part) {
        let state = PartState::Prepared(Arc::new(part.clone()));
        self.parts.insert(id, (attempt, state));
    }

    fn abandon(&mut self, id: PartId) {
        self.parts.remove(&id);
    }

    fn apply(&mut self, id: PartId, version: Version) -> Applied {
        match self.parts.remove(&id) {
            Some((attempt, PartState::Prepared(part))) => self.make(id, attempt, part, version),
            other => panic!("expected a prepared part, and got {other:?}"),
        }
    }

    fn commit(&mut self, record: &CommitRecord, own: &Part, sums: &[Seen]) -> Applied {
        self.outcomes
            .insert(record.transaction, (record.version, sums.to_vec()));
        if !record.owed.is_empty() {
            self.commits.insert(record.attempt, record.clone());
        }
        let id = PartId {
            coordinator: self.id.expect("the disk has an ID"),
            transaction: record.transaction,
        };
        let applied = self.make(id, record.attempt, Arc::new(own.clone()), record.version);
        if applied == Applied::Now {
            self.parts.remove(&id);
        }
        applied
    }

    fn settle(&mut self, id: PartId) {
        self.to_apply.remove(&id);
        if Some(id.coordinator) == self.id {
            self.parts.remove(&id);
        } else if let Some((_, state)) = self.parts.get_mut(&id) {
            *state = PartState::Done;
        }
    }

    fn strike(&mut self, attempt: Attempt, owed: &BTreeSet<ServerId>) {
        if owed.is_empty() {
            self.commits.remove(&attempt);
        } else if let Some(record) = self.commits.get_mut(&attempt) {
            record.owed.clone_from(owed);
        }
    }

    fn pass(&mut self, coordinator: ServerId, over: Attempt) {
        self.parts.retain(|id, (attempt, state)| {
            id.coordinator != coordinator || *attempt >= over || *state != PartState::Done
        });
        self.over.insert(coordinator, over);
    }
}
