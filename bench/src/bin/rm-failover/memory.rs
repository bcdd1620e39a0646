//! Measures the resident memory per lock of members and of an agent, above that at their start.
//!
//! A client of the agent holds many locks. A member's figure is that of the largest member, divided
//! by its share of the locks: a third normally, and half while another member restarts.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rm_bench::servers::{NAMES, Servers};
use rm_bench::{client, table};
use rm_test_support::process::Listening;

use crate::many_locks::take;
use crate::restarts::{LEASE, restart};

/// The number of idle locks that a node compacts per second.
const COMPACTION_RATE: usize = 8_000;

/// Prints the figures for idle locks, and the peaks up to the end of a rolling restart.
pub(crate) async fn run(rmd: &Path, locks: usize) -> Result<(), String> {
    let mut servers = Servers::start_from(rmd, LEASE)?;
    let prober = servers.client("prober").await?;

    let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
    let socket = format!("unix:{}/agent", dir.path().display());
    let mut command = Command::new(rmd);
    command.args(["--json", "--log", "off", "--agent", "--listen", &socket]);
    let agent = [Listening::start(
        command.args(["--creditor", servers.address()]),
    )?];
    let holder = client::connect(&socket).await;
    let holder = holder.map_err(|error| error.to_string())?;

    let member_start = largest(servers.members(), "VmRSS:")?;
    let agent_start = largest(&agent, "VmRSS:")?;
    let print_row = |title, member: f64, agent: f64, members: usize| {
        let member = (member - member_start) * members as f64 / locks as f64;
        let agent = (agent - agent_start) / locks as f64;
        println!("| {title} | {member:.0} | {agent:.0} |");
    };
    table::print_header("| bytes per lock | member | agent |");

    let guards = take(&holder, "lock", locks).await?;
    tokio::time::sleep(Duration::from_secs((locks / COMPACTION_RATE + 3) as u64)).await;
    let idle = largest(servers.members(), "VmRSS:")?;
    print_row("idle", idle, largest(&agent, "VmRSS:")?, NAMES.len());

    let mut peak = idle;
    for step in 0..NAMES.len() {
        restart(&mut servers, &prober, step).await?;
        peak = peak.max(largest(servers.members(), "VmHWM:")?);
    }
    if !guards.iter().all(|guard| guard.is_valid()) {
        return Err("a lock was lost in the rolling restart".into());
    }
    print_row("peak", peak, largest(&agent, "VmHWM:")?, NAMES.len() - 1);
    Ok(())
}

/// Returns the largest size, in bytes, that `/proc` reports in `field` for one of the `processes`.
fn largest(processes: &[Listening], field: &str) -> Result<f64, String> {
    processes.iter().try_fold(0.0, |largest, process| {
        let path = format!("/proc/{}/status", process.child.id());
        let status = std::fs::read_to_string(&path).unwrap_or_default();
        let mut words = status.split_whitespace().skip_while(|word| *word != field);
        let kibibytes = words.nth(1).and_then(|word| word.parse::<f64>().ok());
        let kibibytes = kibibytes.ok_or_else(|| format!("cannot read {field} in {path}"))?;
        Ok((kibibytes * 1_024.0).max(largest))
    })
}
