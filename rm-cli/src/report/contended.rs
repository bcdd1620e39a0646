//! The locks that have waiting requests, with their holders.

use std::time::{Duration, Instant};

use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::LongWait;
use schemars::JsonSchema;
use serde::Serialize;

use super::why::graph::Graph;
use super::why::render;
use crate::io::output::{hex, readable};
use crate::remote::servers::Servers;

/// Maximum number of locks whose holders are queried.
pub(crate) const CONTENDED_MAX: usize = 32;
/// Time after which no further holders are queried. An unresponsive holder delays each query.
const QUERY_TIME_MAX: Duration = Duration::from_secs(2);

/// A lock that has waiting requests.
#[derive(Clone, Debug, JsonSchema, Serialize)]
pub(crate) struct ContendedLine {
    /// The lock name in human-readable form.
    pub(crate) name: String,
    /// The exact name, as hexadecimal bytes.
    pub(crate) name_hex: String,
    /// The numeric ID of the resource type.
    pub(crate) type_id: u32,
    /// The number of the lock's requests among the longest waits.
    pub(crate) waiting: u64,
    /// A human-readable description of the holders. Null if no holder is known.
    pub(crate) held_by: Option<String>,
}

/// Returns up to `limit` of the locks in `waits`, starting with the longest wait, and queries their
/// holders.
pub(crate) async fn find(
    servers: &mut Servers,
    mut waits: Vec<&LongWait>,
    limit: usize,
) -> Vec<ContendedLine> {
    waits.sort_by_key(|wait| std::cmp::Reverse(wait.age));
    let mut locks: Vec<(&LongWait, u64)> = Vec::new();
    for wait in waits {
        let is_same = |other: &LongWait| (other.type_id, &other.key) == (wait.type_id, &wait.key);
        match locks.iter().position(|(first, _)| is_same(first)) {
            Some(place) => locks[place].1 += 1,
            None if locks.len() < limit.min(CONTENDED_MAX) => locks.push((wait, 1)),
            None => {}
        }
    }
    let (started, mut lines) = (Instant::now(), Vec::new());
    for (wait, waiting) in locks {
        let held_by = match started.elapsed() < QUERY_TIME_MAX {
            true => held_by(servers, wait.type_id, &wait.key).await,
            false => None,
        };
        lines.push(ContendedLine {
            name: readable(wait.key.as_bytes()),
            name_hex: hex(wait.key.as_bytes()),
            type_id: wait.type_id.0,
            waiting,
            held_by,
        });
    }
    lines
}

async fn held_by(servers: &mut Servers, type_id: TypeId, key: &ResourceKey) -> Option<String> {
    let mut graph = Graph::new(servers.show(type_id, key).await.ok()??);
    // Name a holder that blocks a request, and name the same one each time.
    graph
        .holders
        .sort_by_key(|it| (it.wanted_by.is_empty(), std::cmp::Reverse(it.age)));
    render::held_by(&graph)
}
