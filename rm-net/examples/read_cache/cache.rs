//! A read cache that is never stale.
//!
//! Each key has a lock. If two read guards have the same fencing token, no writer has held the lock
//! between them, so a value that was loaded under the first guard is still current.

use std::collections::HashMap;
use std::error::Error;
use std::sync::{Mutex, MutexGuard};

use rm_net::Client;

pub(crate) type BoxError = Box<dyn Error + Send + Sync>;

/// Maximum number of cached values. A full cache starts again empty.
const ENTRIES_MAX: usize = 10_000;

/// The shared storage, which keeps a high-water mark for each key. Each call must be atomic.
pub(crate) trait Store {
    /// Raises the mark with `HighWaterMark::raise_for_load`, and returns the value.
    ///
    /// Without the new mark, a delayed write of an earlier holder could change a cached value.
    async fn load(&self, key: &str, token: u64) -> Result<String, BoxError>;

    /// Fails if `token` is below the mark. Otherwise sets the mark and the value.
    async fn save(&self, key: &str, value: &str, token: u64) -> Result<(), BoxError>;
}

/// One process's cache of a [`Store`].
pub(crate) struct ReadCache<S> {
    client: Client,
    store: S,
    entries: Mutex<HashMap<String, Entry>>,
}

struct Entry {
    value: String,
    /// The token of the guard under which the value was loaded.
    token: u64,
}

impl<S: Store> ReadCache<S> {
    pub(crate) fn new(client: Client, store: S) -> Self {
        let entries = Mutex::default();
        Self {
            client,
            store,
            entries,
        }
    }

    /// Returns the current value. A hit sends no message while the client caches the lock's credit.
    pub(crate) async fn get(&self, key: &str) -> Result<String, BoxError> {
        let guard = self.client.rw_lock(key).read_owned().await?;
        let token = guard.fence();
        if let Some(entry) = self.entries().get(key)
            && entry.token == token
        {
            return Ok(entry.value.clone());
        }

        let value = self.store.load(key, token).await?;
        self.remember(key, value.clone(), token);
        Ok(value)
    }

    /// Replaces the value. The write lock gives every later reader a new token.
    pub(crate) async fn set(&self, key: &str, value: &str) -> Result<(), BoxError> {
        let guard = self.client.rw_lock(key).write_owned().await?;
        self.store.save(key, value, guard.fence()).await
    }

    fn remember(&self, key: &str, value: String, token: u64) {
        let mut entries = self.entries();
        if entries.len() >= ENTRIES_MAX {
            entries.clear();
        }
        entries.insert(key.into(), Entry { value, token });
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<String, Entry>> {
        self.entries.lock().expect("no holder of the mutex panics")
    }
}
