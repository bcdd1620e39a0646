//! An in-memory stand-in for a shared database.

use std::collections::HashMap;
use std::sync::Mutex;

use rm_net::rwlock::fencing::HighWaterMark;

use super::cache::{BoxError, Store};

#[derive(Default)]
pub(crate) struct Database(Mutex<HashMap<String, Row>>);

#[derive(Default)]
struct Row {
    value: String,
    mark: HighWaterMark,
    loads: u64,
}

impl Database {
    /// Returns how many times `key` has been loaded.
    pub(crate) fn loads(&self, key: &str) -> u64 {
        self.with_row(key, |row| row.loads)
    }

    fn with_row<R>(&self, key: &str, access: impl FnOnce(&mut Row) -> R) -> R {
        let mut rows = self.0.lock().expect("no holder of the mutex panics");
        access(rows.entry(key.into()).or_default())
    }
}

impl Store for &Database {
    async fn load(&self, key: &str, token: u64) -> Result<String, BoxError> {
        self.with_row(key, |row| {
            row.mark = row.mark.raise_for_load(token);
            row.loads += 1;
            Ok(row.value.clone())
        })
    }

    async fn save(&self, key: &str, value: &str, token: u64) -> Result<(), BoxError> {
        self.with_row(key, |row| {
            row.mark = row.mark.admit_write(token)?;
            row.value = value.into();
            Ok(())
        })
    }
}
