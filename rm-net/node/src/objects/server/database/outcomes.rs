//! Stores the outcomes of recent transactions. Old outcomes are discarded, and the *horizon* is the
//! timestamp up to which that has happened.

use prost::Message as _;
use rm_core::timestamp::STAMP_AHEAD_MAX;
use rm_txn::{Known, Seen, Storage as _, TransactionId, Version};
use rusqlite::params;

use super::{DONE, Log, REFUSED, number, out};
use crate::objects::wire::{self, pb};
use crate::sys::clock::stamp_now;

const LOG_TARGET: &str = "rm_net::objects::home::log::outcomes";

/// The number of outcomes to retain.
const OUTCOMES_MAX: i64 = 1_000_000;
/// The number of outcomes that are discarded in one batch.
const FORGET_BATCH: i64 = 1_024;

impl Log {
    pub(super) fn load_outcomes(&mut self) -> rusqlite::Result<()> {
        self.horizon = self.meta_number("horizon")?;
        self.repair_horizon()?;
        // A stored database may lack this column.
        if !self.database.column_exists(None, "outcomes", "sums")? {
            self.database
                .execute_batch("ALTER TABLE outcomes ADD COLUMN sums BLOB")?;
        }
        let count = "SELECT count(*) FROM outcomes";
        self.outcomes = self.database.query_row(count, [], |row| row.get(0))?;
        self.last_deletion = self.meta_number("version")?;
        Ok(())
    }

    /// Resets the horizon (the timestamp up to which outcomes were discarded) if it is far in the
    /// future. A stored database may have such a horizon, with which every transaction would be
    /// refused.
    fn repair_horizon(&mut self) -> rusqlite::Result<()> {
        let now = stamp_now().as_nanos();
        let ahead = u64::try_from(STAMP_AHEAD_MAX.as_nanos()).unwrap_or(u64::MAX);
        let latest = now.saturating_add(ahead);
        // Do not lower a valid horizon just because the clock was set back. `run` holds the time of
        // the most recent start, so a value in the future reveals that this happened.
        let started = self.meta_number("run")?;
        let started = super::TO_2020 + std::time::Duration::from_millis(started);
        if self.horizon <= latest || started.as_nanos() > u128::from(now) {
            return Ok(());
        }
        tracing::warn!(
            target: LOG_TARGET,
            "the horizon of transaction outcomes was in the future: resetting it to the present"
        );
        let sql = "DELETE FROM outcomes WHERE version = ? AND stamp NOT BETWEEN 0 AND ?";
        self.database.execute(sql, [out(REFUSED), out(latest)])?;
        self.horizon = now;
        self.set_meta("horizon", out(now))
    }

    pub(super) fn find_outcome(&self, id: TransactionId) -> Known {
        // Take the row with the highest version. A participant may have recorded a refusal in
        // response to a lookup, and applied its part of the transaction later.
        let sql = "SELECT version, sums FROM outcomes WHERE stamp = ? AND client = ? ORDER BY version DESC";
        let found = self.one(sql, [out(id.stamp), out(id.client)], |row| {
            let sums: Option<Vec<u8>> = row.get(1)?;
            Ok((number(row, 0)?, sums_of(&sums.unwrap_or_default())?))
        });
        match found {
            Some((REFUSED, _)) => Known::Refused,
            Some((version, sums)) => Known::Committed(version, sums),
            None if id.stamp <= self.horizon => Known::Forgotten,
            None => Known::Nothing,
        }
    }

    pub(super) fn record_outcome(&mut self, id: TransactionId, version: Version, sums: &[Seen]) {
        let encode = || wire::values_out(sums, &std::collections::BTreeMap::new()).encode_to_vec();
        let sums = (!sums.is_empty()).then(encode);
        self.write(
            "INSERT INTO outcomes (stamp, client, version, sums) VALUES (?, ?, ?, ?)",
            params![out(id.stamp), out(id.client), out(version), sums],
        );
        self.forget_outcomes();
    }

    /// Increments the number of stored outcomes. If the table is full, discards the oldest outcomes
    /// and advances the horizon past their timestamps.
    fn forget_outcomes(&mut self) {
        self.outcomes += 1;
        if self.outcomes < OUTCOMES_MAX + FORGET_BATCH {
            return;
        }
        let sql = "SELECT stamp FROM outcomes WHERE stamp >= 0 ORDER BY stamp LIMIT 1 OFFSET ?";
        let highest = self.one(sql, [FORGET_BATCH - 1], |row| row.get::<_, i64>(0));
        let highest = highest.unwrap_or(0);
        self.write("DELETE FROM outcomes WHERE stamp <= ?", [highest]);
        self.outcomes -= FORGET_BATCH;
        self.horizon = self.horizon.max(highest.cast_unsigned());
        let sql = "INSERT OR REPLACE INTO meta VALUES ('horizon', ?)";
        self.write(sql, [out(self.horizon)]);
    }

    /// Looks up the outcome of a transaction that this server coordinated. Reports errors directly,
    /// so it can be called outside a batch.
    pub(crate) fn known(&self, id: TransactionId) -> rusqlite::Result<Known> {
        let known = self.outcome(id);
        self.failed.take().map_or(Ok(known), Err)
    }

    /// Records that a transaction is permanently refused, so that it cannot commit even after a
    /// restart.
    pub(crate) fn refuse(&mut self, id: TransactionId) {
        if self.outcome(id) == Known::Nothing {
            self.record_outcome(id, REFUSED, &[]);
        }
    }

    /// Returns the commit version of a transaction in which this server was a participant, if the
    /// record of this server's completed part still exists.
    pub(crate) fn participated(&self, id: TransactionId) -> Option<Version> {
        let sql = "SELECT version FROM parts WHERE stamp = ? AND client = ? AND state = ?";
        let key = params![out(id.stamp), out(id.client), DONE];
        let found = self.one(sql, key, |row| number(row, 0));
        found.filter(|version| *version > 0)
    }
}

fn sums_of(bytes: &[u8]) -> rusqlite::Result<Vec<Seen>> {
    let sums = pb::Values::decode(bytes).map_err(wire::BadFrame::from);
    let sums = sums.and_then(|sums| sums.values.into_iter().map(wire::seen_in).collect());
    sums.map_err(|error| {
        let kind = rusqlite::types::Type::Blob;
        rusqlite::Error::FromSqlConversionFailure(1, kind, Box::new(error))
    })
}
