//! The data shown by `rmctl top`: the servers, the locks with the most grants and recalls, and the
//! longest-waiting requests.
//!
//! Servers report cumulative counts, so rates are computed from the difference between two samples.
//! Each server tracks only its busiest locks, in a fixed-size table. A lock that entered the table
//! between the two samples has no rate yet.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::{HotResource, StatusView, TopView};
use schemars::JsonSchema;
use serde::Serialize;

use crate::args::Sort;
use crate::io::exit::Failure;
use crate::io::output::{Output, hex, millis, readable};
use crate::remote::activity::{Activity, Wanted};
use crate::remote::contact::not_understood;
use crate::remote::keys::{is_wait_for, path_spelling};
use crate::remote::servers::Scope;
use crate::remote::servers::reconnect::Reconnecting;
use crate::report::contended::{CONTENDED_MAX, Contention};
use crate::report::long_wait::TopWaitLine;
use crate::report::status::{counter, node_state};

/// The output of `top`.
#[derive(Clone, Debug, Default, JsonSchema, Serialize)]
pub(crate) struct TopLine {
    /// The interval over which the rates were measured, in milliseconds.
    pub(super) interval_ms: u64,
    /// One entry per server.
    pub(super) servers: Vec<ServerLine>,
    /// The locks with the most grants and recalls, in the requested sort order.
    pub(super) locks: Vec<HotLine>,
    #[serde(flatten)]
    pub(super) contention: Contention,
    /// The longest-waiting requests at the servers, and at the relays on the way to them.
    pub(super) waits: Vec<TopWaitLine>,
    /// The number of waiting requests that the servers omitted.
    pub(super) omitted: u64,
    /// Reasons why locks or requests may be missing.
    pub(super) doubts: Vec<String>,
}

/// Statistics for one server.
#[derive(Clone, Debug, JsonSchema, Serialize)]
pub(super) struct ServerLine {
    /// The server name.
    pub(super) node: String,
    /// The server's state: `active`, `gathering` (recovering), `suspended`, `leaving` or `outside`
    /// (not a member).
    pub(super) standing: &'static str,
    /// The number of sessions with clients and other members.
    pub(super) sessions: u32,
    /// The number of resources for which the server has state.
    pub(super) resources: u64,
    /// The number of requests waiting at the server. Further requests may wait at agents.
    pub(super) waiting: u64,
    /// Grants plus recalls per second.
    pub(super) moves_per_s: f64,
    /// The cache hit rate of requests from the server's own process, in percent. Null if there were
    /// no such requests.
    pub(super) hit_percent: Option<u64>,
}

/// Statistics for one lock.
#[derive(Clone, Debug, JsonSchema, Serialize)]
pub(super) struct HotLine {
    /// The name in human-readable form. Non-text bytes are escaped as `\xNN`.
    pub(super) name: String,
    /// The exact name, as hexadecimal bytes.
    pub(super) name_hex: String,
    /// The resource type, such as `rw-lock`.
    pub(super) r#type: String,
    /// The server that lends the lock.
    pub(super) server: String,
    /// The number of grants to nodes since the server started tracking this lock.
    pub(super) grants: u64,
    /// The number of recalls since the server started tracking this lock.
    pub(super) recalls: u64,
    /// An upper bound on the number of grants and recalls before the server started tracking this
    /// lock.
    pub(super) uncertain: u64,
    /// Grants per second.
    pub(super) grants_per_s: f64,
    /// Recalls per second.
    pub(super) recalls_per_s: f64,
}

/// Takes repeated samples of the servers' statistics.
#[derive(Debug)]
pub(super) struct Sampler {
    pub(super) connections: Reconnecting,
    pub(super) prefix: Vec<u8>,
    pub(super) sort: Sort,
    before: Option<PreviousCounts>,
}

type Counted = (String, TypeId, ResourceKey);

/// The counts from the previous sample.
#[derive(Debug)]
struct PreviousCounts {
    at: Instant,
    locks: HashMap<Counted, (u64, u64)>,
    moves: HashMap<String, u64>,
}

impl Sampler {
    pub(super) const fn new(
        endpoints: Vec<String>,
        output: Output,
        prefix: Vec<u8>,
        sort: Sort,
    ) -> Self {
        Self {
            connections: Reconnecting::new(endpoints, output),
            prefix,
            sort,
            before: None,
        }
    }

    /// Returns the sampler with notices disabled.
    #[cfg(feature = "top")]
    pub(super) fn quiet(mut self) -> Self {
        self.connections.output = self.connections.output.quiet();
        self
    }

    /// Takes a sample, with rates computed since the previous one.
    pub(super) async fn sample(&mut self) -> Result<TopLine, Failure> {
        let servers = self.connections.servers().await?;
        let doubts = servers.doubts(Scope::Any).await?;
        let statuses = servers.statuses().await?;

        // Query all names, so that the per-server totals are complete. The prefix filters only the
        // display.
        let prefix = &self.prefix;
        let activity = Activity::of(servers, b"", Wanted::EachLock { prefix }).await?;
        if activity.views.is_empty() {
            return Err(not_understood());
        }
        let mut waits = Vec::from_iter(activity.waits().cloned());
        waits.retain(|wait| is_wait_for(prefix, wait));

        // Record the counts first, because an unresponsive holder delays the queries.
        let mut line = Self::line(&mut self.before, prefix, &statuses, activity.views);
        line.sort(self.sort);
        line.contention = Contention::of(servers, waits.iter().collect(), CONTENDED_MAX).await;

        line.doubts = servers.doubts_since(doubts, Scope::Any).await;
        line.doubts.extend(activity.doubts);
        if line.locks.is_empty() && waits.is_empty() {
            line.doubts.extend(path_spelling(&self.prefix));
        }
        Ok(line)
    }

    pub(super) async fn close(self) {
        self.connections.close().await;
    }

    /// Returns the rates since the `previous` counts, and replaces those counts.
    fn line(
        previous: &mut Option<PreviousCounts>,
        prefix: &[u8],
        statuses: &[StatusView],
        views: Vec<TopView>,
    ) -> TopLine {
        let now = Instant::now();
        let before = previous.take();
        let duration = before.as_ref().map(|before| now - before.at);
        let rates = Rates { duration };
        let mut next = PreviousCounts {
            at: now,
            locks: HashMap::new(),
            moves: HashMap::new(),
        };
        let mut line = TopLine {
            interval_ms: millis(duration.unwrap_or_default()),
            ..TopLine::default()
        };
        for view in views {
            // Use saturating addition, because a server may report arbitrary values.
            let moves = view.hot.iter().fold(0_u64, |sum, hot| {
                let of = [hot.grants, hot.recalls, hot.uncertain];
                of.into_iter().fold(sum, u64::saturating_add)
            });
            next.moves.insert(view.node.clone(), moves);
            line.omitted = line.omitted.saturating_add(view.omitted);
            for hot in view.hot {
                let of = (view.node.clone(), hot.type_id, hot.key.clone());
                let was = before.as_ref().and_then(|before| before.locks.get(&of));
                next.locks.insert(of, (hot.grants, hot.recalls));
                if hot.key.as_bytes().starts_with(prefix) {
                    line.locks.push(HotLine::new(hot, &view.node, was, rates));
                }
            }
            let waits = view.waits.into_iter();
            let waits = waits.filter(|wait| is_wait_for(prefix, wait));
            line.waits.extend(waits.map(TopWaitLine::from));
        }
        line.waits
            .sort_by_key(|wait| std::cmp::Reverse(wait.waited_ms));
        for status in statuses {
            let was = before.as_ref().and_then(|b| b.moves.get(&status.name));
            let is = next.moves.get(&status.name).copied().unwrap_or(0);
            let moves_per_s = rates.of(was.copied(), is);
            line.servers.push(ServerLine::new(status, moves_per_s));
        }
        *previous = Some(next);
        line
    }
}

impl TopLine {
    /// Returns the locks whose rates are worth showing. Idle locks must not distract from contended
    /// ones.
    pub(super) fn shown_locks(&self) -> Vec<&HotLine> {
        let is_calm = self.contention.contended.is_empty();
        let is_shown = |lock: &&HotLine| is_calm || lock.grants_per_s + lock.recalls_per_s > 0.0;
        self.locks.iter().filter(is_shown).collect()
    }

    /// Sorts the locks.
    pub(super) fn sort(&mut self, sort: Sort) {
        // Sort by rate, then by total count, both descending.
        let by = |a: (f64, u64), b: (f64, u64)| b.0.total_cmp(&a.0).then(b.1.cmp(&a.1));
        let moves = |lock: &HotLine| {
            let total = lock.grants.saturating_add(lock.recalls);
            (lock.grants_per_s + lock.recalls_per_s, total)
        };
        self.locks.sort_by(|a, b| match sort {
            Sort::Moves => by(moves(a), moves(b)),
            Sort::Recalls => by((a.recalls_per_s, a.recalls), (b.recalls_per_s, b.recalls)),
            Sort::Name => a.name.cmp(&b.name),
        });
    }
}

/// Converts cumulative counts into rates.
#[derive(Clone, Copy)]
struct Rates {
    duration: Option<Duration>,
}

impl Rates {
    /// Returns the rate per second, rounded to one decimal. Returns 0 if there is no previous count
    /// or the counter was reset.
    fn of(self, was: Option<u64>, is: u64) -> f64 {
        match (self.duration, was) {
            (Some(duration), Some(was)) if !duration.is_zero() && is >= was => {
                (10.0 * (is - was) as f64 / duration.as_secs_f64()).round() / 10.0
            }
            _ => 0.0,
        }
    }
}

impl HotLine {
    fn new(hot: HotResource, server: &str, was: Option<&(u64, u64)>, rates: Rates) -> Self {
        Self {
            name: readable(hot.key.as_bytes()),
            name_hex: hex(hot.key.as_bytes()),
            r#type: hot.type_name,
            server: server.into(),
            grants: hot.grants,
            recalls: hot.recalls,
            uncertain: hot.uncertain,
            grants_per_s: rates.of(was.map(|was| was.0), hot.grants),
            recalls_per_s: rates.of(was.map(|was| was.1), hot.recalls),
        }
    }
}

impl ServerLine {
    fn new(status: &StatusView, moves_per_s: f64) -> Self {
        let cached = counter(status, "cached_acquires");
        let all = cached.saturating_add(counter(status, "asked_acquires"));
        Self {
            node: status.name.clone(),
            standing: node_state(status.standing),
            sessions: status.sessions,
            resources: status.resources,
            waiting: counter(status, "waiting"),
            moves_per_s,
            hit_percent: cached.saturating_mul(100).checked_div(all),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::report::contended::ContendedLine;
    use crate::report::why::graph::Precision;

    pub(in crate::rmctl::top) fn contended(name: &str) -> ContendedLine {
        let holder = "nightly backup on web-3/40123";
        ContendedLine {
            name: name.into(),
            name_hex: hex(name.as_bytes()),
            type_id: 1,
            waiting: 3_000,
            waiting_precision: Precision::About,
            waited_ms: 12_000,
            held_by: Some(format!("{holder} (via host-a) holds it to read")),
            holder: Some(holder.into()),
            holders: 1,
            held_ms: Some(3_599_000),
        }
    }

    pub(in crate::rmctl::top) fn line() -> TopLine {
        let lock = |name: &str, grants_per_s, recalls_per_s| HotLine {
            name: name.into(),
            name_hex: hex(name.as_bytes()),
            r#type: "rw-lock".into(),
            server: "n1".into(),
            grants: 100,
            recalls: 50,
            uncertain: 0,
            grants_per_s,
            recalls_per_s,
        };
        let wait = TopWaitLine {
            name: "volumes/42".into(),
            name_hex: String::new(),
            r#type: "rw-lock".into(),
            node: "web-1".into(),
            incarnation: None,
            via: String::new(),
            mode: "write".into(),
            label: "resize job 7".into(),
            waited_ms: 12_000,
        };
        TopLine {
            interval_ms: 1_000,
            servers: vec![ServerLine {
                node: "n1".into(),
                standing: "active",
                sessions: 3,
                resources: 2,
                waiting: 1,
                moves_per_s: 9.0,
                hit_percent: None,
            }],
            locks: vec![lock("b", 1.0, 5.0), lock("volumes/42", 8.0, 1.0)],
            contention: Contention {
                contended: vec![contended("volumes/42")],
                contended_omitted: 0,
            },
            waits: vec![wait],
            omitted: 0,
            doubts: Vec::new(),
        }
    }

    #[test]
    fn locks_are_sorted_as_requested() {
        let mut top = line();
        let first = |top: &TopLine| top.locks[0].name.clone();
        top.sort(Sort::Moves);
        assert_eq!(first(&top), "volumes/42");
        top.sort(Sort::Recalls);
        assert_eq!(first(&top), "b");
        top.sort(Sort::Moves);
        top.sort(Sort::Name);
        assert_eq!(first(&top), "b");
    }

    #[test]
    fn huge_server_counts_do_not_overflow() {
        let hot = HotResource {
            type_id: TypeId(1),
            type_name: "rw-lock".into(),
            key: ResourceKey::new(b"x").expect("valid name"),
            grants: u64::MAX,
            recalls: u64::MAX,
            uncertain: u64::MAX,
        };
        let view = TopView {
            node: "hostile".into(),
            hot: vec![hot.clone(), hot],
            omitted: u64::MAX,
            ..TopView::default()
        };
        let status = StatusView {
            name: "hostile".into(),
            counters: ["cached_acquires", "asked_acquires"]
                .map(|name| (name.into(), u64::MAX))
                .into(),
            ..StatusView::default()
        };
        let line = Sampler::line(&mut None, b"", &[status], vec![view.clone(), view]);
        assert_eq!(line.omitted, u64::MAX);
        assert_eq!(line.servers[0].hit_percent, Some(1));
    }

    #[test]
    fn reset_or_new_counter_has_no_rate() {
        let rates = Rates {
            duration: Some(Duration::from_secs(2)),
        };
        assert_eq!(rates.of(Some(10), 15), 2.5);
        assert_eq!(rates.of(Some(10), 3), 0.0);
        assert_eq!(rates.of(None, 3), 0.0);
    }
}
