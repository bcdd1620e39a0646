//! `cargo xtask simulate`: runs any number of cluster failure schedules in simulated time, in
//! release mode.

use std::ffi::OsString;

use super::scale::simulation;
use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

/// Options for `cargo xtask simulate`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Number of schedules of each kind
    #[arg(long, default_value = "1000", value_name = "N")]
    schedules: String,
    /// Seed of the first schedule; later schedules use consecutive seeds
    #[arg(long, default_value = "0", value_name = "N")]
    seed: String,
    /// One kind only: everything, moves, standalone, deaths, heirs, restarts, forced, together or
    /// visits
    #[arg(long)]
    kind: Option<String>,
    /// Number of schedules to run concurrently [default: number of CPUs]
    #[arg(long, value_name = "N")]
    threads: Option<String>,
}

pub(crate) fn run(
    workspace: &Workspace,
    options: &Options,
    report: &mut Report,
) -> Result<(), String> {
    let program = simulation("rm-tests", "rm-simulate");
    let mut args: Vec<OsString> = program.into_iter().map(Into::into).collect();
    let flags = [
        ("--schedules", Some(&options.schedules)),
        ("--seed", Some(&options.seed)),
        ("--kind", options.kind.as_ref()),
        ("--threads", options.threads.as_ref()),
    ];
    for (flag, value) in flags {
        if let Some(value) = value {
            args.extend([flag.into(), value.into()]);
        }
    }
    Cargo::new(workspace, args).run(report)
}
