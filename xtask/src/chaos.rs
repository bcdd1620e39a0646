//! `cargo xtask chaos`: runs real server and client processes under injected faults. The build has
//! assertions enabled, so each owner checks its ledger after every input.
//!
//! The task runs `rm-chaos` (`tests/chaos`) and passes any extra arguments on unchanged. `rm-chaos`
//! looks for `rmd` and `rmctl` in its own directory, so all three are built together.

use std::ffi::OsString;
use std::process::Command;

use crate::cargo::Cargo;
use crate::report::Report;
use crate::suite::targets;
use crate::workspace::Workspace;

/// The options of a chaos run.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Duration of the run in minutes, including the healed phase
    #[arg(long, default_value = MINUTES, value_name = "N")]
    minutes: String,
    /// Seed for the fault schedule [default: random, and printed]
    #[arg(long)]
    seed: Option<String>,
    /// Extra arguments for `rm-chaos run`, such as --coordinator, --clients or --network
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "ARGS"
    )]
    more: Vec<OsString>,
}

/// Arguments for the optimized build, which exercises more concurrency.
const OPTIMIZED: [&str; 14] = [
    "--profile",
    "explore",
    // Dependencies dominate the build time but not the run time.
    "--config",
    r#"profile.explore.package."*".opt-level=1"#,
    "--package",
    "rm-chaos",
    "--package",
    "rm-cli",
    "--bin",
    "rm-chaos",
    "--bin",
    "rmd",
    "--bin",
    "rmctl",
];

/// The default length of a run, in minutes. The test suite uses it for the cluster run.
///
/// Both the cluster run and the standalone run are long enough to include every kind of fault. A
/// test of the fault schedule in `rm-chaos` verifies this for both lengths.
const MINUTES: &str = "2.1";

/// The length of the test suite's standalone run, in minutes.
const STANDALONE_MINUTES: &str = "1.1";

/// The other arguments for the standalone run. Without etcd, a shorter lease is safe even on a
/// loaded machine.
const STANDALONE: [&str; 4] = ["--coordinator", "standalone", "--lease-ms", "2000"];

impl Default for Options {
    fn default() -> Self {
        Self {
            minutes: MINUTES.into(),
            seed: None,
            more: Vec::new(),
        }
    }
}

/// Runs the step `chaos`: a cluster that etcd coordinates. Reuses the build of the tests.
pub(crate) fn run_cluster(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let etcd = std::env::var_os("RM_ETCD").unwrap_or_else(|| "etcd".into());
    if Command::new(etcd).arg("--version").output().is_err() {
        return report.missing_tool(
            "chaos in a cluster, as etcd is missing (install etcd-server or set RM_ETCD)",
        );
    }
    run_built(workspace, &targets::programs(), &Options::default(), report)
}

/// Runs the step `standalone-chaos`: one server that restarts. Reuses the build of the tests.
pub(crate) fn run_standalone(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let options = Options {
        minutes: STANDALONE_MINUTES.into(),
        more: STANDALONE.map(Into::into).into(),
        ..Options::default()
    };
    run_built(workspace, &targets::programs(), &options, report)
}

pub(crate) fn run(
    workspace: &Workspace,
    options: &Options,
    report: &mut Report,
) -> Result<(), String> {
    run_built(workspace, &OPTIMIZED, options, report)
}

fn run_built(
    workspace: &Workspace,
    build: &[&str],
    options: &Options,
    report: &mut Report,
) -> Result<(), String> {
    let mut args: Vec<OsString> = ["run", "--minutes", &options.minutes]
        .map(Into::into)
        .into();
    if let Some(seed) = &options.seed {
        args.extend(["--seed".into(), seed.into()]);
    }
    args.extend(options.more.iter().cloned());
    Cargo::program(workspace, build, "rm-chaos", args)?.run(report)
}
