//! The busiest locks and the longest waits of all servers, and of the relays on the way to them.
//!
//! A relay serves some requests without its creditor, which then does not know them. Relays that
//! are not on the way are not asked, because that would cost a message for each host.

use std::time::{Duration, Instant};

use rm_core::inspect::{Answer, Entry, EntryKind, LongWait, Query, Summary, TOP_MAX, TopView};
use rm_types::PathType;

use super::contact::not_understood;
use super::keys::is_wait_for;
use super::pages::{Inspector as _, Pages};
use super::servers::{ServerConnection, Servers};
use crate::io::exit::Failure;
use crate::io::output::escape_text;

/// Maximum number of a server's pages that are searched for contended locks.
const PAGES_MAX: usize = 8;
/// Maximum number of requests that the search adds for one lock.
const ADDED_WAITS_MAX: usize = 8;
/// Time after which the search of a server ends. An unresponsive holder delays each query.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(1);

/// The waiting requests to ask for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wanted<'a> {
    /// At most `limit` of each server's longest waits.
    #[cfg(feature = "http")]
    Longest { limit: u32 },
    /// The longest waits, and some requests for each other contended lock with this prefix.
    EachLock { prefix: &'a [u8] },
}

/// The answers of the servers.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// One view for each server that supports the query. The first also has the requests that only
    /// a relay knows.
    pub(crate) views: Vec<TopView>,
    /// The reasons why contended locks may be missing.
    pub(crate) doubts: Vec<String>,
}

impl Activity {
    /// Queries the activity of the locks whose names start with `prefix`.
    pub(crate) async fn of(
        servers: &mut Servers,
        prefix: &[u8],
        wanted: Wanted<'_>,
    ) -> Result<Self, Failure> {
        let mut activity = Self::default();
        for server in servers.each() {
            let view = activity.ask(server, prefix, wanted).await?;
            activity.views.extend(view);
        }

        // The servers' answers are useful even if a relay has failed or denies the query.
        for relay in servers.relays() {
            match activity.ask(relay, prefix, wanted).await {
                Ok(Some(view)) => activity.merge(view),
                Ok(None) | Err(_) => activity.doubts.push(format!(
                    "the relay {} did not list its waiting requests",
                    escape_text(&relay.name)
                )),
            }
        }
        Ok(activity)
    }

    /// Returns the waiting requests of all servers.
    pub(crate) fn waits(&self) -> impl Iterator<Item = &LongWait> {
        self.views.iter().flat_map(|view| &view.waits)
    }

    /// Queries one server. Returns `None` if the server does not support the query.
    async fn ask(
        &mut self,
        server: &mut ServerConnection,
        prefix: &[u8],
        wanted: Wanted<'_>,
    ) -> Result<Option<TopView>, Failure> {
        let (limit, searched) = match wanted {
            #[cfg(feature = "http")]
            Wanted::Longest { limit } => (limit, None),
            Wanted::EachLock { prefix } => (TOP_MAX, Some(prefix)),
        };
        let query = Query::Top {
            prefix: prefix.to_vec(),
            limit,
        };
        let mut view = match server.asked.ask(query).await? {
            Answer::Top(view) => *view,
            Answer::Unknown => return Ok(None),
            _ => return Err(not_understood()),
        };

        // A long queue fills the answer, and hides the other contended locks.
        if let Some(prefix) = searched
            && view.omitted > 0
            && !add_hidden_locks(server, prefix, &mut view).await?
        {
            self.doubts.push(format!(
                "server {} has too many locks to find all contended ones: select some by prefix",
                escape_text(&server.name)
            ));
        }

        add_waits_at_ancestors(server, prefix, &mut view).await;
        Ok(Some(view))
    }

    /// Adds the requests that only the relay with the answer `relay` knows.
    fn merge(&mut self, mut relay: TopView) {
        let is_new = |wait: &LongWait| self.waits().all(|known| known.order != wait.order);
        relay.waits.retain(is_new);
        for wait in relay.waits.iter_mut().filter(|wait| wait.via.is_empty()) {
            wait.via.clone_from(&relay.node);
        }

        // The relay and the server may have omitted the same requests.
        if let Some(first) = self.views.first_mut() {
            first.waits.extend(relay.waits);
            first.omitted = first.omitted.max(relay.omitted);
        }
    }
}

/// Adds the requests that wait at a path above `prefix`.
async fn add_waits_at_ancestors(server: &mut ServerConnection, prefix: &[u8], view: &mut TopView) {
    if prefix.is_empty() || prefix.starts_with(PathType::ROOT) {
        return;
    }

    // Every ancestor except the root starts with the first segment.
    let slash = prefix.iter().position(|&byte| byte == b'/');
    let first_segment = slash.map(|end| &prefix[..end]);
    for above in first_segment.into_iter().chain([PathType::ROOT]) {
        let query = Query::Top {
            prefix: above.to_vec(),
            limit: TOP_MAX,
        };

        // The access rules may hide the ancestors.
        if let Ok(Answer::Top(mut found)) = server.asked.ask(query).await {
            let is_new = |wait: &LongWait| !wait.key.as_bytes().starts_with(prefix);
            (found.waits).retain(|wait| is_new(wait) && is_wait_for(prefix, wait));
            view.waits.extend(found.waits);
        }
    }
}

/// Adds the oldest requests of each contended lock that `view` lacks. Returns `false` if a limit
/// ended the search.
async fn add_hidden_locks(
    server: &mut ServerConnection,
    prefix: &[u8],
    view: &mut TopView,
) -> Result<bool, Failure> {
    let (started, mut pages) = (Instant::now(), Pages::new(prefix.to_vec()));
    for _ in 0..PAGES_MAX {
        let Some(page) = pages.next(&mut server.asked).await? else {
            return Ok(true);
        };
        for lock in page.into_iter().filter(|lock| lock.waiting > 0) {
            let is_of_lock = |it: &LongWait| (it.type_id, &it.key) == (lock.type_id, &lock.key);
            if view.waits.iter().any(is_of_lock) {
                continue;
            }
            if started.elapsed() > SEARCH_TIME_MAX {
                return Ok(false);
            }

            let waits = oldest_waits(server, &lock).await?;
            view.omitted = view.omitted.saturating_sub(waits.len() as u64);
            view.waits.extend(waits);
        }
    }
    Ok(false)
}

async fn oldest_waits(
    server: &mut ServerConnection,
    lock: &Summary,
) -> Result<Vec<LongWait>, Failure> {
    let (type_id, key) = (lock.type_id, lock.key.clone());
    let Answer::Show(Some(view)) = server.asked.ask(Query::Show { type_id, key }).await? else {
        return Ok(Vec::new());
    };

    let as_wait = |entry: Entry| {
        Some(LongWait {
            type_id,
            type_name: lock.type_name.clone(),
            key: lock.key.clone(),
            order: entry.order?,
            node: entry.node,
            via: entry.via,
            mode: entry.mode,
            label: entry.label,
            age: entry.age,
            transaction: entry.transaction,
        })
    };
    let is_request = |entry: &Entry| entry.kind == EntryKind::Waits;
    let requests = view.entries.into_iter().filter(is_request);
    let count = ADDED_WAITS_MAX.min(lock.waiting as usize);
    Ok(requests.filter_map(as_wait).take(count).collect())
}
