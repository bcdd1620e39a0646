//! Causes of a wait for a lock: who has it; or trouble with the servers, of which one has just started and waits for the clients of
//! the one before, is suspended, or does not answer.

use std::future::pending;
use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use rm_core::id::{ResourceKey, TypeId};
use rm_node::Client;

use crate::io::output::{Output, readable};
use crate::remote::servers::{Caveat, Servers};
use crate::report::why::{self, render};

/// A look takes no longer: it comes on top of the wait that was asked for.
const LOOK_MAX: Duration = Duration::from_secs(1);
/// A try that takes longer may never be answered.
const TRY_MAX: Duration = Duration::from_millis(250);
/// Who waits for longer is told why.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// How often it is looked whether the client has lost its servers.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// So many names are looked at: most often there is one.
const NAMES_MAX: usize = 4;

/// The locks that are waited for, and the servers that are asked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Awaited<'a> {
    pub(crate) endpoints: &'a [String],
    pub(crate) type_id: TypeId,
    pub(crate) names: &'a [ResourceKey],
}

/// A sentence on what is in the way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Somebody has the lock, or may have it.
    Busy(String),
    /// Nobody lends it now.
    Closed(String),
}

impl From<Caveat> for Cause {
    fn from(caveat: Caveat) -> Self {
        match caveat {
            Caveat::Closed(text) => Self::Closed(text),
            Caveat::Anew(text) => Self::Busy(text),
        }
    }
}

/// The aim of a look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sought {
    /// Whoever has the lock, else trouble with its server.
    Anything,
    /// Trouble with its server.
    Trouble,
}

/// Returns what is in the way of one of these locks; `None` where that is not known.
pub(crate) async fn find(awaited: Awaited<'_>, sought: Sought) -> Option<Cause> {
    let look = look(awaited, sought);
    tokio::time::timeout(LOOK_MAX, look).await.ok().flatten()
}

async fn look(awaited: Awaited<'_>, sought: Sought) -> Option<Cause> {
    let opened = Servers::open(awaited.endpoints, Output::new(false).quiet()).await;
    let mut servers = match opened {
        Ok(servers) => servers,
        Err(failure) => return Some(Cause::Closed(failure.error)),
    };
    let mut found = None;
    if sought == Sought::Anything {
        for name in awaited.names.iter().take(NAMES_MAX) {
            let graphs = why::graphs(&mut servers, name).await.unwrap_or_default();
            let mut graphs = graphs.iter();
            let graph = graphs.find(|graph| graph.type_id == awaited.type_id);
            let holder = graph.and_then(render::held_by);
            found = found.or(holder.map(Cause::Busy));
        }
    }
    for name in awaited.names.iter().take(NAMES_MAX) {
        if found.is_none() {
            let caveat = servers.caveat_of(awaited.type_id, name).await;
            found = caveat.map(Cause::from);
        }
    }
    servers.close().await;
    found
}

/// Waits until it is known that nobody lends one of these locks now, and returns its name: who only tries need not wait for an
/// answer then.
pub(crate) async fn closed(awaited: Awaited<'_>) -> ResourceKey {
    tokio::time::sleep(TRY_MAX).await;
    for name in awaited.names.iter().take(NAMES_MAX) {
        let names = std::slice::from_ref(name);
        let one = Awaited { names, ..awaited };
        if let Some(Cause::Closed(_)) = find(one, Sought::Trouble).await {
            return name.clone();
        }
    }
    pending().await
}

/// Tells why the wait takes so long, once: people who sit before a terminal whatever it is; a log only of trouble with the
/// servers, since others that have the lock are no news there. It never completes.
pub(crate) async fn tell(client: &Client, awaited: Awaited<'_>, output: Output) {
    tokio::time::sleep(SILENCE_MAX).await;
    let sought = if stderr().is_terminal() {
        Sought::Anything
    } else {
        Sought::Trouble
    };
    let mut cause = find(awaited, sought).await;
    while cause.is_none() {
        lose_servers(client).await;
        cause = find(awaited, Sought::Trouble).await;
    }
    let name = awaited
        .names
        .first()
        .map_or_else(String::new, |name| readable(name.as_bytes()));
    if let Some(Cause::Busy(text) | Cause::Closed(text)) = cause {
        output.notice("rmctl", &format!("waiting for lock '{name}': {text}"));
    }
    pending().await
}

/// Waits until the client has had no session for a while: it costs the servers nothing.
async fn lose_servers(client: &Client) {
    let mut looks_without = 0;
    while looks_without < 2 {
        tokio::time::sleep(LOOK_EVERY).await;
        looks_without = match client.is_connected() {
            true => 0,
            false => looks_without + 1,
        };
    }
}
