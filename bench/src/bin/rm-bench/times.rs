//! Measures nanoseconds per operation and the ratios between locks.
//!
//! Background load slows everything down, for moments or for minutes. The locks therefore alternate
//! in rounds shorter than a scheduler time slice, and the median round is reported. Most rounds are
//! not interrupted, and longer slowdowns affect adjacent rounds equally, so the ratios are stable.
//!
//! Contending threads must overlap, so multi-threaded rounds last longer than thread startup. Each
//! thread needs its own core. On a busy machine the threads run sequentially, and the results mean
//! little.
//!
//! Criterion and Divan finish one benchmark before they start the next, so a change in the
//! machine's speed would distort their comparison. Each thread polls its own future with
//! `pollster`, so the figures include no runtime scheduler.

use std::thread::available_parallelism;

use rm_bench::stats::median;
use rm_bench::table;

use crate::subject::{NAMES, named};
use crate::workload::Workload;

/// Number of rounds per lock, for single-threaded and multi-threaded workloads.
const ROUNDS_ALONE: usize = 101;
const ROUNDS_TOGETHER: usize = 21;

/// One line of the table.
struct Line {
    what: &'static str,
    workload: Workload,
    threads: usize,
    /// Operations per thread and round.
    count: u64,
}

impl Line {
    const fn new(what: &'static str, workload: Workload, threads: usize, count: u64) -> Self {
        Self {
            what,
            workload,
            threads,
            count,
        }
    }
}

const LINES: [Line; 7] = [
    Line::new("read", Workload::Read, 1, 10_000),
    Line::new("write", Workload::Write, 1, 10_000),
    Line::new("read by the mutex", Workload::ReadByMutex, 1, 2_000),
    Line::new("read with a label", Workload::Labeled, 1, 2_000),
    Line::new("upgradable read, upgrade", Workload::Upgrade, 1, 2_000),
    Line::new("read, 2 threads", Workload::Read, 2, 50_000),
    Line::new("read, 4 threads", Workload::Read, 4, 50_000),
];

/// Prints the table.
pub(crate) fn run() {
    println!("{}\n", machine());
    let peers = NAMES[1..].iter().flat_map(|&name| [name, "×"]);
    let columns = ["ours"].into_iter().chain(peers);
    table::print_header(&table::row("ns per operation", columns));
    for line in &LINES {
        println!("{}", row(line));
    }
}

fn row(line: &Line) -> String {
    let locks = NAMES.map(|name| named(name).expect("the name is listed"));
    let mut rounds: [Vec<f64>; NAMES.len()] = Default::default();
    let count = match line.threads {
        1 => ROUNDS_ALONE,
        _ => ROUNDS_TOGETHER,
    };
    for _ in 0..count {
        for (lock, rounds) in locks.iter().zip(&mut rounds) {
            if lock.can(line.workload) {
                let spent = lock.spent(line.workload, line.threads, line.count);
                rounds.push(spent.as_nanos() as f64 / line.count as f64);
            }
        }
    }
    let [ours, peers @ ..] = rounds.map(|rounds| (!rounds.is_empty()).then(|| median(rounds)));
    let cells = peers.map(|peer| match (ours, peer) {
        (Some(ours), Some(peer)) => format!(" {peer:.1} | {:.2} |", ours / peer),
        (None, Some(peer)) => format!(" {peer:.1} | – |"),
        (_, None) => " – | – |".to_owned(),
    });
    let ours = ours.map_or("–".to_owned(), |ours| format!("{ours:.1}"));
    format!("| {} | {ours} |{}", line.what, cells.concat())
}

/// Describes the machine, as far as the information is available.
fn machine() -> String {
    let first = |file: &str, key: &str| {
        let text = std::fs::read_to_string(file).ok()?;
        let line = text.lines().find_map(|line| line.strip_prefix(key))?;
        Some(line.trim_matches([' ', '\t', ':']).to_owned())
    };
    let cores = available_parallelism().map_or("?".to_owned(), |cores| cores.to_string());
    let model = first("/proc/cpuinfo", "model name").unwrap_or_default();
    // The first field is the one-minute average.
    let load = first("/proc/loadavg", "").unwrap_or_default();
    let load = load.split(' ').next().unwrap_or_default();
    format!("{cores} cores, {model}; load before the run: {load}")
}
