//! `cargo xtask bench`: the benchmarks, in release mode, one program after the other.

use std::process::{Command, Stdio};

use clap::ValueEnum;

use super::peers;
use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

/// One of the benchmarks. The order of the variants is the order of the run.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Part {
    /// Locks of this process beside tokio's, async-lock's, parking_lot's and std's: nanoseconds and ratios
    Local,
    /// The same locks in machine instructions, which do not depend on what else the machine does; needs valgrind
    Instructions,
    /// How the cost of many tasks, sessions, locks and members grows with their number
    Growth,
    /// Bytes of a lock, a guard and a future; what their use asks of the allocator
    Footprint,
    /// Locks of a client of a server: cached under a lease, and over the network
    Network,
    /// What the agent of a host saves processes that live shortly, and what TLS costs
    Agent,
    /// Locks of six modes, from Rust and from C, beside the figures that are published for the kernel's lock manager
    Dlm,
    /// What a server's processor does for a grant, and what a lock takes in memory on either side
    Grants,
    /// The same work by instructions and system calls; needs valgrind and strace, and is run only when it is named
    Profile,
    /// What each grant policy costs on each workload
    Policies,
    /// How long readers and writers wait under a flood of the others, in one process and over several
    Fairness,
    /// Ten thousand clients of one lock: what they cost while idle, and how soon each has its turn
    Crowd,
    /// What a member's death costs clients with very many locks in use; needs etcd
    Failover,
    /// Transactions at one server and at two, on synchronised disks, beside PostgreSQL and etcd; run only when it is named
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
            Self::Growth => alone(workspace, "rm-bench", &["growth"]),
            Self::Footprint => alone(workspace, "rm-footprint", &[]),
            Self::Network => beside_rmd(workspace, "rm-network", &[]),
            Self::Agent => beside_rmd(workspace, "rm-agent", &[]),
            Self::Dlm => {
                let library = ["build", "--release", "--package", "rm-libdlm-lt"];
                Cargo::new(workspace, library).run(report)?;
                beside_rmd(workspace, "rm-modes", &[])
            }
            Self::Grants => beside_rmd(workspace, "rm-grants", &[]),
            Self::Profile if !(answers("valgrind") && answers("strace")) => {
                println!("not profiled: valgrind or strace is missing (on Debian: apt-get install valgrind strace)");
                return Ok(());
            }
            Self::Profile => beside_rmd(workspace, "rm-grants", &["profile"]),
            Self::Policies => beside_rmd(workspace, "rm-policies", &[]),
            Self::Fairness => beside_rmd(workspace, "rm-fairness", &[]),
            Self::Crowd => beside_rmd(workspace, "rm-crowd", &[]),
            Self::Failover if !answers("etcd") => {
                println!("not measured: what a member's death costs, as etcd is missing (on Debian: apt-get install etcd-server)");
                return Ok(());
            }
            Self::Failover => beside_rmd(workspace, "rm-failover", &[]),
            Self::Transactions => peers::program(workspace, ["--transactions", "--seconds", "20"]),
        }?
        .run(report)
    }
}

const NO_VALGRIND: &str =
    "instructions per operation, as valgrind is missing (on Debian: apt-get install valgrind)";

/// Runs these benchmarks; when none is named, all but the profile, which takes longer than all the others, and the transactions,
/// which need the clients of other services.
pub(crate) fn run(
    workspace: &Workspace,
    parts: &[Part],
    report: &mut Report,
) -> Result<(), String> {
    let is_asked = |part: &&Part| {
        let is_left_out = matches!(part, Part::Profile | Part::Transactions);
        parts.contains(part) || (parts.is_empty() && !is_left_out)
    };
    for part in Part::value_variants().iter().filter(is_asked) {
        part.run(workspace, report)?;
        println!();
    }
    Ok(())
}

/// Fails where a cached read or write takes more instructions than it may; in CI also where nothing can count them.
pub(crate) fn check_instructions(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    if !answers("valgrind") {
        if std::env::var_os("CI").is_some() {
            return Err(NO_VALGRIND.into());
        }
        report.unchecked.push(NO_VALGRIND.into());
        return Ok(());
    }
    alone(workspace, "rm-bench", &["check-instructions"])?.run(report)
}

/// The command that builds what counts instructions.
pub(crate) fn build_instructions(workspace: &Workspace) -> Cargo {
    Cargo::new(workspace, [&["build"], &selection("rm-bench")[..]].concat())
}

/// A program of `rm-bench`, built as a user of the lock alone would build it.
const fn selection(name: &str) -> [&str; 5] {
    ["--release", "--package", "rm-bench", "--bin", name]
}

fn alone(workspace: &Workspace, name: &str, args: &[&str]) -> Result<Cargo, String> {
    Cargo::program(workspace, &selection(name), name, args)
}

/// Builds a benchmark together with `rmd` and `rmctl`, which it may start. All such benchmarks
/// select the same packages and features, so their dependencies are built once.
fn beside_rmd(workspace: &Workspace, name: &str, args: &[&str]) -> Result<Cargo, String> {
    let packages = [
        "--release",
        "--package",
        "rm-bench",
        "--package",
        "rm-cli",
        "--features",
        "rm-bench/network,rm-bench/simulation",
        // A profile of the server needs the names of its functions.
        "--config",
        "profile.release.package.rm-cli.strip=false",
    ];
    let programs = ["--bin", name, "--bin", "rmd", "--bin", "rmctl"];
    let selection = [&packages[..], &programs].concat();
    Cargo::program(workspace, &selection, name, args)
}

/// Returns whether there is such a program.
fn answers(program: &str) -> bool {
    let asked = Command::new(program)
        .arg("--version")
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    asked.is_ok_and(|status| status.success())
}
