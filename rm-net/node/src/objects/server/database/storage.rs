//! The SQLite implementation of the transaction state machine's `Storage` trait.

use std::collections::BTreeSet;
use std::sync::Arc;

use prost::Message as _;
use rm_txn::{
    Applied, Attempt, Checked, CommitRecord, Key, Known, Operation, Part, PartId, Seen, ServerId,
    Storage, TransactionId, Value, Version,
};
use rusqlite::params;

use super::{APPLYING, DONE, Job, Log, PREPARED, number, out, part_of, server_ids_out};
use crate::objects::wire;

impl Storage for Log {
    fn outcome(&self, id: TransactionId) -> Known {
        self.find_outcome(id)
    }

    fn last_deletion(&self) -> Version {
        self.last_deletion
    }

    fn version(&self, key: &Key) -> Version {
        let sql = "SELECT version FROM objects WHERE key = ?";
        self.one(sql, [key.as_bytes()], |row| number(row, 0))
            .unwrap_or(0)
    }

    fn value(&self, key: &Key) -> Option<Value> {
        let sql = "SELECT value FROM objects WHERE key = ?";
        let value = self.one(sql, [key.as_bytes()], |row| {
            row.get::<_, Option<Vec<u8>>>(0)
        });
        let value = value.flatten()?;
        self.loaded.set(self.loaded.get() + value.len());
        Some(value.into())
    }

    fn check(&mut self, id: PartId, attempt: Attempt, part: &Part) -> Checked {
        if !self.participants.are_affected_by(part) {
            return Checked::Fine;
        }
        let part = Arc::new(part.clone());
        self.jobs.push(Job::Check(id, attempt, part));
        Checked::Later
    }

    fn prepare(&mut self, id: PartId, attempt: Attempt, part: &Part) {
        let (coordinator, stamp, client) = part_key(id);
        let (run, number) = (out(attempt.run), out(attempt.number));
        let part = wire::part_out(part).encode_to_vec();
        self.write(
            "INSERT OR REPLACE INTO parts VALUES (?, ?, ?, ?, ?, ?, ?, NULL)",
            params![coordinator, stamp, client, run, number, PREPARED, part],
        );
    }

    fn abandon(&mut self, id: PartId) {
        let sql = "DELETE FROM parts WHERE coordinator = ? AND stamp = ? AND client = ?";
        self.write(sql, part_key(id));
    }

    fn apply(&mut self, id: PartId, version: Version) -> Applied {
        let sql = "SELECT part FROM parts WHERE coordinator = ? AND stamp = ? AND client = ?";
        let part = self.one(sql, part_key(id), |row| part_of(&row.get::<_, Vec<u8>>(0)?));
        let part = part.unwrap_or_default();
        self.change(&part, version);
        if id.coordinator != self.id {
            // Record the outcome separately, because the row in `parts` will soon be deleted and
            // operators may query the outcome much later.
            self.record_outcome(id.transaction, version, &[]);
        }
        let (coordinator, stamp, client) = part_key(id);
        if self.participants.are_affected_by(&part) {
            self.write(
                "UPDATE parts SET state = ?, version = ? WHERE coordinator = ? AND stamp = ? AND client = ?",
                params![APPLYING, out(version), coordinator, stamp, client],
            );
            self.jobs.push(Job::Apply(id, version, Arc::new(part)));
            return Applied::Later;
        }
        self.write(
            "UPDATE parts SET state = ?, part = NULL, version = ? WHERE coordinator = ? AND stamp = ? AND client = ?",
            params![DONE, out(version), coordinator, stamp, client],
        );
        Applied::Now
    }

    fn commit(&mut self, record: &CommitRecord, own: &Part, sums: &[Seen]) -> Applied {
        let stamp = out(record.transaction.stamp);
        let client = out(record.transaction.client);
        let version = out(record.version);
        self.decided.push(record.transaction);
        self.record_outcome(record.transaction, record.version, sums);
        if !record.owed.is_empty() {
            let (run, number) = (out(record.attempt.run), out(record.attempt.number));
            let sql = "INSERT INTO commits VALUES (?, ?, ?, ?, ?, ?)";
            let owed = server_ids_out(&record.owed);
            self.write(sql, params![run, number, stamp, client, version, owed]);
        }
        if !self.participants.are_affected_by(own) {
            self.change(own, record.version);
            return Applied::Now;
        }
        let id = PartId {
            coordinator: self.id,
            transaction: record.transaction,
        };
        self.prepare(id, record.attempt, own);
        self.apply(id, record.version)
    }

    fn settle(&mut self, id: PartId) {
        if id.coordinator == self.id {
            return self.abandon(id);
        }
        let (coordinator, stamp, client) = part_key(id);
        self.write(
            "UPDATE parts SET state = ?, part = NULL WHERE coordinator = ? AND stamp = ? AND client = ?",
            params![DONE, coordinator, stamp, client],
        );
    }

    fn strike(&mut self, attempt: Attempt, owed: &BTreeSet<ServerId>) {
        let (run, number) = (out(attempt.run), out(attempt.number));
        if owed.is_empty() {
            let sql = "DELETE FROM commits WHERE run = ? AND number = ?";
            self.write(sql, [run, number]);
        } else {
            let sql = "UPDATE commits SET owed = ? WHERE run = ? AND number = ?";
            self.write(sql, params![server_ids_out(owed), run, number]);
        }
    }

    fn pass(&mut self, coordinator: ServerId, over: Attempt) {
        let server = coordinator.0.to_be_bytes();
        let (run, number) = (out(over.run), out(over.number));
        let sql =
            "DELETE FROM parts WHERE coordinator = ? AND state = ? AND (run, number) < (?, ?)";
        self.write(sql, params![server, DONE, run, number]);
        let sql = "INSERT OR REPLACE INTO over VALUES (?, ?, ?)";
        self.write(sql, params![server, run, number]);
    }
}

impl Log {
    /// Returns `true` if the current batch has loaded the maximum amount of object data and should
    /// end.
    pub(crate) fn is_batch_full(&self) -> bool {
        self.loaded.get() >= wire::READ_BYTES_MAX
    }

    pub(super) fn change(&mut self, part: &Part, version: Version) {
        let put = "INSERT OR REPLACE INTO objects VALUES (?, ?, ?)";
        for step in part.steps.iter().filter(|step| step.operation.is_write()) {
            let key = step.key.as_bytes();
            match &step.operation {
                // The state machine has replaced each `Add` with a `Put`.
                Operation::Read | Operation::Expect(_) | Operation::Add(_) => {}
                Operation::Put(value) => self.write(put, params![key, out(version), &**value]),
                Operation::Fence(token) => {
                    self.write(put, params![key, out(*token), None::<&[u8]>])
                }
                Operation::Delete => {
                    self.last_deletion = self.last_deletion.max(version);
                    self.write("DELETE FROM objects WHERE key = ?", [key]);
                }
            }
        }
        self.write(
            "INSERT INTO meta VALUES ('version', ?1) ON CONFLICT DO UPDATE SET value = max(value, ?1)",
            [out(version)],
        );
    }
}

fn part_key(id: PartId) -> ([u8; 16], i64, i64) {
    let TransactionId { stamp, client } = id.transaction;
    (id.coordinator.0.to_be_bytes(), out(stamp), out(client))
}
