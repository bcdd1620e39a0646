//! `cargo xtask explore`: searches the state spaces of small clusters, and prints their sizes.

use crate::cargo::Cargo;
use crate::report::Report;
use crate::suite::targets::SEARCHES;
use crate::workspace::Workspace;

/// The environment variable that enables the test configurations that take minutes.
const LONG: &str = "RM_EXPLORE";

/// Options for `cargo xtask explore`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Add the larger clusters, which take minutes
    #[arg(long)]
    long: bool,
    /// Run the explorations whose name contains this
    filter: Option<String>,
}

pub(crate) fn run(
    workspace: &Workspace,
    options: &Options,
    report: &mut Report,
) -> Result<(), String> {
    let mut args = vec!["test", "--no-fail-fast", "--profile", "explore"];
    args.extend(SEARCHES.args(&["--package", "rm-types", "--package", "rm-txn"]));
    args.extend(["--test", "explore", "--test", "random_conversions"]);
    args.extend(options.filter.as_deref());
    args.extend(["--", "--show-output"]);

    let cargo = Cargo::new(workspace, args);
    match options.long {
        true => cargo.env(LONG, "long").run_tests(report),
        false => cargo.run_tests(report),
    }
}

/// Runs the long form of the failover simulation's random combinations. The test chooses new seeds,
/// and prints them first.
pub(crate) fn combinations(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let mut args = vec!["test", "--profile", "explore"];
    args.extend(SEARCHES.args(&["--test", "failover", "random_combinations"]));
    args.extend(["--", "--nocapture"]);
    let cargo = Cargo::new(workspace, args).env(LONG, "long");
    cargo.run_tests(report)
}
