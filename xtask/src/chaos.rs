//! `cargo xtask chaos`: real servers and clients as processes, under faults, with the assertions of the exploration: each owner
//! checks its book after every input.
//!
//! The program is `rm-chaos` (`tests/chaos`), which receives all other arguments unchanged. It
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
    /// How long, the healed phase included
    #[arg(long, default_value = MINUTES, value_name = "N")]
    minutes: String,
    /// What the schedule of faults follows from [default: drawn, and printed]
    #[arg(long)]
    seed: Option<String>,
    /// More for `rm-chaos run`, such as --coordinator, --clients or --network
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "ARGS"
    )]
    more: Vec<OsString>,
}

/// The optimised build: it brings more clients to more places at once.
const OPTIMISED: [&str; 14] = [
    "--profile",
    "explore",
    // The crates of others take most of this build, and little of the run.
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

/// The default length of a run, which the suite uses for the cluster.
///
/// Both runs of the suite are long enough for every kind of fault. A test of the schedule in
/// `rm-chaos` checks that for these lengths.
const MINUTES: &str = "2.1";

/// The length of the suite's run with a standalone server.
const MINUTES_ALONE: &str = "1.1";

/// The other arguments of that run. Without etcd, a shorter lease is safe on a loaded machine.
const ALONE: [&str; 4] = ["--coordinator", "standalone", "--lease-ms", "2000"];

impl Default for Options {
    fn default() -> Self {
        Self {
            minutes: MINUTES.into(),
            seed: None,
            more: Vec::new(),
        }
    }
}

/// The part of the suite: several servers that agree by way of etcd, then one that stands alone and restarts. It takes the build
/// of the tests, which is there.
pub(crate) fn run_both(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    // With examples the crates get the features that they have in tests, so nothing is built anew.
    let build = [&PACKAGES[..], &["--bins", "--examples"]].concat();
    let etcd = std::env::var_os("RM_ETCD").unwrap_or_else(|| "etcd".into());
    let has_etcd = Command::new(etcd).arg("--version").output().is_ok();
    if has_etcd {
        run_built(workspace, &build, &Options::default(), report)?;
    } else if std::env::var_os("CI").is_some() {
        return Err("there is no etcd: install etcd-server, or name the program in RM_ETCD".into());
    } else {
        println!(
            "skipped: several servers. There is no etcd: install etcd-server, or name the program in RM_ETCD"
        );
    }
    let alone = Options {
        minutes: MINUTES_ALONE.into(),
        more: ALONE.map(Into::into).into(),
        ..Options::default()
    };
    run_built(workspace, &build, &alone, report)
}

pub(crate) fn run(
    workspace: &Workspace,
    options: &Options,
    report: &mut Report,
) -> Result<(), String> {
    run_built(workspace, &OPTIMISED, options, report)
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
