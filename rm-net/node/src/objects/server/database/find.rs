//! Lists objects by key prefix.

use rm_txn::{Key, Seen};
use rusqlite::params;

use super::{Log, number};
use crate::objects::MARK;

/// Maximum number of objects in one page. `FOUND_BYTES` is a soft limit on the total size of their
/// values.
const FOUND_MAX: i64 = 1_000;
const FOUND_BYTES: usize = 4 << 20;

impl Log {
    /// Returns the next page of objects whose keys start with `prefix` and sort after `after`, in
    /// key order.
    pub(crate) fn find(&self, prefix: &[u8], after: &[u8]) -> Vec<Seen> {
        let sql = "SELECT key, version, value FROM objects WHERE key >= ? AND key > ? ORDER BY key LIMIT ?";
        let found = self.database.prepare_cached(sql).and_then(|mut statement| {
            let mut rows = statement.query(params![prefix, after, FOUND_MAX])?;
            let (mut all, mut bytes) = (Vec::new(), 0);
            while let Some(row) = rows.next()? {
                let (key, value): (Vec<u8>, Option<Vec<u8>>) = (row.get(0)?, row.get(2)?);
                if !key.starts_with(prefix) || bytes > FOUND_BYTES {
                    break;
                }
                bytes += value.as_ref().map_or(0, Vec::len);
                // Skip rows without a value. They store the high-water marks of locks, not objects.
                if let (Ok(key), Some(value)) = (Key::new(&key), value) {
                    all.push(Seen {
                        home: self.id,
                        key,
                        version: number(row, 1)?,
                        value: Some(value.into()),
                    });
                }
            }
            self.loaded.set(self.loaded.get() + bytes);
            Ok(all)
        });
        self.note(found)
    }

    /// Returns the next page of high-water marks after the key `after`. The `version` field of each
    /// result holds the lock's highest fencing token.
    pub(crate) fn marks(&self, after: &[u8], is_visible: impl Fn(&Key) -> bool) -> Vec<Seen> {
        let sql = "SELECT key, version FROM objects WHERE key > max(?, ?) ORDER BY key";
        let found = self.database.prepare_cached(sql).and_then(|mut statement| {
            let mut rows = statement.query(params![MARK, after])?;
            let mut marks = Vec::new();
            while let Some(row) = rows.next()? {
                let key: Vec<u8> = row.get(0)?;
                if !key.starts_with(MARK) || i64::try_from(marks.len()) == Ok(FOUND_MAX) {
                    break;
                }
                if let Some(key) = Key::new(&key).ok().filter(&is_visible) {
                    marks.push(Seen {
                        home: self.id,
                        key,
                        version: number(row, 1)?,
                        value: None,
                    });
                }
            }
            Ok(marks)
        });
        self.note(found)
    }
}
