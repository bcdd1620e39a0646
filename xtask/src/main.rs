//! The project's own tasks, run as `cargo xtask TASK`.
//!
//! A newcomer needs cargo and nothing else: each task is a thin layer over cargo commands, which are printed
//! before they run, so that any of them can be repeated by hand. One module per task; `workspace` says where
//! things are, `cargo` runs a command, `report` counts tests.

mod ahead;
mod cargo;
mod chaos;
mod checks;
mod explore;
mod fuzz;
mod load;
mod loom;
mod measure;
mod miri;
mod mutants;
mod packages;
mod pin_api;
mod proto;
mod quick;
mod report;
mod stages;
mod suite;
mod test_index;
mod test_programs;
mod workspace;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::measure::{bench, peers, scale, simulate};
use crate::report::Report;
use crate::suite::Suite;
use crate::workspace::Workspace;

/// The project's own tasks.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask", disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Check what changed since the last commit, in two minutes
    ///
    /// Formatting; clippy on all that depends on the change; all tests of the packages that changed, and the unit tests of
    /// every library. Where nothing has changed since the last commit, what the branch changed since it left `main`.
    ///
    /// Left out: the integration tests of what depends on the change, the tests in documentation, the models, the
    /// exploration, browsers and databases. `cargo xtask test` and `cargo xtask verify` have them.
    Quick,
    /// Run what convinces that this works, up to the first failure
    Test(suite::Options),
    /// Run the longer checks, up to the first failure
    Verify {
        #[command(flatten)]
        options: suite::Options,
        /// Run the steps of `cargo xtask test` before them
        #[arg(long)]
        all: bool,
    },
    /// Check the concurrent parts under loom: every interleaving up to a bound of preemptions
    Loom(loom::Options),
    /// Check the concurrent parts under shuttle: schedules drawn at random, and more threads
    Shuttle(loom::RandomOptions),
    /// Explore small clusters exhaustively and print how many states each had
    Explore(explore::Options),
    /// Break the code on purpose, one seeded mutant at a time: a test must catch each
    Mutants {
        /// Try these mutants only (file names in tests/mutants without `.patch`)
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        /// Only check that every patch applies and names an existing test
        #[arg(long)]
        check: bool,
    },
    /// Run tests of the lock and of the async face in Miri, which finds undefined behaviour and data races
    Miri(miri::Options),
    /// Run the benchmarks
    Bench {
        /// Run these only
        #[arg(value_enum, value_name = "PART")]
        parts: Vec<bench::Part>,
    },
    /// Fuzz what reads bytes of strangers, led by coverage; needs a C++ compiler
    Fuzz(fuzz::Options),
    /// Run real servers and clients as processes, break what can be broken, and judge what the clients saw
    Chaos(chaos::Options),
    /// Run the lock services that are installed here, and this one, through the same workloads
    Peers(peers::Options),
    /// Simulate clusters of up to 100,000 nodes and print what an acquire costs in each
    Scale,
    /// Simulate clusters that fail, from seed to seed, and print what they went through
    Simulate(simulate::Options),
    /// Add the public API of the working tree to the checks in tests/public-api, for a release
    PinApi(pin_api::Options),
    /// Generate the wire types anew from the message schema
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
    // A suite builds everything once, which takes longer if it is incremental. Other tasks follow small changes.
    workspace.is_incremental = !matches!(task, Task::Test(_) | Task::Verify { .. });
    let mut report = Report::default();
    match task {
        // Their summary has the last word, so they tell of failures themselves.
        Task::Quick => return quick::run(&workspace),
        Task::Test(options) => return suite::run(&workspace, Suite::Test, &options),
        Task::Verify { options, all } => {
            let suite = if all { Suite::All } else { Suite::Verify };
            return suite::run(&workspace, suite, &options);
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
        Task::Proto { check } => proto::run(check)?,
        Task::PinApi(options) => pin_api::run(&workspace, &options, &mut report)?,
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::suite::Step;

    #[test]
    fn the_command_line_is_well_formed() {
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
