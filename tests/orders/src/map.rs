//! A stand-in for `dashmap::DashMap`, in which all keys share one shard.
//!
//! It suits only single operations on one key. In dashmap, a scan is not atomic, and a nested read
//! passes a waiting writer.

use std::{collections::HashMap, hash::Hash, ops::Deref};

use rm_loom::app::steps::parking_lot::{RwLock, RwLockWriteGuard};

#[derive(Debug)]
pub(crate) struct DashMap<K, V>(RwLock<HashMap<K, V>>);

impl<K: Eq + Hash, V> DashMap<K, V> {
    pub(crate) fn new() -> Self {
        Self(RwLock::default())
    }

    #[track_caller]
    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.0.read().contains_key(key)
    }

    #[track_caller]
    pub(crate) fn insert(&self, key: K, value: V) -> Option<V> {
        self.0.write().insert(key, value)
    }

    #[track_caller]
    pub(crate) fn entry(&self, key: K) -> Entry<'_, K, V> {
        Entry(self.0.write(), key)
    }
}

pub(crate) struct Entry<'a, K, V>(RwLockWriteGuard<'a, HashMap<K, V>>, K);

impl<K: Clone + Eq + Hash, V> Entry<'_, K, V> {
    pub(crate) fn or_insert_with(mut self, value: impl FnOnce() -> V) -> Self {
        self.0.entry(self.1.clone()).or_insert_with(value);
        self
    }
}

impl<K: Eq + Hash, V> Deref for Entry<'_, K, V> {
    type Target = V;

    fn deref(&self) -> &V {
        &self.0[&self.1]
    }
}
