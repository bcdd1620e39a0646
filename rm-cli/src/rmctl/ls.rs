//! `rmctl ls`: lists the locks that are held, cached or waited for.

use std::os::unix::ffi::OsStringExt as _;

use rm_core::inspect::Summary;
use schemars::JsonSchema;
use serde::Serialize;
use unicode_width::UnicodeWidthStr as _;

use crate::args::LsArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{self, Output, escape_text, readable};
use crate::remote::merge::Merge;
use crate::remote::pages::Inspector;
use crate::remote::servers::{Scope, Servers};
use crate::report::resource::SummaryLine;
use crate::report::rows::Rows;

/// The column headers of `ls`.
const HEADER: [&str; 5] = [
    "NAME",
    "TYPE",
    "CLIENTS",
    "WAITING AT SERVER",
    "HELD BY SERVER",
];

/// One line of `ls` output.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "SummaryLine")]
pub(crate) struct LsLine<'a> {
    #[serde(flatten)]
    summary: SummaryLine,
    /// Reasons why the list may lack locks, as known at its start. Standard error has all reasons.
    doubts: &'a [String],
}

pub(crate) async fn run(
    endpoints: &[String],
    args: LsArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let prefix = args.prefix.unwrap_or_default().into_vec();
    let mut servers = Servers::open(endpoints, output).await?;
    let done = list(&mut servers, &prefix, output).await;
    servers.close().await;
    done
}

async fn list(servers: &mut Servers, prefix: &[u8], output: Output) -> Result<Exit, Failure> {
    let doubts = servers.doubts(Scope::Any).await?;
    let mut merge = Merge::new(servers.each().map(|server| &mut server.asked), prefix);
    let mut converter = Rows::new(prefix);
    let mut page = next_rows(&mut merge, &mut converter).await?;
    let is_empty = page.is_empty();

    let mut table = vec![HEADER.map(String::from).to_vec()];
    let mut widest = Vec::new();
    while !page.is_empty() {
        if output.is_json() {
            for summary in &page {
                let (summary, doubts) = (summary.into(), &doubts[..]);
                output::line(&output::json(&LsLine { summary, doubts }))?;
            }
        } else {
            table.extend(rows(&page));
            // The widest earlier rows and the buffered rows are formatted too, but not printed.
            // The columns therefore never shrink, and rarely widen mid-listing.
            let printed = table.len();
            let ahead = merge.ahead().filter(|summary| !converter.hides(summary));
            table.extend(widest.into_iter().chain(rows(ahead)));
            let text = output::table(&table);
            output::line(&Vec::from_iter(text.lines().take(printed)).join("\n"))?;

            let widest_in = |column: usize| table.iter().max_by_key(|row| row[column].width());
            widest = (0..HEADER.len()).filter_map(widest_in).cloned().collect();
            table.clear();
        }
        page = next_rows(&mut merge, &mut converter).await?;
    }

    let doubts = servers.doubts_since(doubts, Scope::Any).await;
    conclude(servers, is_empty.then_some(prefix), doubts, output).await?;

    // A lock that moved between two pages may be on neither server's list.
    if servers.is_stale().await? {
        let error = "the list may be incomplete, because a server joined, left or restarted";
        return Err(Failure::unavailable(error).hint("run the command again"));
    }
    Ok(Exit::OK)
}

/// Returns the next rows, or no row at the end of the list.
async fn next_rows(
    merge: &mut Merge<'_, impl Inspector>,
    converter: &mut Rows,
) -> Result<Vec<Summary>, Failure> {
    loop {
        let resources = merge.next().await?;
        if resources.is_empty() {
            return Ok(Vec::from_iter(converter.finish().map(|row| row.summary)));
        }

        let rows = converter.extend(resources);
        if !rows.is_empty() {
            return Ok(rows.into_iter().map(|row| row.summary).collect());
        }
    }
}

/// Prints and returns all doubts about a list. `unmatched` is the list's prefix if it is empty.
pub(super) async fn conclude(
    servers: &mut Servers,
    unmatched: Option<&[u8]>,
    mut doubts: Vec<String>,
    output: Output,
) -> Result<Vec<String>, Failure> {
    if let Some(prefix) = unmatched {
        doubts.extend(servers.doubts_if_empty(prefix).await?);
        if !output.is_json() {
            let text = match doubts.is_empty() {
                true => "no matching lock is held, cached or waited for",
                false => "no matching lock is known",
            };
            output.notice(text);
        }
    }
    output.notice_doubts(&doubts);
    Ok(doubts)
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
