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
    let mut is_first = true;
    for address in &addresses {
        match ask(address).await {
            Ok(status) => {
                let gap = if std::mem::take(&mut is_first) {
                    ""
                } else {
                    "\n"
                };
                let line = StatusLine::new(address, &status);
                output.print(&line, || format!("{gap}{}", describe(&status)))?;
            }
            Err(failure) if addresses.len() == 1 => return Err(failure),
            Err(failure) => {
                output.fail("rmctl", &failure);
                failed = Some(failure.exit);
            }
        }
    }
    Ok(failed.unwrap_or(Exit::OK))
}

async fn ask(address: &str) -> Result<StatusView, Failure> {
    let mut operator = contact::open(address).await?;
    let answer = operator.ask(Query::Status).await;
    operator.close().await;
    match answer? {
        Answer::Status(status) => Ok(status),
        _ => Err(contact::not_understood()),
    }
}
