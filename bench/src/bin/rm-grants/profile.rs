//! Profiles the work per operation of the server and of the clients: instructions by component,
//! allocations and system calls.
//!
//! Each side runs a short and a long round under callgrind, and again under strace. Dividing the
//! difference by the number of extra operations cancels out one-time costs. Kernel instructions are
//! not counted; see the system call table instead.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use rm_bench::profile::{Counts, allocations, calls, functions};
use rm_bench::table;
use tempfile::TempDir;

use crate::server::{Server, Side, own_command};
use crate::work::{Work, runtime};

/// The argument that selects profiling.
pub(crate) const ARGUMENT: &str = "profile";

/// The argument that makes this program run the clients of one round.
pub(crate) const CLIENTS: &str = "clients";

/// Number of operations in the short and long rounds.
const SHORT: u64 = 2_048;
const LONG: u64 = 10_240;

/// The key under which the number of allocator calls is stored. The same map otherwise holds the
/// instruction count of each function.
const ALLOCATIONS: &str = "allocations";

/// Assigns functions to components by substrings of their names. The first match wins.
const GROUPS: [(&str, &[&str]); 12] = [
    (
        "memory: allocate, free",
        &["malloc", "free", "realloc", "calloc", "alloc::", "cap::"],
    ),
    (
        "memory: copy, compare",
        &["memcpy", "memmove", "memset", "memcmp", "bcmp"],
    ),
    (
        "wire: encode and decode",
        &["rm_wire::", "prost::", "bytes::"],
    ),
    ("connection: queue, read, write", &["rm_node::"]),
    ("session: sequence, acknowledgements", &["rm_core::session"]),
    (
        "owner: the ledger",
        &["rm_core::owner", "rm_core::fence", "rm_rwlock"],
    ),
    (
        "resource: table, lock, reclaim",
        &["rm_core::runtime", "hashbrown", "xxhash"],
    ),
    ("other of rm-core", &["rm_core::"]),
    ("runtime: tasks and sockets", &["tokio::", "mio::"]),
    ("clocks", &["clock_gettime", "vdso", "time::"]),
    ("locks and threads", &["sync::", "pthread", "futex"]),
    ("other", &[""]),
];

/// Prints the tables.
///
/// # Errors
///
/// Fails if a tool is missing, or if a tool or the server fails.
pub(crate) fn run() -> Result<(), String> {
    profile(Side::Server, "the server")?;
    profile(Side::Clients, "the clients")
}

/// Runs one round, and prints its number of operations. This is the entry point under a tool.
///
/// # Errors
///
/// Fails if an argument is invalid, or if the round fails.
pub(crate) fn run_clients(work: &str, operations: &str) -> Result<(), String> {
    let known = Work::ALL.into_iter().find(|it| format!("{it:?}") == work);
    let work = known.ok_or(format!("unknown workload {work}"))?;
    let operations = operations.parse();
    let operations = operations.map_err(|error| format!("invalid count: {error}"))?;
    println!("{}", play(&[], work, operations)?);
    Ok(())
}

/// Runs one round against a server under `wrapper`. Returns the number of operations, including the
/// warm-up, which the tools also count.
fn play(wrapper: &[String], work: Work, operations: u64) -> Result<u64, String> {
    let mut server = Server::start(wrapper)?;
    let round = runtime().block_on(work.run(&mut server, operations))?;
    Ok(round.warm_up + round.operations)
}

fn profile(side: Side, title: &str) -> Result<(), String> {
    let folder = tempfile::tempdir()
        .map_err(|error| format!("cannot create a temporary directory: {error}"))?;
    let mut instructions = BTreeMap::new();
    let mut allocations = Row::default();
    let mut calls = BTreeMap::new();
    let mut functions = Vec::new();
    for (column, work) in Work::ALL.into_iter().enumerate() {
        let mut counted = Tool::Callgrind.count(&folder, side, work)?;
        allocations[column] = counted.remove(ALLOCATIONS).unwrap_or_default();
        for (name, count) in &counted {
            let group = GROUPS
                .iter()
                .position(|(_, parts)| parts.iter().any(|part| name.contains(part)));
            let row: &mut Row = instructions
                .entry(group.unwrap_or(GROUPS.len() - 1))
                .or_default();
            row[column] += count;
        }
        functions.push((work, counted));
        for (name, count) in Tool::Strace.count(&folder, side, work)? {
            let row: &mut Row = calls.entry(name).or_default();
            row[column] += count;
        }
    }
    print_table(
        &format!("instructions of {title}, for each operation"),
        instructions
            .iter()
            .map(|(&group, row)| (GROUPS[group].0, row)),
        0,
    );
    print_table(
        &format!("allocations of {title}, for each operation"),
        [("calls of the allocator", &allocations)].into_iter(),
        2,
    );
    print_table(
        &format!("system calls of {title}, for each operation"),
        calls.iter().map(|(name, row)| (name.as_str(), row)),
        2,
    );
    for (work, counted) in functions {
        print_functions(title, work, counted);
    }
    Ok(())
}

/// One value per workload.
type Row = [f64; Work::ALL.len()];

fn print_table<'a>(what: &str, rows: impl Iterator<Item = (&'a str, &'a Row)>, digits: usize) {
    table::print_header(&table::row(what, Work::ALL.map(Work::words)));
    let print = |name, row: &Row| {
        let cells = row.map(|count| format!("{count:.digits$}"));
        println!("{}", table::row(name, cells));
    };
    let (mut sum, mut shown) = (Row::default(), 0);
    for (name, row) in rows {
        let least = 0.5 / 10_f64.powi(digits as i32);
        if row.iter().all(|&count| count < least) {
            continue;
        }
        shown += 1;
        for (total, count) in sum.iter_mut().zip(row) {
            *total += count;
        }
        print(name, row);
    }
    if shown > 1 {
        print("**sum**", &sum);
    }
    println!();
}

/// Prints the functions that execute the most instructions, excluding their callees.
fn print_functions(title: &str, work: Work, counted: BTreeMap<String, f64>) {
    const SHOWN: usize = 25;
    let mut counted: Vec<_> = counted.into_iter().collect();
    counted.sort_by(|a, b| b.1.total_cmp(&a.1));
    println!(
        "{}: instructions of {title} by function, for each operation",
        work.words()
    );
    for (name, count) in counted.into_iter().take(SHOWN) {
        println!("{count:>8.0}  {name}");
    }
    println!();
}

#[derive(Clone, Copy, Debug)]
enum Tool {
    Callgrind,
    Strace,
}

impl Tool {
    /// Returns the tool's counts per operation, keyed by function or system call.
    fn count(
        self,
        folder: &TempDir,
        side: Side,
        work: Work,
    ) -> Result<BTreeMap<String, f64>, String> {
        let file = folder.path().join("counts");
        let (short, done_short) = self.run(&file, side, work, SHORT)?;
        let (long, done_long) = self.run(&file, side, work, LONG)?;
        let more = (done_long - done_short) as f64;
        let each = |(name, count): (String, u64)| {
            let count = count as f64 - short.get(&name).copied().unwrap_or(0) as f64;
            (name, count.max(0.0) / more)
        };
        Ok(long.into_iter().map(each).collect())
    }

    fn run(
        self,
        file: &Path,
        side: Side,
        work: Work,
        operations: u64,
    ) -> Result<(Counts, u64), String> {
        let wrapper = self.command(file);
        let done = match side {
            Side::Server => play(&wrapper, work, operations)?,
            Side::Clients => {
                let arguments = [CLIENTS, &format!("{work:?}"), &operations.to_string()];
                let output = own_command(&wrapper)?.args(arguments).output();
                let output = output.map_err(|error| format!("cannot start {self:?}: {error}"))?;
                let done = String::from_utf8_lossy(&output.stdout).trim().parse();
                done.map_err(|_| String::from_utf8_lossy(&output.stderr))?
            }
        };
        let text = fs::read_to_string(file);
        let text = text.map_err(|error| format!("cannot read the output of {self:?}: {error}"))?;
        let counts = match self {
            Self::Callgrind => {
                let mut counts = functions(&text);
                counts.insert(ALLOCATIONS.into(), allocations(&text));
                counts
            }
            Self::Strace => calls(&text),
        };
        Ok((counts, done))
    }

    fn command(self, file: &Path) -> Vec<String> {
        let file = PathBuf::from(file).display().to_string();
        let words: &[&str] = match self {
            Self::Callgrind => &[
                "valgrind",
                "--quiet",
                "--tool=callgrind",
                "--compress-strings=no",
                "--compress-pos=no",
            ],
            Self::Strace => &[
                "strace",
                "--follow-forks",
                "--detach-on=execve",
                "--summary-only",
                "--output",
            ],
        };
        let mut command: Vec<String> = words.iter().map(|&word| word.into()).collect();
        match self {
            Self::Callgrind => command.push(format!("--callgrind-out-file={file}")),
            Self::Strace => command.push(file),
        }
        command
    }
}
