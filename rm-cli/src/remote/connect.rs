//! Connects a command's client to a server.

use std::cell::Cell;
use std::pin::pin;
use std::time::{Duration, Instant};

use rm_core::coordination::LOST_PAST;
use rm_node::error::ConnectError;
use rm_node::internal::ConnectErrorExt as _;
use rm_node::{Client, ClientBuilder};

use super::endpoints::{addresses, transport};
use super::servers::find_suspension;
use crate::args::ModeArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;

/// Minimum connection timeout, which applies even if the command does not wait for locks.
const CONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// Maximum connection timeout.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// How long to wait for a session before querying the servers for the cause of the delay.
const DIAGNOSE_AFTER: Duration = Duration::from_secs(1);
/// Timeout for the query that asks the servers why connecting is slow.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects to the first of `endpoints` that responds, using `name` as the node name.
pub(crate) async fn connect_as(endpoints: &[String], name: String) -> Result<Client, Failure> {
    let quiet = Output::new(false).quiet();
    connect(builder(endpoints)?.name(name), endpoints, quiet).await
}

/// Connects with a timeout derived from how long `wanted` allows waiting for locks. If connecting
/// is slow, prints a notice with the reason.
///
/// After its state is reset, a cluster refuses clients for a while, but is certain to admit them
/// later. In that case, this function retries for as long as the command may wait for locks.
pub(crate) async fn connect_for(
    endpoints: &[String],
    wanted: &ModeArgs,
    output: Output,
) -> Result<Client, Failure> {
    let timeout = match wanted.wait {
        _ if wanted.nonblock => CONNECT_TIMEOUT_MIN,
        Some(wait) => wait.clamp(CONNECT_TIMEOUT_MIN, CONNECT_TIMEOUT_MAX),
        None => CONNECT_TIMEOUT_MAX,
    };
    let is_brief = timeout == CONNECT_TIMEOUT_MIN;
    let mut output = if is_brief { output.quiet() } else { output };
    let began = Instant::now();
    loop {
        let builder = builder(endpoints)?.connect_timeout(timeout);
        let connected = connect(builder, endpoints, output).await;
        let is_reset = (connected.as_ref()).is_err_and(|it| it.error.contains(LOST_PAST));
        let has_time = !wanted.nonblock && wanted.wait.is_none_or(|wait| began.elapsed() < wait);
        if !(is_reset && has_time) {
            return connected;
        }
        output = output.quiet();
    }
}

/// Connects the client. If that is slow, also asks the server for the cause, because a suspended
/// server opens no sessions but still answers operator queries.
async fn connect(
    builder: ClientBuilder,
    endpoints: &[String],
    output: Output,
) -> Result<Client, Failure> {
    let addresses = addresses(endpoints)?;
    let mut connecting = pin!(builder.connect());
    let has_answered = Cell::new(false);
    let mut looking = pin!(async {
        tokio::time::sleep(DIAGNOSE_AFTER).await;
        let found = tokio::time::timeout(DIAGNOSIS_TIMEOUT, find_suspension(&addresses)).await;
        has_answered.set(matches!(found, Ok(Ok(_))));
        found.unwrap_or(Ok(None))
    });
    let (connected, found) = tokio::select! {
        connected = &mut connecting => match connected {
            Err(error) if !is_permanent(&error) => (Err(error), looking.await),
            connected => (connected, Ok(None)),
        },
        found = &mut looking => {
            if let Some(why) = found.as_ref().map_or_else(|failure| Some(&failure.error), Option::as_ref) {
                output.notice("rmctl", &format!("retrying for a few seconds: {why}"));
            }
            (connecting.await, found)
        }
    };
    match (connected, found) {
        (Err(error), Ok(Some(why))) if !is_permanent(&error) => {
            let hint = "run 'rmctl doctor' to find the cause; once it is fixed, the server resumes \
             automatically";
            Err(Failure::new(Exit::UNAVAILABLE, why).hint(hint))
        }
        (Err(ConnectError::Unreachable { last, .. }), _) if has_answered.get() => {
            let error =
                format_args!("the server is running, but did not open a session in time: {last}");
            let hint =
                "it may be joining its cluster: try again in a few seconds, or run 'rmctl doctor'";
            Err(Failure::new(Exit::UNAVAILABLE, error).hint(hint))
        }
        (connected, _) => Ok(connected?),
    }
}

/// Returns `true` if the error is permanent, so that retrying cannot help.
fn is_permanent(error: &ConnectError) -> bool {
    !matches!(error, ConnectError::Unreachable { .. }) && !error.may_pass()
}

fn builder(endpoints: &[String]) -> Result<ClientBuilder, Failure> {
    let endpoints = addresses(endpoints)?;
    Ok(endpoints
        .into_iter()
        .fold(Client::builder(), ClientBuilder::endpoint)
        // A command under a lock may outlive this process.
        .reclaim_on_exit(false)
        .transport(transport().clone()))
}
