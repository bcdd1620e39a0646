//! The locks that have waiting requests, with their holders.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use rm_core::inspect::LongWait;
use schemars::JsonSchema;
use serde::Serialize;

use super::why::graph::{Graph, Possession, Precision};
use super::why::render;
use crate::io::output::{hex, millis, readable};
use crate::remote::servers::Servers;

/// Maximum number of locks whose holders are queried.
pub(crate) const CONTENDED_MAX: usize = 32;
/// Time after which no further holders are queried. An unresponsive holder delays each query.
const QUERY_TIME_MAX: Duration = Duration::from_secs(2);

/// The contended locks.
#[derive(Clone, Debug, Default, JsonSchema, Serialize)]
pub(crate) struct Contention {
    /// The locks with the longest waits, and their holders.
    pub(crate) contended: Vec<ContendedLine>,
    /// The number of further contended locks that are known.
    pub(crate) contended_omitted: usize,
}

/// A lock that has waiting requests.
#[derive(Clone, Debug, JsonSchema, Serialize)]
pub(crate) struct ContendedLine {
    /// The lock name in human-readable form.
    pub(crate) name: String,
    /// The exact name, as hexadecimal bytes.
    pub(crate) name_hex: String,
    /// The numeric ID of the resource type.
    pub(crate) type_id: u32,
    /// The number of the lock's waiting requests, including those at agents.
    pub(crate) waiting: u64,
    /// How `waiting` relates to the true number.
    pub(crate) waiting_precision: Precision,
    /// The longest wait, in milliseconds.
    pub(crate) waited_ms: u64,
    /// A human-readable description of the holders. Null if no holder is known.
    pub(crate) held_by: Option<String>,
    /// The label and node of the first holder in `held_by`. Null if no holder is known.
    pub(crate) holder: Option<String>,
    /// The number of known holders.
    pub(crate) holders: usize,
    /// How long `holder` has held the lock, in milliseconds. Null if unknown.
    pub(crate) held_ms: Option<u64>,
}

impl Contention {
    /// Selects up to `limit` of the locks in `waits`, starting with the longest wait, and queries
    /// their holders.
    pub(crate) async fn of(servers: &mut Servers, mut waits: Vec<&LongWait>, limit: usize) -> Self {
        waits.sort_by_key(|wait| Reverse(wait.age));
        let mut locks: Vec<(&LongWait, u64)> = Vec::new();
        for wait in waits {
            let is_same = |it: &LongWait| (it.type_id, &it.key) == (wait.type_id, &wait.key);
            match locks.iter().position(|(first, _)| is_same(first)) {
                Some(place) => locks[place].1 += 1,
                None => locks.push((wait, 1)),
            }
        }

        let (started, mut contended) = (Instant::now(), Vec::new());
        for &(longest, waiting) in locks.iter().take(limit.min(CONTENDED_MAX)) {
            let mut line = ContendedLine::new(longest, waiting);
            if started.elapsed() < QUERY_TIME_MAX
                && let Ok(Some(view)) = servers.show(longest.type_id, &longest.key).await
            {
                line.complete(&Graph::new(view));
            }
            contended.push(line);
        }

        // A request at an agent may have waited longer than those at the server.
        contended.sort_by_key(|line| Reverse(line.waited_ms));
        Self {
            contended_omitted: locks.len() - contended.len(),
            contended,
        }
    }
}

impl ContendedLine {
    /// Describes a lock of which only `waiting` requests are known.
    fn new(longest: &LongWait, waiting: u64) -> Self {
        Self {
            name: readable(longest.key.as_bytes()),
            name_hex: hex(longest.key.as_bytes()),
            type_id: longest.type_id.0,
            waiting,
            waiting_precision: Precision::AtLeast,
            waited_ms: millis(longest.age),
            held_by: None,
            holder: None,
            holders: 0,
            held_ms: None,
        }
    }

    /// Adds the holders and the whole queue, except its standbys.
    fn complete(&mut self, graph: &Graph) {
        let count = graph.queue.count;
        if count >= self.waiting || graph.omitted == 0 {
            self.waiting = count;
            self.waiting_precision = graph.queue.precision;
        }

        let ages = graph.waits.iter().map(|wait| millis(wait.age));
        self.waited_ms = ages.fold(self.waited_ms, u64::max);

        let first = graph.holders_by_relevance().first().copied();
        let held = first.filter(|holder| holder.has == Possession::Held);
        self.held_by = render::held_by(graph);
        self.holder = first.map(render::name_holder);
        self.holders = graph.holders.len();
        self.held_ms = held.map(|holder| millis(holder.age));
    }
}
