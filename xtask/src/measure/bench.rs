//! `cargo xtask bench`: runs the benchmarks sequentially in release mode.

use std::ffi::OsStr;
use std::process::{Command, Stdio};

use clap::ValueEnum;

use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

/// A benchmark. The variants are in execution order.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Part {
    /// Instruction counts of our lock and of in-process locks; needs valgrind
    Instructions,
    /// Messages and simulated throughput of long queues, for every resource type
    Crowds,
    /// Sizes of locks, guards and futures, and their heap allocations
    Footprint,
    /// Latency of a client's locks, both cached and over the network
    Network,
    /// Server CPU time and instructions per grant
    Grants,
    /// Delays after the death of a member with many locks; needs etcd
    Failover,
    /// Stalls and lost locks after each kind of single fault; needs etcd, root, ip and strace
    Faults,
    /// Delays during rolling restarts with many cached locks; needs etcd
    Restarts,
    /// Resident memory per lock of members and agents; needs etcd
    Memory,
    /// Latency and lost locks of a light client while other clients are busy
    Neighbors,
    /// Locks through the HTTP API, compared with Redis; needs redis-server, and runs only if named
    Http,
    /// A read cache, compared with a Redis GET; needs redis-server, and runs only if named
    Cache,
    /// Roles and groups, compared with etcd's election; needs etcd, and runs only if named
    Roles,
}

impl Part {
    fn run(self, workspace: &Workspace, report: &mut Report) -> Result<(), String> {
        match self {
            Self::Instructions if !answers("valgrind") => {
                println!("not counted: {NO_VALGRIND}");
                return Ok(());
            }
            Self::Instructions => alone(workspace, "rm-bench", &["instructions"]),
            Self::Crowds => alone(workspace, "rm-bench", &["crowds"]),
            Self::Footprint => alone(workspace, "rm-footprint", &[]),
            Self::Network => build_with_rmd(workspace, "rm-network", &[]),
            Self::Grants => build_with_rmd(workspace, "rm-grants", &[]),
            Self::Failover | Self::Faults | Self::Restarts | Self::Memory if !has_etcd() => {
                println!("not measured: {self:?}, as etcd is missing (on Debian: apt-get install etcd-server)");
                return Ok(());
            }
            Self::Failover => build_with_rmd(workspace, "rm-failover", &["many-locks"]),
            Self::Faults => {
                let build = ["--release", "--package", "rm-chaos", "--package", "rm-cli"];
                Cargo::program(workspace, &build, "rm-chaos", ["trials"])
            }
            Self::Restarts => build_with_rmd(workspace, "rm-failover", &["restarts"]),
            Self::Memory => build_with_rmd(workspace, "rm-failover", &["memory"]),
            Self::Neighbors => build_with_rmd(workspace, "rm-neighbors", &[]),
            Self::Http => build_with_rmd(workspace, "rm-http", &[]),
            Self::Cache => build_with_rmd(workspace, "rm-cache", &[]),
            Self::Roles => build_with_rmd(workspace, "rm-roles", &[]),
        }?
        .run(report)
    }
}

const NO_VALGRIND: &str =
    "instructions per operation, as valgrind is missing (on Debian: apt-get install valgrind)";

/// Runs the given benchmarks. If none is given, runs all except `Restarts` and `Roles`, which are
/// slow, and those that need root or Redis.
pub(crate) fn run(
    workspace: &Workspace,
    parts: &[Part],
    report: &mut Report,
) -> Result<(), String> {
    let is_asked = |part: &&Part| {
        let is_left_out = matches!(
            part,
            Part::Faults | Part::Restarts | Part::Http | Part::Cache | Part::Roles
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
