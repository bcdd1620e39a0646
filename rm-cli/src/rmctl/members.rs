//! `rmctl members`: shows the cluster as seen by the first server that responds.

use rm_core::inspect::{Answer, Query};

use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;
use crate::remote::contact;
use crate::remote::endpoints::addresses;
use crate::report::members::{MembersLine, describe};

pub(crate) async fn run(endpoints: &[String], output: Output) -> Result<Exit, Failure> {
    let addresses = addresses(endpoints)?;
    let (address, mut operator) = contact::open_first(&addresses).await?;
    let answer = operator.ask(Query::Members).await;
    operator.close().await;
    let Answer::Members(view) = answer? else {
        return Err(contact::not_understood());
    };

    let view = contact::without_creditors_view(*view);
    output.print(&MembersLine::new(&address, &view), || describe(&view))?;
    Ok(Exit::OK)
}
