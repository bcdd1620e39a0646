//! Runs the slow state-space searches and simulations of small clusters, for `cargo xtask explore`
//! and `cargo xtask verify`.
//!
//! These tests use a dedicated optimized profile with all assertions enabled. A plain `cargo test`
//! skips them.

use crate::cargo::Cargo;
use crate::report::Report;
use crate::suite::targets::tests_named;
use crate::workspace::Workspace;

/// The environment variable that enables the test configurations that take minutes.
const LONG: &str = "RM_EXPLORE";

/// Build arguments shared by the exploration and the simulations. They exclude the network layer.
const BUILD: [&str; 10] = [
    "test",
    "--profile",
    "explore",
    "--package",
    "rm-core",
    "--package",
    "rm-tests",
    "--no-default-features",
    "--features",
    "rm-core/testing",
];

/// The package whose search covers object transactions.
const TRANSACTIONS: &str = "rm-txn";

/// The package of the built-in types other than the read-write lock.
const TYPES: &str = "rm-types";

/// The searches and simulations of [`TYPES`].
const TYPE_TESTS: [&str; 3] = ["explore", "hostile_numbers", "simulate"];

/// The tests that simulate clusters, sessions and leases.
const SIMULATIONS: [&str; 8] = [
    "coordination",
    "deadlock_sim",
    "failover",
    "hostile_owner",
    "lease_sim",
    "policies",
    "root_moves",
    "simulate",
];

/// Options for `cargo xtask explore`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Options {
    /// Add the larger clusters, which take minutes
    #[arg(long)]
    long: bool,
    /// Run the explorations whose name contains this
    filter: Option<String>,
}

/// Returns `true` if a search or the step `simulations` runs the test target `name` of `package`.
#[cfg(test)]
pub(crate) fn runs(package: &str, name: &str) -> bool {
    match name {
        _ if package == TYPES => TYPE_TESTS.contains(&name),
        "explore" => BUILD.contains(&package) || package == TRANSACTIONS,
        _ => BUILD.contains(&package) && SIMULATIONS.contains(&name),
    }
}

/// Returns the command that builds the searches and simulations without running them.
pub(crate) fn build(workspace: &Workspace) -> Cargo {
    let all = [&SIMULATIONS[..], &["explore"]].concat();
    let args = [&BUILD[..], &tests_named(&all), &["--no-run"]].concat();
    Cargo::new(workspace, args)
}

pub(crate) fn run(
    workspace: &Workspace,
    options: &Options,
    report: &mut Report,
) -> Result<(), String> {
    let all = [&BUILD[..], &["--package", TYPES, "--package", TRANSACTIONS]].concat();
    search(workspace, &all, options).run_tests(report)
}

/// Returns the command that runs the searches of the lending protocol.
pub(crate) fn searches(workspace: &Workspace) -> Cargo {
    search(workspace, &BUILD, &Options::default())
}

/// Returns the command that runs the searches and simulations of the other built-in types.
pub(crate) fn built_in_types(workspace: &Workspace) -> Cargo {
    let build = ["test", "--profile", "explore", "--package", TYPES];
    let args = [&build[..], &tests_named(&TYPE_TESTS), &["--no-fail-fast"]].concat();
    Cargo::new(workspace, args)
}

/// Returns the command that runs the searches of object transactions.
pub(crate) fn transactions(workspace: &Workspace) -> Cargo {
    let build = ["test", "--profile", "explore", "--package", TRANSACTIONS];
    search(workspace, &build, &Options::default())
}

/// Returns the command that runs the long form of the failover simulation's random combinations.
pub(crate) fn combinations(workspace: &Workspace) -> Cargo {
    let args = [&BUILD[..], &["--test", "failover", "random_combinations"]].concat();
    Cargo::new(workspace, args).env(LONG, "long")
}

fn search(workspace: &Workspace, build: &[&str], options: &Options) -> Cargo {
    let mut args = [build, &["--test", "explore", "--no-fail-fast"]].concat();
    args.extend(options.filter.as_deref());
    args.extend(["--", "--show-output"]);
    let cargo = Cargo::new(workspace, args);
    match options.long {
        true => cargo.env(LONG, "long"),
        false => cargo,
    }
}

/// Returns the command that runs all simulation tests.
pub(crate) fn simulations(workspace: &Workspace) -> Cargo {
    let args = [&BUILD[..], &tests_named(&SIMULATIONS), &["--no-fail-fast"]].concat();
    Cargo::new(workspace, args)
}
