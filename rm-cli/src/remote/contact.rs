//! Operator connections, over which `rmctl` sends queries and administrative commands to individual
//! servers.

use std::sync::Arc;
use std::time::Duration;

use rm_core::command::{Action, Command, Outcome};
use rm_core::inspect::{Answer, MembersView, NodeRole, Query};
use rm_core::view::View;
use rm_node::internal::{
    OperatorExt as _, TransportExt as _, WarningKind, first_success, host_name,
};
use rm_node::{InspectError, Operator, Transport};

use super::endpoints::transport;
use crate::io::exit::{Exit, Failure};
use crate::io::output::escape_text;

/// Timeout for a server's response.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of creditors to follow up the tree. A longer chain indicates a cycle.
pub(super) const RELAYS_MAX: usize = 8;
/// Timeout for a host name lookup. The system resolver waits 5 s for each name server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of servers to try when a command is redirected. More redirects indicate a loop.
const HOPS_MAX: usize = 4;

/// Waits for the lookup of a host name, so that a slow name server does not use up the timeout of
/// the connection that follows. That connection reuses the result and reports any error.
pub(crate) async fn look_up(address: &str) {
    let _ = tokio::time::timeout(LOOKUP_TIMEOUT, transport().routes_to(address)).await;
}

/// Connects to one server.
pub(crate) async fn open(address: &str) -> Result<Operator, Failure> {
    look_up(address).await;
    Ok(Operator::connect_over(transport(), address, TIMEOUT).await?)
}

/// Connects to the first of `addresses` that responds. Returns that address and the connection.
///
/// The attempts overlap, so that the address of a dead machine does not cost a full timeout.
pub(crate) async fn open_first(addresses: &[String]) -> Result<(String, Operator), Failure> {
    let mut attempts = Vec::new();
    for address in addresses {
        attempts.push(async move { Ok((address.clone(), open(address).await?)) });
    }

    first_success(attempts).await.map_err(last_failure)
}

/// Returns the failure of the last attempt to connect.
fn last_failure(mut failures: Vec<Failure>) -> Failure {
    let last = failures.pop();
    last.unwrap_or_else(|| Failure::usage("no address was given"))
}

/// Returns the server's state and its view of its cluster. A relay belongs to no cluster.
/// Only a caller that may inspect the server gets the coordinator's state.
pub(crate) async fn members(operator: &mut Operator) -> Result<MembersView, Failure> {
    match operator.ask_about_locks(Query::Members).await? {
        Answer::Members(members) => Ok(without_creditors_view(*members)),
        _ => Err(not_understood()),
    }
}

/// Returns the state of the server at `address`, if it accepts a new connection within `limit`.
pub(crate) async fn probe(via: &Transport, address: &str, limit: Duration) -> Option<MembersView> {
    let mut operator = Operator::connect_over(via, address, limit).await.ok()?;
    let answer = operator.ask(Query::Members).await;
    operator.close().await;

    match answer {
        Ok(Answer::Members(members)) => Some(*members),
        _ => None,
    }
}

/// Removes the view from the answer of a relay, where the view only identifies the lock service.
pub(crate) fn without_creditors_view(mut members: MembersView) -> MembersView {
    if members.role == NodeRole::Relay {
        members.view = None;
    }
    members
}

/// Connects to the lock service from which `relay` borrows. Returns the connection, and the
/// addresses to try for that service.
pub(super) async fn open_creditor(
    relay: &mut Operator,
    configured: &str,
) -> Result<(Operator, Vec<String>), Failure> {
    // The relay stays with its cluster even if its configured addresses now lead elsewhere.
    let known = view_of(relay).await;
    let members = known.iter().flat_map(|view| view.members());
    let is_cluster = known.as_ref().is_some_and(|view| !view.is_standalone());
    let mut addresses: Vec<String> = configured.split(',').map(String::from).collect();
    if is_cluster {
        let mut others = Vec::from_iter(members.map(|member| member.address.clone()));
        others.retain(|address| !addresses.contains(address));
        addresses.extend(others);
    }

    let (known, mut attempts) = (known.as_deref(), Vec::new());
    for (index, address) in addresses.iter().enumerate() {
        attempts.push(async move { Ok((open_member(address, known).await?, index)) });
    }

    let (operator, index) = first_success(attempts).await.map_err(last_failure)?;
    Ok((operator, addresses.split_off(index)))
}

/// Sends a command to the first server that responds, and follows redirects to other servers.
/// Returns the outcome and the connection to the server that executed the command.
pub(crate) async fn order(
    addresses: &[String],
    action: Action,
    reason: &str,
) -> Result<(Outcome, Operator), Failure> {
    let command = Command {
        action,
        reason: reason.into(),
        by: me(),
    };
    let (_, mut operator) = open_first(addresses).await?;
    for _ in 0..HOPS_MAX {
        let outcome = operator.order(command.clone()).await;
        match outcome.map_err(unanswered_command)? {
            Outcome::Elsewhere {
                node,
                address: next,
            } => {
                let view = view_of(&mut operator).await;
                operator.close().await;
                operator = open_member(&next, view.as_deref())
                    .await
                    .map_err(|failure| {
                        let node = escape_text(&node);
                        failure.hint(format!("the command must be sent to {node} at {next}"))
                    })?;
            }
            Outcome::Refused { text } => {
                return Err(Failure::unavailable(escape_text(&text)));
            }
            // `NotAllowed` is not expected here, because the operator connection reports it as an
            // error.
            Outcome::Unknown | Outcome::NotAllowed { .. } => return Err(not_understood()),
            outcome @ (Outcome::Draining | Outcome::Released { .. }) => {
                return Ok((outcome, operator));
            }
        }
    }
    let error = "the servers keep redirecting the command to each other, because their views currently differ";
    Err(Failure::unavailable(error).hint("try again in a few seconds"))
}

/// Describes a failure that happened after a command was sent.
fn unanswered_command(error: InspectError) -> Failure {
    match error {
        InspectError::NotAllowed { .. } => error.into(),
        _ => Failure::from(error)
            .hint("the command may have taken effect, so check the state before you repeat it"),
    }
}

/// Connects to `address`, which a server with the view `known` has named as a member's address.
/// Fails if another lock service answers there.
pub(super) async fn open_member(address: &str, known: Option<&View>) -> Result<Operator, Failure> {
    let mut operator = open(address).await?;
    let theirs = view_of(&mut operator).await;
    if (known.zip(theirs)).is_some_and(|(known, theirs)| known.has_other_origin(&theirs)) {
        operator.close().await;
        let error = format!("another lock service answers at {}", escape_text(address));
        return Err(Failure::unavailable(error));
    }
    Ok(operator)
}

/// Returns the view of the server's lock service, unless the server has none or does not show it to
/// this caller.
async fn view_of(operator: &mut Operator) -> Option<Arc<View>> {
    match operator.ask_about_locks(Query::Members).await {
        Ok(Answer::Members(members)) => members.view,
        _ => None,
    }
}

/// Returns the failure for a response that does not match the query.
pub(crate) fn not_understood() -> Failure {
    Failure::new(Exit::PROTOCOL, "the server does not understand the query").hint(
        "the server may be older than rmctl: compare 'rmctl --version' with the version in \
     'rmctl status'",
    )
}

/// Returns `user@host`, which identifies the sender of a command.
fn me() -> String {
    let user = std::env::var("USER").or_else(|_| std::env::var("LOGNAME"));
    let user = user.unwrap_or_else(|_| format!("uid {}", rustix::process::getuid().as_raw()));
    format!("{user}@{}", host_name())
}

/// Returns the server's warning that names the clients for whose claims it withholds locks.
pub(crate) fn awaited_clients(view: &MembersView) -> Option<String> {
    let mut warnings = view.coordinator.warnings.iter();
    let warning =
        warnings.find(|warning| WarningKind::of(warning) == WarningKind::AwaitedClients)?;
    Some(escape_text(warning))
}

/// Queries the cluster's members, and then closes the connection.
pub(crate) async fn members_once(mut operator: Operator) -> Result<MembersView, Failure> {
    let answer = members(&mut operator).await;
    operator.close().await;
    answer
}
