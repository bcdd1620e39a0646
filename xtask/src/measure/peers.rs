//! `cargo xtask peers`: compares this lock service with the other lock services installed on this
//! machine, in release mode.
//!
//! The task runs `rm-peers` and passes any extra arguments on unchanged. `rm-peers` expects `rmd`
//! in its own directory.

use std::ffi::OsString;

use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

/// Options for `cargo xtask peers`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Compare with these peers only (comma-separated: etcd, redis, postgres)
    #[arg(long, value_name = "PEERS")]
    only: Option<OsString>,
    /// Seconds that each peer runs each workload
    #[arg(long, value_name = "N")]
    seconds: Option<OsString>,
    /// Extra arguments for `rm-peers`, such as --workloads, --rounds or --locks
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "ARGS"
    )]
    more: Vec<OsString>,
}

pub(crate) fn run(
    workspace: &Workspace,
    options: &Options,
    report: &mut Report,
) -> Result<(), String> {
    let mut args: Vec<OsString> = Vec::new();
    if let Some(only) = &options.only {
        args.extend(["--only".into(), only.clone()]);
    }
    if let Some(seconds) = &options.seconds {
        args.extend(["--seconds".into(), seconds.clone()]);
    }
    args.extend(options.more.iter().cloned());

    let packages = ["--package", "rm-peers", "--package", "rm-cli"];
    let programs = ["--bin", "rm-peers", "--bin", "rmd"];
    let features = ["--release", "--features", "rm-peers/services"];
    let selection = [&features[..], &packages, &programs].concat();
    Cargo::program(workspace, &selection, "rm-peers", args)?.run(report)
}
