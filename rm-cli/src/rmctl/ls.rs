//! `rmctl ls`: lists the locks that are held, cached or waited for.

use std::os::unix::ffi::OsStringExt as _;

use rm_core::inspect::Summary;

use super::doctor::services;
use crate::args::LsArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{self, Columns, Output, escape_text, readable};
use crate::remote::merge::Merge;
use crate::remote::servers::Servers;
use crate::report::resource::SummaryLine;

/// The column headers of `ls`.
const HEADER: [&str; 5] = ["NAME", "TYPE", "CLIENTS", "WAITING", "HELD BY SERVER"];

pub(crate) async fn run(
    endpoints: &[String],
    args: LsArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let prefix = args.prefix.unwrap_or_default().into_vec();
    let mut servers = Servers::open(endpoints, output).await?;
    let done = list(endpoints, &mut servers, &prefix, output).await;
    servers.warn_of_caveats(output).await;
    servers.close().await;
    done
}

async fn list(
    endpoints: &[String],
    servers: &mut Servers,
    prefix: &[u8],
    output: Output,
) -> Result<Exit, Failure> {
    let mut merge = Merge::new(servers.each().map(|server| &mut server.asked), prefix);
    let mut page = merge.next().await?;
    if page.is_empty() && !output.is_json() {
        output.notice("rmctl", "no matching lock is held, cached or waited for");
        services::notice_second(endpoints, output).await?;
    }
    let mut table = vec![HEADER.map(String::from).to_vec()];
    let mut columns = Columns::default();
    while !page.is_empty() {
        if output.is_json() {
            for summary in &page {
                output::line(&output::json(&SummaryLine::from(summary)))?;
            }
        } else {
            table.extend(rows(&page));
            columns.fit(&table);
            // Include buffered rows, so that the columns rarely need to widen mid-listing.
            columns.fit(&rows(merge.ahead()));
            output::line(&columns.table(&table))?;
            table.clear();
        }
        page = merge.next().await?;
    }

    // A lock that moved between two pages may be on neither server's list.
    if servers.is_stale().await? {
        let error = "the list may be incomplete, because a server joined, left or restarted";
        return Err(Failure::new(Exit::UNAVAILABLE, error).hint("run the command again"));
    }
    Ok(Exit::OK)
}

fn rows<'a>(page: impl IntoIterator<Item = &'a Summary>) -> Vec<Vec<String>> {
    let rows = page.into_iter().map(|summary| {
        vec![
            readable(summary.key.as_bytes()),
            escape_text(&summary.type_name),
            summary.debtors.to_string(),
            summary.waiting.to_string(),
            summary.holds.to_string(),
        ]
    });
    rows.collect()
}
