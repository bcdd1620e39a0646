//! Diagnoses why a lock is not granted. Either the lock has a holder, or its server is in its grace
//! period, suspended or unreachable.

use std::future::pending;
use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use rm_core::id::ResourceKey;
use rm_node::Client;
use tokio::time::error::Elapsed;

use super::selection::Selection;
use crate::io::exit::Exit;
use crate::io::output::{Output, readable};
use crate::remote::keys::ResourceId;
use crate::remote::servers::{Caveat, Servers};
use crate::report::why::{render, survey};

/// Timeout for one diagnosis. It is short because it adds to the wait that the user asked for.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for a diagnosis that decides whether the command keeps waiting.
const DIAGNOSIS_TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// How long a try-lock may take before we check whether its server is available.
const TRY_MAX: Duration = Duration::from_millis(250);
/// How long to wait before telling the user why the lock is not granted.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// Interval for checking whether the client is still connected.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of lock names to diagnose. Usually there is only one.
const NAMES_MAX: usize = 4;

/// The locks being waited for, and the servers to query about them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Awaited<'a> {
    pub(crate) endpoints: &'a [String],
    pub(crate) lock: Selection,
    pub(crate) names: &'a [ResourceKey],
}

/// A human-readable reason why a lock is not granted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The lock is held or may be held.
    Busy(String),
    /// The lock has no known holder, but a node that may hold it is not responding.
    Unresponsive(String),
    /// The lock has no known holder, but its server does not know about all earlier loans yet.
    Recovering(String),
    /// No server can grant the lock at the moment.
    Closed(String),
}

/// Which causes a diagnosis should report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CauseFilter {
    /// The lock's holder or, if there is none, a problem with its server.
    Anything,
    /// Only a problem with the lock's server.
    Trouble,
}

/// Returns what blocks one of the awaited locks, or `None` if the cause is unknown.
pub(crate) async fn find(awaited: Awaited<'_>, sought: CauseFilter) -> Option<Cause> {
    let found = try_find(awaited, sought, Duration::ZERO).await;
    found.ok().flatten()
}

/// Like [`find`], but fails if a server does not respond in time. `time_left` is the unused part of
/// `--wait`, which extends the timeout.
pub(crate) async fn try_find(
    awaited: Awaited<'_>,
    sought: CauseFilter,
    time_left: Duration,
) -> Result<Option<Cause>, Elapsed> {
    let timeout = time_left.clamp(DIAGNOSIS_TIMEOUT, DIAGNOSIS_TIMEOUT_MAX);
    tokio::time::timeout(timeout, diagnose(awaited, sought)).await
}

async fn diagnose(awaited: Awaited<'_>, sought: CauseFilter) -> Option<Cause> {
    let opened = Servers::open(awaited.endpoints, Output::QUIET).await;
    let mut servers = match opened {
        Ok(servers) => servers,
        // A caller may have the right to lock, but not to inspect.
        Err(failure) if failure.exit == Exit::DENIED => return None,
        Err(failure) => return Some(Cause::Closed(failure.error)),
    };
    let mut found = None;
    if sought == CauseFilter::Anything {
        for name in awaited.names.iter().take(NAMES_MAX) {
            if found.is_none() {
                found = blocker(&mut servers, awaited.lock, name).await;
            }
        }
    }
    for name in awaited.names.iter().take(NAMES_MAX) {
        if found.is_none() {
            let caveat = servers.caveat_of(awaited.lock.type_id(), name).await;
            found = caveat.map(|caveat| match caveat {
                Caveat::Closed(text) => Cause::Closed(text),
                Caveat::Restarted(text) => Cause::Recovering(text),
            });
        }
    }
    servers.close().await;
    found
}

/// Describes what conflicts with a request for `name`. For a path, the cause may be an ancestor.
async fn blocker(servers: &mut Servers, lock: Selection, name: &ResourceKey) -> Option<Cause> {
    for (key, compatible) in lock.steps(name).ok()?.iter().rev() {
        let resource = ResourceId::new(lock.type_id(), key);
        let graph = survey::graph_of(servers, &resource).await.ok();
        let Some(graph) = graph.filter(|graph| !graph.is_undecided()) else {
            continue;
        };
        let cause = match graph.is_only_possibly_held(compatible) {
            true => Cause::Unresponsive,
            false => Cause::Busy,
        };
        match render::conflict(graph, compatible) {
            Some(text) if key == name => return Some(cause(text)),
            Some(text) => return Some(cause(format!("at '{}': {text}", readable(key.as_bytes())))),
            None => {}
        }
    }
    None
}

/// Checks once, after a short delay, whether any of the locks has no server that can grant it. If
/// so, returns that lock's name, which lets a try-lock fail without waiting for a response. If not,
/// the future never completes.
pub(crate) async fn closed(awaited: Awaited<'_>) -> ResourceKey {
    tokio::time::sleep(TRY_MAX).await;
    for name in awaited.names.iter().take(NAMES_MAX) {
        let names = std::slice::from_ref(name);
        let one = Awaited { names, ..awaited };
        if let Some(Cause::Closed(_)) = find(one, CauseFilter::Trouble).await {
            return name.clone();
        }
    }
    pending().await
}

/// Prints one notice that explains a long wait. On a terminal, any cause is reported. Otherwise
/// only server problems are reported, because ordinary contention is not worth logging. The future
/// never completes.
pub(crate) async fn tell(client: &Client, awaited: Awaited<'_>, output: Output) {
    tokio::time::sleep(SILENCE_MAX).await;
    let mut sought = if stderr().is_terminal() {
        CauseFilter::Anything
    } else {
        CauseFilter::Trouble
    };
    let cause = loop {
        if let Some(cause) = find(awaited, sought).await {
            break cause;
        }
        wait_for_disconnect(client).await;
        sought = CauseFilter::Trouble;
    };

    let (Cause::Busy(text)
    | Cause::Unresponsive(text)
    | Cause::Recovering(text)
    | Cause::Closed(text)) = cause;
    let first = awaited.names.first();
    let name = first.map_or_else(String::new, |name| readable(name.as_bytes()));
    output.notice(&format!("waiting for lock '{name}': {text}"));
    pending().await
}

/// Waits until the client has been disconnected for two consecutive checks. The checks are local
/// and put no load on the servers.
async fn wait_for_disconnect(client: &Client) {
    let mut checks_without = 0;
    while checks_without < 2 {
        tokio::time::sleep(CHECK_INTERVAL).await;
        checks_without = match client.is_connected() {
            true => 0,
            false => checks_without + 1,
        };
    }
}
