//! `rmctl top`: shows the contended locks with their holders, the servers and the busiest locks, as
//! a live view or as one snapshot for scripts.
//!
//! ```text
//! sample   collects servers, locks and requests, and computes rates between two samples
//! screen   holds the view state, draws it and handles keys, independently of the terminal
//! live     runs the interactive loop and always restores the terminal
//! ```
//!
//! The JSON output is one [`sample::TopLine`]. Its format is stable.

use std::os::unix::ffi::OsStringExt as _;
use std::time::Duration;

use crate::args::TopArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{self, Output, describe_doubt, duration, escape_text};
use crate::report::contended::ContendedLine;
use crate::report::long_wait::TopWaitLine;
use crate::report::why::graph::Precision;

#[cfg(feature = "top")]
mod live;
pub(crate) mod sample;
#[cfg(feature = "top")]
mod screen;

use self::sample::{Sampler, TopLine};

pub(crate) async fn run(
    endpoints: &[String],
    args: TopArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let prefix = args.prefix.unwrap_or_default().into_vec();
    let mut sampler = Sampler::new(endpoints.to_vec(), output, prefix, args.sort);
    if !args.once && !output.is_json() {
        return live(sampler, args.interval).await;
    }
    // Rates need two samples.
    sampler.sample().await?;
    tokio::time::sleep(args.interval).await;
    let line = sampler.sample().await?;
    sampler.close().await;
    output.print(&line, || describe(&line))?;
    Ok(Exit::OK)
}

#[cfg(feature = "top")]
async fn live(sampler: Sampler, interval: Duration) -> Result<Exit, Failure> {
    use std::io::{IsTerminal as _, stdin, stdout};

    if !stdin().is_terminal() || !stdout().is_terminal() {
        let error = "a live view needs a terminal for input and output";
        return Err(Failure::usage(error).hint(
            "use 'rmctl top --once' for a snapshot, or 'rmctl --json top' for \
             machine-readable output",
        ));
    }
    live::run(sampler.quiet(), interval).await
}

#[cfg(not(feature = "top"))]
async fn live(_sampler: Sampler, _interval: Duration) -> Result<Exit, Failure> {
    let error = "this rmctl was built without the live view (feature `top`)";
    Err(Failure::usage(error).hint("'rmctl top --once' prints a snapshot"))
}

/// Formats a snapshot as text tables.
fn describe(line: &TopLine) -> String {
    let mut notes = Vec::from_iter(line.doubts.iter().map(|doubt| describe_doubt(doubt)));
    notes.extend(more_contended(line));
    notes.push(AGENTS_NOTE.into());

    // In a pile-up, the other tables must not push the holders off the screen.
    let contended = &line.contention.contended;
    let most = match contended.len() {
        0 => usize::MAX,
        _ => SNAPSHOT_ROWS_MAX,
    };
    let locks = line.shown_locks().into_iter().take(most);
    let parts = [
        table(&CONTENDED, contended.iter().map(contended_row)),
        Some(notes.join("\n")),
        table(&SERVERS, line.servers.iter().map(server_row)),
        table(&WAITS, line.waits.iter().take(most).map(wait_row)),
        table(&LOCKS, locks.map(lock_row)),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join("\n\n")
}

/// Formats a table, unless it has no rows.
fn table(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> Option<String> {
    let rows = Vec::from_iter(rows);
    (!rows.is_empty()).then(|| output::table_with_header(header, rows))
}

/// Counts the contended locks that the table omits.
fn more_contended(line: &TopLine) -> Option<String> {
    let more = line.contention.contended_omitted;
    (more > 0).then(|| format!("and {more} more contended locks: select them by prefix"))
}

/// Maximum number of rates and of requests in a snapshot that has contended locks.
const SNAPSHOT_ROWS_MAX: usize = 4;
const AGENTS_NOTE: &str =
    "A lock that is contended only within another host's agent is not listed.";

const SERVERS: [&str; 7] = [
    "SERVER",
    "STATE",
    "SESSIONS",
    "LOCKS",
    "WAITING HERE",
    "MOVES/S",
    "HITS",
];
const CONTENDED: [&str; 5] = ["CONTENDED", "HOLDER", "HELD FOR", "WAITERS", "LONGEST WAIT"];
const LOCKS: [&str; 5] = ["LOCK", "GRANTS/S", "RECALLS/S", "GRANTS", "RECALLS"];
const WAITS: [&str; 5] = ["WAITED", "LOCK", "FOR", "NODE", "LABEL"];

fn server_row(server: &sample::ServerLine) -> Vec<String> {
    vec![
        escape_text(&server.node),
        server.standing.into(),
        server.sessions.to_string(),
        server.resources.to_string(),
        server.waiting.to_string(),
        format!("{:.1}", server.moves_per_s),
        server
            .hit_percent
            .map_or_else(|| "-".into(), |percent| format!("{percent} %")),
    ]
}

fn contended_row(lock: &ContendedLine) -> Vec<String> {
    let time = |ms| duration(Duration::from_millis(ms));
    let holder = match (&lock.holder, lock.holders) {
        (None, _) => "unknown".into(),
        (Some(holder), ..=1) => holder.clone(),
        (Some(holder), count) => format!("(1 of {count}) {holder}"),
    };
    let waiters = match lock.waiting_precision {
        Precision::Exact => lock.waiting.to_string(),
        Precision::About => format!("~{}", lock.waiting),
        Precision::AtLeast => format!("{}+", lock.waiting),
    };
    let held = lock.held_ms.map_or_else(|| "-".into(), time);
    vec![
        lock.name.clone(),
        holder,
        held,
        waiters,
        time(lock.waited_ms),
    ]
}

fn lock_row(lock: &sample::HotLine) -> Vec<String> {
    vec![
        lock.name.clone(),
        format!("{:.1}", lock.grants_per_s),
        format!("{:.1}", lock.recalls_per_s),
        lock.grants.to_string(),
        lock.recalls.to_string(),
    ]
}

fn wait_row(wait: &TopWaitLine) -> Vec<String> {
    vec![
        duration(Duration::from_millis(wait.waited_ms)),
        wait.name.clone(),
        escape_text(&wait.mode),
        escape_text(&wait.node),
        escape_text(&wait.label),
    ]
}
