//! Checks that all addresses lead to one lock service.
//!
//! A host name can have several addresses, and a proxy can choose a server for each connection. The
//! check therefore connects to every address of each endpoint repeatedly.

use std::collections::BTreeSet;
use std::time::Duration;

use rm_core::inspect::{Answer, MembersView, NodeRole, Query};
use rm_core::view::View;
use rm_node::internal::TransportExt as _;
use rm_node::internal::task::TaskSet;
use rm_node::{Operator, Transport};

use super::finding::{Finding, Severity};
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, escape_text};
use crate::remote::contact::{TIMEOUT, look_up};
use crate::remote::endpoints::{addresses, transport};
use crate::remote::servers::HOPS_MAX;

/// Number of connections per address. A proxy that chooses between two servers at random hides one
/// of them once in 32,768 checks.
const CONNECTIONS: usize = 16;

/// How long [`find_second`] waits for each endpoint.
const BRIEF_TIMEOUT: Duration = Duration::from_secs(1);

/// Fails if `endpoints` lead to more than one lock service. A command calls this before it reports
/// success for a free lock, which may be held at the second service.
pub(crate) async fn require_one(endpoints: &[String]) -> Result<(), Failure> {
    match find_second(endpoints).await? {
        Some(found) => Err(Failure::new(Exit::USAGE, escape_text(&found.text)).hint(found.advice)),
        None => Ok(()),
    }
}

/// Returns a description of the lock services if `endpoints` lead to more than one.
pub(crate) async fn describe_second(endpoints: &[String]) -> Result<Option<String>, Failure> {
    Ok(find_second(endpoints).await?.map(|found| found.text))
}

/// Prints a notice if `endpoints` lead to more than one lock service.
pub(crate) async fn notice_second(endpoints: &[String], output: Output) -> Result<(), Failure> {
    if let Some(found) = find_second(endpoints).await? {
        output.notice("rmctl", &escape_text(&found.text));
    }
    Ok(())
}

/// Returns a finding if `endpoints` lead to more than one lock service, directly or through relays.
/// Ignores slow endpoints.
async fn find_second(endpoints: &[String]) -> Result<Option<Finding>, Failure> {
    let mut next = addresses(endpoints)?;
    let (mut asked, mut servers) = (BTreeSet::new(), Vec::new());
    for _ in 0..=HOPS_MAX {
        let mut surveys = TaskSet::default();
        for endpoint in next {
            if asked.insert(endpoint.clone()) {
                surveys.spawn(async move {
                    let answers = tokio::time::timeout(BRIEF_TIMEOUT, survey(&[endpoint])).await;
                    answers.unwrap_or_default()
                });
            }
        }
        let mut answers = surveys.join_all().await.concat();
        answers.retain(|answer| !servers.iter().any(|relay| is_ignored_by(relay, answer)));
        next = creditors(&answers);
        servers.extend(answers);
    }
    Ok(check(servers.iter()))
}

/// Returns `true` if `relay` borrows from a cluster, and `server` belongs to another service. Such
/// a relay grants no lock of that service.
fn is_ignored_by(relay: &MembersView, server: &MembersView) -> bool {
    let views = relay.view.as_ref().zip(server.view.as_ref());
    relay.role == NodeRole::Relay
        && views.is_some_and(|(own, other)| own.members().len() > 1 && own.has_other_origin(other))
}

/// Returns the answers of all servers that can be reached through `endpoints`.
pub(super) async fn survey(endpoints: &[String]) -> Vec<MembersView> {
    let mut surveys = TaskSet::default();
    for endpoint in endpoints {
        let endpoint = endpoint.clone();
        surveys.spawn(async move {
            look_up(&endpoint).await;
            let routes = tokio::time::timeout(TIMEOUT, transport().routes_to(&endpoint)).await;
            let mut queries = TaskSet::default();
            for (_, route) in routes.unwrap_or_default() {
                queries.spawn(ask_repeatedly(route, endpoint.clone()));
            }
            queries.join_all().await.concat()
        });
    }
    surveys.join_all().await.concat()
}

/// Returns the endpoints from which the relays among `servers` borrow.
pub(super) fn creditors(servers: &[MembersView]) -> Vec<String> {
    let endpoints = servers
        .iter()
        .flat_map(|it| it.creditor.split_terminator(','));
    BTreeSet::from_iter(endpoints)
        .into_iter()
        .map(String::from)
        .collect()
}

async fn ask_repeatedly(route: Transport, endpoint: String) -> Vec<MembersView> {
    let mut answers = Vec::new();
    for _ in 0..CONNECTIONS {
        let Ok(mut operator) = Operator::connect_over(&route, &endpoint, TIMEOUT).await else {
            break;
        };
        let Ok(Answer::Members(members)) = operator.ask(Query::Members).await else {
            break;
        };
        answers.push(*members);
        operator.close().await;
    }
    answers
}

/// Returns a failure if `servers` belong to more than one lock service.
pub(super) fn check<'a>(servers: impl Iterator<Item = &'a MembersView>) -> Option<Finding> {
    let mut standalone = BTreeSet::new();
    let mut clusters: Vec<(&String, &View)> = Vec::new();
    for server in servers {
        match (server.role, &server.view) {
            (NodeRole::Standalone, _) => drop(standalone.insert((&server.node, server.reg))),
            (NodeRole::Member, Some(view)) => {
                let mut known = clusters.iter();
                if known.all(|(_, other)| view.is_of_other_service(other)) {
                    clusters.push((&server.node, view));
                }
            }
            _ => {}
        }
    }
    (standalone.len() + clusters.len() > 1).then(|| {
        let kind = match clusters.len() {
            0 => "standalone",
            _ => "servers of different lock services",
        };
        let names = standalone.iter().map(|(name, _)| name.as_str());
        let names: Vec<_> = names
            .chain(clusters.iter().map(|(name, _)| name.as_str()))
            .collect();
        Finding::bad(
            Severity::Fail,
            if standalone.is_empty() {
                "view"
            } else {
                "cluster"
            },
            "all",
            format!(
                "{} are {kind}: each would lend the same lock",
                names.join(" and ")
            ),
            "put only one of them behind each name, proxy and list of endpoints, or join the \
             servers into one cluster with the same --coordinator and --cluster",
        )
    })
}
