//! `rmctl drain`: makes a server hand over its locks and stop.
//!
//! The drain request is sent to the server that is to stop. That server refuses new requests,
//! recalls its credit, and waits for holders until the given timeout. `rmctl` polls the server and
//! exits when the server is gone. A standalone server is gone when it no longer responds. A cluster
//! member must also have left the other members' view.
//!
//! A draining server does not hand its stored objects over to another server, so the command first
//! reports which objects will become unreachable.
//!
//! The JSON output is one [`DrainEvent`] per line. Its format is stable.

use std::time::{Duration, Instant};

use rm_core::command::{Action, Outcome};
use rm_core::inspect::{Answer, MembersView, NodeRole, Query};
use rm_node::internal::KEEPS_OBJECTS;
use schemars::JsonSchema;
use serde::Serialize;

use super::objects::maintenance_failure;
use super::txn::object_admin;
use crate::args::DrainArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, escape_text, plural, readable};
use crate::remote::contact;
use crate::remote::endpoints::addresses;
use crate::report::status::{describe_state, node_state};

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the server may take to exit after the drain timeout.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of unreachable objects to list.
const NAMES_SHOWN: u32 = 10;

/// An event printed by `drain`.
#[derive(JsonSchema, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
#[schemars(rename = "Event")]
pub(crate) enum DrainEvent {
    /// The server stores objects, which are unreachable until it runs again. This event is printed
    /// first.
    ObjectsUnreachable {
        /// The server name.
        node: String,
        /// The number of objects on the server. Null if the server does not report it.
        objects: Option<u64>,
        /// The human-readable names of up to 10 of the objects.
        names: Vec<String>,
    },
    /// The drain is in progress. This event is printed again whenever the progress changes.
    Draining(LocksLeft),
    /// The server has stopped.
    Drained {
        /// The server name.
        node: String,
        /// Whether all locks were returned before the server stopped.
        clean: bool,
    },
    /// The timeout expired, and the server is still running.
    NotDrained(LocksLeft),
}

/// The locks that a draining server still has.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema, Serialize)]
#[schemars(rename = "Progress")]
pub(crate) struct LocksLeft {
    /// The server name.
    node: String,
    /// The server's state: `active`, `gathering` (recovering), `suspended`, `leaving` or `outside`
    /// (not a member).
    standing: &'static str,
    /// The number of outstanding loans.
    loans: u64,
    /// The number of guards held in the server's own process.
    holds: u64,
    #[serde(skip)]
    standing_in_words: &'static str,
}

/// The observed state of a draining server.
enum DrainStatus {
    There(LocksLeft),
    Gone,
}

pub(crate) async fn run(
    endpoints: &[String],
    args: &DrainArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let addresses = addresses(endpoints)?;
    let action = Action::Drain {
        node: args.node.clone(),
        within: args.timeout,
    };
    // Query the objects before sending the command, because a server without locks stops
    // immediately.
    let unreachable = unreachable_objects(endpoints, &args.node).await;
    let began = Instant::now();
    let (outcome, address) = contact::order(&addresses, action, &args.reason).await?;
    let Outcome::Draining = outcome else {
        return Err(contact::not_understood());
    };
    if let Some(event) = unreachable {
        output.print(&event, || event.describe())?;
    }
    let mut others = addresses;
    others.retain(|other| *other != address);
    let mut last: Option<LocksLeft> = None;
    while began.elapsed() < args.timeout + EXIT_TIMEOUT {
        match drain_status(&address, &mut others, &args.node).await {
            DrainStatus::Gone => {
                // On an agent, `holds` counts the locks held by its libdlm programs.
                let had_locks = last.is_some_and(|last| last.loans > 0 || last.holds > 0);
                let clean = began.elapsed() < args.timeout || !had_locks;
                let node = args.node.clone();
                let event = DrainEvent::Drained { node, clean };
                output.print(&event, || event.describe())?;
                return Ok(if clean { Exit::OK } else { Exit::NOT_DONE });
            }
            DrainStatus::There(progress) if last.as_ref() != Some(&progress) => {
                let event = DrainEvent::Draining(progress.clone());
                output.print(&event, || event.describe())?;
                last = Some(progress);
            }
            DrainStatus::There(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if let Some(last) = last {
        let event = DrainEvent::NotDrained(last);
        output.print(&event, || event.describe())?;
    }
    Ok(Exit::NOT_DONE)
}

/// Returns an event that lists the objects on the server `node`. Returns `None` if the server has
/// no objects or cannot be queried.
async fn unreachable_objects(endpoints: &[String], node: &str) -> Option<DrainEvent> {
    let address = address_of(endpoints, node).await?;
    let mut operator = contact::open(&address).await.ok()?;
    let status = operator.ask(Query::Status).await;
    operator.close().await;
    let Ok(Answer::Status(status)) = status else {
        return None;
    };
    let keeps_objects = status
        .counters
        .iter()
        .find(|(name, _)| name == KEEPS_OBJECTS);
    if keeps_objects.is_some_and(|(_, value)| *value == 0) {
        return None;
    }
    let admin = object_admin(&[address]).await.ok()?;
    let status = admin.database_status(node, NAMES_SHOWN).await;
    let (objects, keys) = match status.map_err(|error| maintenance_failure(node, error)) {
        Ok(status) if status.objects == 0 => return None,
        Ok(status) => (Some(status.objects), status.keys),
        // An older server's status does not show whether it stores objects. If it does, it rejects
        // this query with a protocol error.
        Err(failure) if keeps_objects.is_none() && failure.exit != Exit::PROTOCOL => return None,
        Err(_) => (None, Vec::new()),
    };
    let names = keys.iter().map(|key| format!("{node}:{}", readable(key)));
    Some(DrainEvent::ObjectsUnreachable {
        node: node.into(),
        objects,
        names: names.collect(),
    })
}

/// Returns the address of the server `node`, according to the first endpoint that responds.
async fn address_of(endpoints: &[String], node: &str) -> Option<String> {
    let (address, mut operator) = contact::open_first(&addresses(endpoints).ok()?)
        .await
        .ok()?;
    let members = contact::members(&mut operator).await;
    operator.close().await;
    let members = members.ok()?;
    if members.node == node {
        return Some(address);
    }
    let view = members.view?;
    let member = view.members().iter().find(|it| it.name == node.as_bytes());
    member.map(|member| member.address.clone())
}

/// Polls the server, and adds the other members of its view to `others`. If the server does not
/// respond, checks whether those members still have it in their view.
async fn drain_status(address: &str, others: &mut Vec<String>, node: &str) -> DrainStatus {
    if let Some((progress, view)) = ask(address, node).await {
        let is_member = view.role == NodeRole::Member;
        let members = view.view.as_ref().filter(|_| is_member);
        for member in members.map_or(&[][..], |view| view.members()) {
            if member.name != node.as_bytes() && !others.contains(&member.address) {
                others.push(member.address.clone());
            }
        }
        return DrainStatus::There(progress);
    }
    for other in others {
        if let Ok(mut operator) = contact::open(other).await {
            let view = contact::members(&mut operator).await;
            operator.close().await;
            let Ok(view) = view else { continue };
            let members = view.view.as_ref().map_or(&[][..], |view| view.members());
            if members.iter().any(|member| member.name == node.as_bytes()) {
                return DrainStatus::There(LocksLeft {
                    node: node.into(),
                    standing: "gone",
                    loans: 0,
                    holds: 0,
                    standing_in_words: "stopped, but still in the other members' view",
                });
            }
            return DrainStatus::Gone;
        }
    }
    DrainStatus::Gone
}

async fn ask(address: &str, node: &str) -> Option<(LocksLeft, MembersView)> {
    let mut operator = contact::open(address).await.ok()?;
    let view = contact::members(&mut operator).await;
    let status = operator.ask(Query::Status).await;
    operator.close().await;
    // A different server may now be listening on this address.
    let view = view.ok().filter(|view| view.node == node)?;
    let Ok(Answer::Status(status)) = status else {
        return None;
    };
    let count = |name: &str| {
        let counter = status.counters.iter().find(|(counter, _)| counter == name);
        counter.map_or(0, |(_, count)| *count)
    };
    let progress = LocksLeft {
        node: node.into(),
        standing: node_state(view.standing),
        loans: count("loans"),
        holds: count("holds"),
        standing_in_words: describe_state(view.standing),
    };
    Some((progress, view))
}

impl DrainEvent {
    fn describe(&self) -> String {
        match self {
            Self::ObjectsUnreachable {
                node,
                objects,
                names,
            } => {
                let count = objects.map_or_else(String::new, |count| format!("{count} "));
                let mut names = names.clone();
                if objects.is_none_or(|count| count > names.len() as u64) {
                    names.push(format!("all of {node}:*"));
                }
                escape_text(&format!(
                    "{node}: its {count}objects are not handed over, and are unreachable until it \
                     runs again on its data directory: {}",
                    names.join(", ")
                ))
            }
            Self::Draining(progress) => progress.describe(),
            Self::Drained { node, clean: true } => {
                format!("{}: drained, all locks were returned", escape_text(node))
            }
            Self::Drained { node, .. } => format!(
                "{}: stopped at the timeout with locks still in use; they expire with their leases",
                escape_text(node)
            ),
            Self::NotDrained(progress) => format!(
                "timed out before the server stopped: {}",
                progress.describe()
            ),
        }
    }
}

impl LocksLeft {
    fn describe(&self) -> String {
        let Self {
            node, loans, holds, ..
        } = self;
        let node = escape_text(node);
        let node_state = self.standing_in_words;
        let loans = plural(loans, "loan", "loans");
        format!("{node}: {node_state}; {loans} outstanding, {holds} held by the server itself")
    }
}
