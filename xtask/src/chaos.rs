//! `cargo xtask chaos`: runs real server and client processes under injected faults. The build has
//! assertions enabled, so each owner checks its ledger after every input.
//!
//! The task runs `rm-chaos` (`tests/chaos`) and passes any extra arguments on unchanged. `rm-chaos`
//! looks for `rmd` and `rmctl` in its own directory, so all three are built together.

use std::ffi::OsString;
use std::process::Command;

use crate::cargo::Cargo;
use crate::report::Report;
use crate::suite::PACKAGES;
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

/// Runs the suite's chaos step: a cluster coordinated by etcd, then a standalone server that
/// restarts. Reuses the existing test build.
pub(crate) fn run_both(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    // Building the examples selects the same features as the tests, so nothing is rebuilt.
    let build = [&PACKAGES[..], &["--bins", "--examples"]].concat();
    let etcd = std::env::var_os("RM_ETCD").unwrap_or_else(|| "etcd".into());
    let has_etcd = Command::new(etcd).arg("--version").output().is_ok();
    if has_etcd {
        run_built(workspace, &build, &Options::default(), report)?;
    } else if std::env::var_os("CI").is_some() {
        return Err("etcd was not found; install etcd-server or set RM_ETCD to its path".into());
    } else {
        println!(
            "skipped: the cluster run, because etcd was not found; install etcd-server or \
             set RM_ETCD to its path"
        );
    }
    let alone = Options {
        minutes: STANDALONE_MINUTES.into(),
        more: STANDALONE.map(Into::into).into(),
        ..Options::default()
    };
    run_built(workspace, &build, &alone, report)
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
