//! The in-memory tables that stand in for the bank's database.

use std::collections::BTreeMap;

use super::service::{ACCOUNTS, Key, Result, Write};

pub(crate) const OPENING_BALANCE: i64 = 100;

#[derive(Clone, Copy, Debug, Default)]
struct Row {
    value: i64,
    mark: u64,
}

/// A table of fenced rows. A missing row has the value 0.
#[derive(Clone, Debug)]
pub(crate) struct Ledger {
    pub(crate) today: i64,
    rows: BTreeMap<Key, Row>,
}

impl Ledger {
    /// Returns a ledger in which the interest for the first day is due.
    pub(crate) fn new() -> Self {
        let row = Row {
            value: OPENING_BALANCE,
            mark: 0,
        };
        Self {
            today: 1,
            rows: ACCOUNTS.map(|account| (account, row)).into(),
        }
    }

    pub(crate) fn value(&self, key: Key) -> i64 {
        self.row(key).value
    }

    pub(crate) fn load(&mut self, key: Key, token: u64) -> i64 {
        let row = self.rows.entry(key).or_default();
        row.mark = row.mark.max(token);
        row.value
    }

    pub(crate) fn commit(&mut self, writes: &[Write]) -> Result {
        if let Some(stale) = writes
            .iter()
            .find(|write| write.token < self.row(write.key).mark)
        {
            return Err(format!("the token for {} is stale", stale.key).into());
        }
        for write in writes {
            self.rows.insert(
                write.key,
                Row {
                    value: write.value,
                    mark: write.token,
                },
            );
        }
        Ok(())
    }

    fn row(&self, key: Key) -> Row {
        self.rows.get(key).copied().unwrap_or_default()
    }
}
