//! `cargo xtask bench`: runs the benchmarks sequentially in release mode.

use std::ffi::OsStr;
use std::process::{Command, Stdio};

use clap::ValueEnum;

use super::peers;
use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

/// A benchmark. The variants are in execution order.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Part {
    /// Latency of local locks compared with tokio, async-lock, parking_lot and std
    Local,
    /// Instruction counts of the same locks, independent of load; needs valgrind
    Instructions,
    /// How cost scales with the number of tasks, sessions, locks, ranges and deadlocks
    Growth,
    /// Sizes of locks, guards and futures, and their heap allocations
    Footprint,
    /// Latency of a client's locks, both cached and over the network
    Network,
    /// Speedup of short-lived processes that use a host agent, and TLS overhead
    Agent,
    /// Six-mode locks from Rust and C, compared with published kernel DLM figures
    Dlm,
    /// Server CPU time per grant, and memory per lock on server and client
    Grants,
    /// Instructions and system calls per grant; needs valgrind and strace; runs only if named
    Profile,
    /// Cost of each grant policy on each workload
    Policies,
    /// Wait times of readers and writers under continuous contention
    Fairness,
    /// Idle cost and service time for ten thousand clients of one lock
    Crowd,
    /// Stalls and lost locks after each kind of single failure; needs etcd, root, ip and strace
    Failover,
    /// Latency and lost locks of a light client while other clients are busy; needs etcd
    Neighbors,
    /// Locks through the HTTP API, compared with Redis; needs redis-server, and runs only if named
    Http,
    /// A read cache, compared with a Redis GET; needs redis-server, and runs only if named
    Cache,
    /// Durable transactions on one and two servers, compared with PostgreSQL and etcd; runs only if
    /// named
    Transactions,
}

impl Part {
    fn run(self, workspace: &Workspace, report: &mut Report) -> Result<(), String> {
        match self {
            Self::Local => alone(workspace, "rm-bench", &["local"]),
            Self::Instructions if !answers("valgrind") => {
                println!("not counted: {NO_VALGRIND}");
                return Ok(());
            }
            Self::Instructions => alone(workspace, "rm-bench", &["instructions"]),
            Self::Growth => {
                alone(workspace, "rm-bench", &["growth"])?.run(report)?;
                build_with_rmd(workspace, "rm-growth", &[])
            }
            Self::Footprint => alone(workspace, "rm-footprint", &[]),
            Self::Network => build_with_rmd(workspace, "rm-network", &[]),
            Self::Agent => build_with_rmd(workspace, "rm-agent", &[]),
            Self::Dlm => {
                let library = ["build", "--release", "--package", "rm-libdlm-lt"];
                Cargo::new(workspace, library).run(report)?;
                build_with_rmd(workspace, "rm-modes", &[])
            }
            Self::Grants => build_with_rmd(workspace, "rm-grants", &[]),
            Self::Profile if !(answers("valgrind") && answers("strace")) => {
                println!("not profiled: valgrind or strace is missing (on Debian: apt-get install valgrind strace)");
                return Ok(());
            }
            Self::Profile => build_with_rmd(workspace, "rm-grants", &["profile"]),
            Self::Policies => {
                let build = [&selection("rm-policies")[..], &["--features", "simulation"]].concat();
                Cargo::program(workspace, &build, "rm-policies", [""; 0])
            }
            Self::Fairness => build_with_rmd(workspace, "rm-fairness", &[]),
            Self::Crowd => build_with_rmd(workspace, "rm-crowd", &[]),
            Self::Failover | Self::Neighbors if !has_etcd() => {
                println!("not measured: failover, as etcd is missing (on Debian: apt-get install etcd-server)");
                return Ok(());
            }
            Self::Failover => build_with_rmd(workspace, "rm-failover", &[]),
            Self::Neighbors => build_with_rmd(workspace, "rm-growth", &["neighbors"]),
            Self::Http => build_with_rmd(workspace, "rm-http", &[]),
            Self::Cache => build_with_rmd(workspace, "rm-cache", &[]),
            Self::Transactions => peers::program(workspace, ["--transactions", "--seconds", "20"]),
        }?
        .run(report)
    }
}

const NO_VALGRIND: &str =
    "instructions per operation, as valgrind is missing (on Debian: apt-get install valgrind)";

/// Runs the given benchmarks. If none is given, runs all except four: `Profile` takes longer than
/// all the others, and `Http`, `Cache` and `Transactions` need other services.
pub(crate) fn run(
    workspace: &Workspace,
    parts: &[Part],
    report: &mut Report,
) -> Result<(), String> {
    let is_asked = |part: &&Part| {
        let is_left_out = matches!(
            part,
            Part::Profile | Part::Http | Part::Cache | Part::Transactions
        );
        parts.contains(part) || (parts.is_empty() && !is_left_out)
    };
    for part in Part::value_variants().iter().filter(is_asked) {
        part.run(workspace, report)?;
        println!();
    }
    Ok(())
}

/// Fails if a cached read or write exceeds its instruction limit.
pub(crate) fn check_instructions(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    if !answers("valgrind") {
        return report.missing_tool(NO_VALGRIND);
    }
    alone(workspace, "rm-bench", &["check-instructions"])?.run(report)
}

/// Returns the cargo arguments that build an `rm-bench` program without the network features.
const fn selection(name: &str) -> [&str; 5] {
    ["--release", "--package", "rm-bench", "--bin", name]
}

fn alone(workspace: &Workspace, name: &str, args: &[&str]) -> Result<Cargo, String> {
    Cargo::program(workspace, &selection(name), name, args)
}

/// Builds a benchmark together with `rmd` and `rmctl`, which the benchmark may start. All such
/// benchmarks select the same packages and features, so their dependencies are built once.
fn build_with_rmd(workspace: &Workspace, name: &str, args: &[&str]) -> Result<Cargo, String> {
    let packages = [
        "--release",
        "--package",
        "rm-bench",
        "--package",
        "rm-cli",
        "--features",
        "rm-bench/network",
        // Keep the symbols, because profiling the server needs function names.
        "--config",
        "profile.release.package.rm-cli.strip=false",
    ];
    let programs = ["--bin", name, "--bin", "rmd", "--bin", "rmctl"];
    let selection = [&packages[..], &programs].concat();
    Cargo::program(workspace, &selection, name, args)
}

/// Returns `true` if the etcd that the benchmarks would start is installed.
fn has_etcd() -> bool {
    answers(std::env::var_os("RM_ETCD").unwrap_or_else(|| "etcd".into()))
}

/// Returns `true` if `program` is installed.
fn answers(program: impl AsRef<OsStr>) -> bool {
    let asked = Command::new(program)
        .arg("--version")
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    asked.is_ok_and(|status| status.success())
}
