//! Development tasks, run as `cargo xtask TASK`.
//!
//! Each task is a thin layer over cargo commands, which are printed before they run so that you can
//! repeat them manually. There is one module per task.

mod cargo;
mod chaos;
mod checks;
mod explore;
mod fuzz;
mod loom;
mod manual;
mod measure;
mod miri;
mod mutants;
mod packages;
mod pin_api;
mod release;
mod report;
mod suite;
mod workspace;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::cargo::Cargo;
use crate::measure::{bench, peers, scale, simulate};
use crate::report::Report;
use crate::suite::{Group, Tier};
use crate::workspace::Workspace;

/// Development tasks for this project.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask", disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Test the lock, a custom type and loom models; needs only cargo, git and a C compiler
    Test(suite::Options),
    /// Run the other checks that every change must pass; needs cargo-nextest
    Verify {
        #[command(flatten)]
        options: suite::Options,
        /// Run the steps of `cargo xtask test` first
        #[arg(long)]
        all: bool,
    },
    /// Run the expensive checks, which only some changes need
    Long {
        /// Run these groups [default: all except release]
        #[arg(value_enum, value_name = "GROUP")]
        groups: Vec<Group>,
        /// Run only the groups whose files differ from those of this commit
        #[arg(long, value_name = "BASE")]
        changed: Option<String>,
        #[command(flatten)]
        options: suite::Options,
    },
    /// Check concurrent code with loom: all interleavings up to a preemption bound
    Loom(loom::Options),
    /// Check concurrent code with shuttle: random schedules and more threads
    Shuttle(loom::RandomOptions),
    /// Explore small clusters exhaustively and print their state counts
    Explore(explore::Options),
    /// Apply each seeded mutant and check that a test catches it
    Mutants {
        /// Try these mutants only (file names in tests/mutants without `.patch`)
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        /// Only check that every patch applies and names an existing test
        #[arg(long)]
        check: bool,
    },
    /// Run the lock and async API tests in Miri to find undefined behavior and races
    Miri(miri::Options),
    /// Run the benchmarks
    Bench {
        /// Run these only
        #[arg(value_enum, value_name = "PART")]
        parts: Vec<bench::Part>,
    },
    /// Fuzz the code that handles untrusted input; needs a C++ compiler
    Fuzz(fuzz::Options),
    /// Run real servers and clients under injected faults and check the results
    Chaos(chaos::Options),
    /// Compare this lock service with the installed ones on the same workloads
    Peers(peers::Options),
    /// Simulate clusters of up to 100,000 nodes and print the cost of an acquire
    Scale,
    /// Simulate cluster failures over a range of seeds and print statistics
    Simulate(simulate::Options),
    /// Build the manual into target/book; needs mdbook
    Manual(manual::Options),
    /// Build the artifacts of a release into target/artifacts
    Release(release::Options),
    /// Print the licenses of the crates that the released binaries link
    Notices,
    /// Regenerate the checks in tests/public-api from the last release's documented API
    PinApi,
    /// Regenerate the wire types from the message schema
    Proto {
        /// Change nothing; fail if the generated file is out of date
        #[arg(long)]
        check: bool,
    },
}

fn main() -> ExitCode {
    match run(Cli::parse().task) {
        Ok(code) => code,
        Err(reason) => {
            eprintln!("error: {reason}");
            ExitCode::FAILURE
        }
    }
}

fn run(task: Task) -> Result<ExitCode, String> {
    let mut workspace = Workspace::locate()?;
    // A test suite builds everything once, which is slower with incremental compilation. Other
    // tasks typically rebuild after small changes, where incremental compilation helps.
    workspace.is_incremental = !matches!(
        task,
        Task::Test(_) | Task::Verify { .. } | Task::Long { .. }
    );
    let mut report = Report::default();
    match task {
        // These tasks report failures themselves, so that their summary is printed last.
        Task::Test(options) => return suite::run(&workspace, &[Tier::Test], &options),
        Task::Verify { options, all } => {
            let tiers: &[Tier] = match all {
                true => &[Tier::Test, Tier::Verify],
                false => &[Tier::Verify],
            };
            return suite::run(&workspace, tiers, &options);
        }
        Task::Long {
            groups,
            changed,
            options,
        } => {
            let groups = Group::select(&workspace, groups, changed.as_deref())?;
            let tiers: Vec<Tier> = groups.into_iter().map(Tier::Long).collect();
            return suite::run(&workspace, &tiers, &options);
        }
        Task::Loom(options) => loom::run(&workspace, &options, &mut report)?,
        Task::Shuttle(options) => loom::run_random(&workspace, &options, &mut report)?,
        Task::Explore(options) => explore::run(&workspace, &options, &mut report)?,
        Task::Fuzz(options) => fuzz::run(&workspace, &options, &mut report)?,
        Task::Mutants { names, check: true } => mutants::check(&workspace, &names)?,
        Task::Mutants { names, .. } => mutants::run(&workspace, &names)?,
        Task::Miri(options) => miri::run(&workspace, &options, &mut report)?,
        Task::Bench { parts } => bench::run(&workspace, &parts, &mut report)?,
        Task::Chaos(options) => chaos::run(&workspace, &options, &mut report)?,
        Task::Peers(options) => peers::run(&workspace, &options, &mut report)?,
        Task::Scale => scale::run(&workspace, &mut report)?,
        Task::Simulate(options) => simulate::run(&workspace, &options, &mut report)?,
        Task::Proto { check } => {
            let mut args = vec!["run", "--quiet", "--package", "rm-proto", "--"];
            args.extend(check.then_some("--check"));
            Cargo::new(&workspace, args).run(&mut report)?;
        }
        Task::Manual(options) => manual::run(&workspace, &options, &mut report)?,
        Task::Release(options) => release::run(&workspace, &options, &mut report)?,
        Task::Notices => release::notices::print(&workspace)?,
        Task::PinApi => pin_api::run(&workspace, &mut report)?,
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::suite::Step;

    #[test]
    fn cli_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn steps_are_given_as_one_comma_separated_list() {
        let cli = Cli::parse_from(["xtask", "test", "--only", "fmt,clippy"]);
        let Task::Test(options) = cli.task else {
            panic!("`test` parsed as {:?}", cli.task)
        };
        assert_eq!(options.only, [Step::Fmt, Step::Clippy]);
    }
}
