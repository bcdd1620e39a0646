//! A client for one command.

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

/// Who does not want to wait for a lock still waits so long for a server.
const CONNECT_LEAST: Duration = Duration::from_secs(1);
/// And so long at most.
const CONNECT_MOST: Duration = Duration::from_secs(5);

/// After so long without a session, the servers are asked for the reason.
const LOOK_AFTER: Duration = Duration::from_secs(1);
/// That takes no longer.
const LOOK_MAX: Duration = Duration::from_secs(1);

/// Connects to the first of `endpoints` that answers, under a name of its own.
pub(crate) async fn connect_as(endpoints: &[String], name: String) -> Result<Client, Failure> {
    let quiet = Output::new(false).quiet();
    connect(builder(endpoints)?.name(name), endpoints, quiet).await
}

/// The same, for as long as the locks may be waited for. Where that takes a moment, people are told why.
///
/// A cluster that was reset admits no clients for a while, but is certain to return. Connecting is
/// then repeated for the whole time that the command may wait.
pub(crate) async fn connect_for(
    endpoints: &[String],
    wanted: &ModeArgs,
    output: Output,
) -> Result<Client, Failure> {
    let timeout = match wanted.wait {
        _ if wanted.nonblock => CONNECT_LEAST,
        Some(wait) => wait.clamp(CONNECT_LEAST, CONNECT_MOST),
        None => CONNECT_MOST,
    };
    let is_brief = timeout == CONNECT_LEAST;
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

/// A suspended server opens no session, but tells operators why.
async fn connect(
    builder: ClientBuilder,
    endpoints: &[String],
    output: Output,
) -> Result<Client, Failure> {
    let addresses = addresses(endpoints)?;
    let mut connecting = pin!(builder.connect());
    let has_answered = Cell::new(false);
    let mut looking = pin!(async {
        tokio::time::sleep(LOOK_AFTER).await;
        let found = tokio::time::timeout(LOOK_MAX, find_suspension(&addresses)).await;
        has_answered.set(matches!(found, Ok(Ok(_))));
        found.unwrap_or(Ok(None))
    });
    let (connected, found) = tokio::select! {
        connected = &mut connecting => match connected {
            Err(error) if !is_for_good(&error) => (Err(error), looking.await),
            connected => (connected, Ok(None)),
        },
        found = &mut looking => {
            if let Some(why) = found.as_ref().map_or_else(|failure| Some(&failure.error), Option::as_ref) {
                output.notice("rmctl", &format!("trying again for some seconds: {why}"));
            }
            (connecting.await, found)
        }
    };
    match (connected, found) {
        (Err(error), Ok(Some(why))) if !is_for_good(&error) => {
            let hint = "'rmctl doctor' tells what is wrong; once that is mended, the server lends again by itself";
            Err(Failure::new(Exit::UNAVAILABLE, why).hint(hint))
        }
        (Err(ConnectError::Unreachable { last, .. }), _) if has_answered.get() => {
            let error =
                format_args!("the server is running, but opened no session in time: {last}");
            let hint =
                "it may be joining its cluster: try again in a few seconds, or ask 'rmctl doctor'";
            Err(Failure::new(Exit::UNAVAILABLE, error).hint(hint))
        }
        (connected, _) => Ok(connected?),
    }
}

/// Returns whether trying again is of no use.
fn is_for_good(error: &ConnectError) -> bool {
    !matches!(error, ConnectError::Unreachable { .. }) && !error.may_pass()
}

fn builder(endpoints: &[String]) -> Result<ClientBuilder, Failure> {
    let endpoints = addresses(endpoints)?;
    Ok(endpoints
        .into_iter()
        .fold(Client::builder(), ClientBuilder::endpoint)
        .transport(transport().clone()))
}
