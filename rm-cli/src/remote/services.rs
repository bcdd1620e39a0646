//! Checks that all addresses lead to one lock service.
//!
//! A host name can have several addresses, and a proxy can choose a server for each connection. The
//! check therefore connects to every address of each endpoint repeatedly.

use std::collections::BTreeSet;
use std::time::Duration;

use rm_core::inspect::{MembersView, NodeRole};
use rm_core::view::View;
use rm_node::Transport;
use rm_node::error::ConnectError;
use rm_node::internal::TransportExt as _;
use rm_node::internal::task::TaskSet;
use tokio::time::timeout;

use super::contact::{RELAYS_MAX, TIMEOUT, look_up, probe};
use super::endpoints::{addresses, transport};
use crate::io::exit::Failure;
use crate::io::output::{Output, escape_text, join};

/// The remedy for [`SeveralServices`].
pub(crate) const ADVICE: &str = "put only one of them behind each name, proxy and list of \
    endpoints, or join the servers into one cluster with the same --coordinator and --cluster";

/// Number of connections per address. A proxy that chooses between two servers at random hides one
/// of them once in 32,768 checks.
const CONNECTIONS: usize = 16;

/// The time limits for the survey of one address.
#[derive(Clone, Copy)]
struct SurveyLimits {
    /// The limit for the first answer.
    first: Duration,
    /// The limit for all further answers together.
    further: Duration,
}

impl SurveyLimits {
    /// The limits for a report that a lock is free. Each server gets the usual time to respond.
    const VERDICT: Self = Self {
        first: TIMEOUT,
        further: Duration::from_secs(1),
    };
    /// The limits of the doctor, which relies on the timeouts of the individual queries.
    const NONE: Self = Self {
        first: Duration::MAX,
        further: Duration::MAX,
    };
}

/// The result of following a list of endpoints, directly and through relays.
#[derive(Default)]
struct ServiceSurvey {
    servers: Vec<MembersView>,
    /// The endpoints from which no answer has arrived.
    unanswered: BTreeSet<String>,
}

/// Servers that would each lend the same lock.
pub(crate) struct SeveralServices {
    /// Whether one of the servers is standalone.
    pub(crate) has_standalone: bool,
    /// A sentence that names the servers.
    pub(crate) text: String,
}

/// Returns a failure to report if `endpoints` lead to more than one lock service.
///
/// An endpoint that does not answer can be a dead member or an unresponsive second service. A dead
/// member must not fail a command, so such an endpoint causes only a notice.
pub(super) async fn find_second(
    endpoints: &[String],
    output: Output,
) -> Result<Option<Failure>, Failure> {
    let survey = ServiceSurvey::of(endpoints, SurveyLimits::VERDICT).await?;
    for endpoint in survey.unidentified() {
        let text = format!(
            "{} did not answer; if it belongs to another lock service, the lock may be held there",
            escape_text(endpoint)
        );
        output.notice(&text);
    }

    let found = check(survey.servers.iter());
    Ok(found.map(|found| Failure::usage(escape_text(&found.text)).hint(ADVICE)))
}

/// Fails unless at least half of `endpoints` lead to the standalone server that has answered at
/// `reached`. A stray server would otherwise report the locks of the real service as free.
pub(super) async fn confirm_standalone(
    endpoints: &[String],
    reached: String,
    server: &MembersView,
) -> Result<(), Failure> {
    let endpoints = BTreeSet::from_iter(endpoints);
    let mut missing = endpoints.len().div_ceil(2).saturating_sub(1);
    if missing == 0 {
        return Ok(());
    }

    let mut probes = TaskSet::default();
    for endpoint in endpoints.into_iter().filter(|it| **it != reached) {
        let endpoint = endpoint.clone();
        probes.spawn(async move { probe(transport(), &endpoint, TIMEOUT).await });
    }

    let is_same = |other: &MembersView| (&other.node, other.reg) == (&server.node, server.reg);
    while let Some(Ok(answer)) = probes.join_next().await {
        missing -= usize::from(answer.as_ref().is_some_and(is_same));
        if missing == 0 {
            return Ok(());
        }
    }
    Err(ConnectError::StrayServer { endpoint: reached }.into())
}

impl ServiceSurvey {
    async fn of(endpoints: &[String], limits: SurveyLimits) -> Result<Self, Failure> {
        let mut next = addresses(endpoints)?;
        let (mut asked, mut survey) = (BTreeSet::new(), Self::default());
        for _ in 0..=RELAYS_MAX {
            let mut queries = TaskSet::default();
            for endpoint in next {
                if asked.insert(endpoint.clone()) {
                    queries.spawn(async move { (ask_routes(&endpoint, limits).await, endpoint) });
                }
            }

            let mut answers = Vec::new();
            for (arrived, endpoint) in queries.join_all().await {
                if arrived.is_empty() {
                    survey.unanswered.insert(endpoint);
                }
                answers.extend(arrived);
            }

            let relays = &survey.servers;
            answers.retain(|answer| !relays.iter().any(|relay| is_ignored_by(relay, answer)));
            next = creditors(&answers);
            survey.servers.extend(answers);
        }
        Ok(survey)
    }

    /// Returns the endpoints that did not answer and that no view lists as a member's address.
    fn unidentified(&self) -> impl Iterator<Item = &String> {
        // If access rules or a firewall hide all servers, no endpoint stands out.
        let servers = &self.servers;
        let knows_service = servers.iter().any(|server| server.role != NodeRole::Relay);
        let views = servers.iter().filter_map(|server| server.view.as_deref());
        let members = views.flat_map(View::members);
        let listed: BTreeSet<_> = members.map(|member| &member.address).collect();

        let unanswered = self.unanswered.iter();
        unanswered.filter(move |endpoint| knows_service && !listed.contains(endpoint))
    }
}

/// Returns `true` if `relay` borrows from a cluster, and `server` belongs to another service. Such
/// a relay grants no lock of that service.
fn is_ignored_by(relay: &MembersView, server: &MembersView) -> bool {
    let views = relay.view.as_ref().zip(server.view.as_ref());
    relay.role == NodeRole::Relay
        && views.is_some_and(|(own, other)| own.members().len() > 1 && own.has_other_origin(other))
}

/// Returns the answers of all servers that can be reached through `endpoints`.
pub(crate) async fn survey(endpoints: &[String]) -> Vec<MembersView> {
    let surveys = endpoints.iter().cloned().map(|endpoint| async move {
        look_up(&endpoint).await;
        ask_routes(&endpoint, SurveyLimits::NONE).await
    });
    TaskSet::from_iter(surveys).join_all().await.concat()
}

/// Returns the endpoints from which the relays among `servers` borrow.
pub(crate) fn creditors(servers: &[MembersView]) -> Vec<String> {
    let lists = servers.iter().map(|server| &server.creditor);
    let endpoints = lists.flat_map(|list| list.split_terminator(','));
    Vec::from_iter(BTreeSet::from_iter(endpoints.map(String::from)))
}

/// Returns the answers that arrive from the addresses of `endpoint` within `limits`.
async fn ask_routes(endpoint: &str, limits: SurveyLimits) -> Vec<MembersView> {
    let routes = timeout(limits.first.min(TIMEOUT), transport().routes_to(endpoint)).await;
    let mut queries = TaskSet::default();
    for (_, route) in routes.unwrap_or_default() {
        queries.spawn(ask_repeatedly(route, endpoint.to_owned(), limits));
    }
    queries.join_all().await.concat()
}

async fn ask_repeatedly(
    route: Transport,
    endpoint: String,
    limits: SurveyLimits,
) -> Vec<MembersView> {
    let Ok(Some(first)) = timeout(limits.first, probe(&route, &endpoint, TIMEOUT)).await else {
        return Vec::new();
    };

    // The timeout ends the repetition, but the answers that have arrived still count.
    let mut answers = vec![first];
    let repetition = async {
        while answers.len() < CONNECTIONS
            && let Some(answer) = probe(&route, &endpoint, TIMEOUT).await
        {
            answers.push(answer);
        }
    };
    let _ = timeout(limits.further, repetition).await;
    answers
}

/// Describes the lock services of `servers`, if there is more than one.
pub(crate) fn check<'a>(servers: impl Iterator<Item = &'a MembersView>) -> Option<SeveralServices> {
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
        let names = standalone.iter().map(|(name, _)| name);
        let names = join(names.chain(clusters.iter().map(|(name, _)| name)), " and ");
        SeveralServices {
            has_standalone: !standalone.is_empty(),
            text: format!("{names} are {kind}: each would lend the same lock"),
        }
    })
}
