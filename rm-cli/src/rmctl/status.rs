//! `rmctl status`: shows the state of each server.

use rm_core::inspect::{Answer, Query, StatusView};

use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;
use crate::remote::contact;
use crate::remote::endpoints::addresses;
use crate::report::status::{StatusLine, describe};

/// Queries every endpoint. An unreachable server is reported as an error and sets the exit code
/// to 75.
pub(crate) async fn run(endpoints: &[String], output: Output) -> Result<Exit, Failure> {
    let addresses = addresses(endpoints)?;
    let mut failed = None;
    let mut gap = "";
    for address in &addresses {
        match ask(address).await {
            Ok((status, awaited)) => {
                let line = StatusLine::new(address, &status);
                output.print(&line, || format!("{gap}{}", describe(&status)))?;
                gap = "\n";
                if let Some(awaited) = awaited {
                    output.notice(&awaited);
                }
            }
            Err(failure) if addresses.len() == 1 => return Err(failure),
            Err(failure) => {
                output.fail(&failure);
                failed = Some(failure.exit);
            }
        }
    }
    Ok(failed.unwrap_or(Exit::OK))
}

/// Returns a server's status, and the clients that its grace period waits for.
async fn ask(address: &str) -> Result<(StatusView, Option<String>), Failure> {
    let mut operator = contact::open(address).await?;
    let answer = operator.ask(Query::Status).await;

    // The status is useful without the names, so a failure of this query is ignored.
    let mut awaited = None;
    if matches!(&answer, Ok(Answer::Status(status)) if !status.grace.is_zero())
        && let Ok(members) = contact::members(&mut operator).await
    {
        awaited = contact::awaited_clients(&members);
    }

    operator.close().await;
    match answer? {
        Answer::Status(status) => Ok((status, awaited)),
        _ => Err(contact::not_understood()),
    }
}
