//! The table of recent outcomes, and the horizon below which outcomes are forgotten.

use rm_txn::{Known, Storage as _, TransactionId, Version};
use rusqlite::params;

use super::{DONE, Log, REFUSED, number, out};

/// The outcomes that are kept.
const OUTCOMES_MAX: i64 = 1_000_000;
/// So many are forgotten at once.
const FORGOTTEN_AT_ONCE: i64 = 1_024;

impl Log {
    pub(super) fn load_outcomes(&mut self) -> rusqlite::Result<()> {
        self.horizon = self.meta::<i64>("horizon")?.unwrap_or(0).cast_unsigned();
        let count = "SELECT count(*) FROM outcomes";
        self.outcomes = self.database.query_row(count, [], |row| row.get(0))?;
        self.last_deletion = self.meta::<i64>("version")?.unwrap_or(0).cast_unsigned();
        Ok(())
    }

    /// Forgets the outcomes with the lowest stamps, and notes up to which stamp some were.
    pub(super) fn forget_outcomes(&mut self) {
        self.outcomes += 1;
        if self.outcomes < OUTCOMES_MAX + FORGOTTEN_AT_ONCE {
            return;
        }
        let sql = "SELECT stamp FROM outcomes ORDER BY stamp LIMIT 1 OFFSET ?";
        let highest = self.one(sql, [FORGOTTEN_AT_ONCE - 1], |row| row.get::<_, i64>(0));
        let highest = highest.unwrap_or(0);
        self.write("DELETE FROM outcomes WHERE stamp <= ?", [highest]);
        self.outcomes -= FORGOTTEN_AT_ONCE;
        self.horizon = self.horizon.max(highest.cast_unsigned());
        let horizon = out(self.horizon);
        self.write(
            "INSERT OR REPLACE INTO meta VALUES ('horizon', ?)",
            [horizon],
        );
    }

    /// Returns what is known of a transaction that this home coordinated, also between writes.
    pub(crate) fn known(&self, id: TransactionId) -> rusqlite::Result<Known> {
        let known = self.outcome(id);
        self.failed.take().map_or(Ok(known), Err)
    }

    /// Notes that a transaction is refused for good: also after the next start nothing becomes of it.
    pub(crate) fn refuse(&mut self, id: TransactionId) {
        if self.outcome(id) == Known::Nothing {
            let sql = "INSERT INTO outcomes (stamp, client, version) VALUES (?, ?, ?)";
            self.write(sql, [out(id.stamp), out(id.client), out(REFUSED)]);
            self.forget_outcomes();
        }
    }

    /// The version of another home's transaction that is done here, while that is remembered.
    pub(crate) fn participated(&self, id: TransactionId) -> Option<Version> {
        let sql = "SELECT version FROM parts WHERE stamp = ? AND client = ? AND state = ?";
        let found = self.one(sql, params![out(id.stamp), out(id.client), DONE], |row| {
            number(row, 0)
        });
        found.filter(|version| *version > 0)
    }
}
