//! `rmctl top`: shows the busiest locks, the holders of contended locks and the longest waits, as a
//! live view or as one snapshot for scripts.
//!
//! ```text
//! sample   collects servers, locks and requests, and computes rates between two samples
//! screen   holds the view state, draws it and handles keys, independently of the terminal
//! live     runs the interactive loop and always restores the terminal
//! ```
//!
//! The JSON output is one [`sample::TopLine`]. Its format is stable.

use std::os::unix::ffi::OsStringExt as _;

use crate::args::TopArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{self, Output, duration, escape_text};
use crate::report::contended::ContendedLine;
use crate::report::long_wait::TopWaitLine;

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
    let sampler = Sampler::new(endpoints.to_vec(), output, prefix, args.sort);
    if !args.once && !output.is_json() {
        return live(sampler, args.interval).await;
    }
    let mut sampler = sampler;
    // Rates need two samples.
    sampler.sample().await?;
    tokio::time::sleep(args.interval).await;
    let line = sampler.sample().await?;
    sampler.close().await;
    output.print(&line, || describe(&line))?;
    Ok(Exit::OK)
}

#[cfg(feature = "top")]
async fn live(sampler: Sampler, interval: std::time::Duration) -> Result<Exit, Failure> {
    use std::io::{IsTerminal as _, stdin, stdout};

    if !stdin().is_terminal() || !stdout().is_terminal() {
        let error = "a live view needs a terminal for input and output";
        return Err(Failure::new(Exit::USAGE, error).hint(
            "use 'rmctl top --once' for a snapshot, or 'rmctl --json top' for \
             machine-readable output",
        ));
    }
    live::run(sampler.quiet(), interval).await
}

#[cfg(not(feature = "top"))]
async fn live(_sampler: Sampler, _interval: std::time::Duration) -> Result<Exit, Failure> {
    let error = "this rmctl was built without the live view (feature `top`)";
    Err(Failure::new(Exit::USAGE, error).hint("'rmctl top --once' prints a snapshot"))
}

/// Formats a snapshot as text tables.
fn describe(line: &TopLine) -> String {
    let strings = |row: &[&str]| -> Vec<String> { row.iter().map(|cell| (*cell).into()).collect() };
    let mut servers = vec![strings(&SERVERS)];
    servers.extend(line.servers.iter().map(server_row));
    let mut locks = vec![strings(&LOCKS)];
    locks.extend(line.locks.iter().map(lock_row));
    let mut waits = vec![strings(&WAITS)];
    waits.extend(line.waits.iter().map(wait_row));
    let mut tables = vec![servers, locks, waits];
    if !line.contended.is_empty() {
        let mut contended = vec![strings(&CONTENDED)];
        contended.extend(line.contended.iter().map(contended_row));
        tables.insert(1, contended);
    }
    let tables: Vec<_> = tables.iter().map(|rows| output::table(rows)).collect();
    let mut text = tables.join("\n\n");
    if line.omitted > 0 {
        text.push_str(&format!("\nand {} more waiting", line.omitted));
    }
    text
}

const SERVERS: [&str; 7] = [
    "SERVER", "STATE", "SESSIONS", "LOCKS", "WAITING", "MOVES/S", "HITS",
];
const CONTENDED: [&str; 3] = ["CONTENDED", "WAITING", "HOLDER"];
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
    let holder = lock.held_by.as_deref().unwrap_or("-");
    vec![lock.name.clone(), lock.waiting.to_string(), holder.into()]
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
        duration(std::time::Duration::from_millis(wait.waited_ms)),
        wait.name.clone(),
        escape_text(&wait.mode),
        escape_text(&wait.node),
        escape_text(&wait.label),
    ]
}
