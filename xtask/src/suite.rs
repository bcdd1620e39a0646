//! `cargo xtask test` and `cargo xtask verify`: the checks that every change must pass.
//!
//! `test` runs the basic steps, and `verify` runs the rest. The steps run in the order of [`Step`],
//! cheapest first. Each step runs all its tests, so one run shows all of that step's failures.

use std::process::ExitCode;

use clap::ValueEnum;

use crate::ahead::{Ahead, Job};
use crate::cargo::Cargo;
use crate::checks::{alone, dependencies, layers, names, purity, sizes, targets, wording};
use crate::measure::bench;
use crate::report::Report;
use crate::stages::Stages;
use crate::workspace::Workspace;
use crate::{chaos, explore, fuzz, loom, mutants, packages, proto, test_programs};

/// The packages that `cargo xtask test` builds. This excludes the packages that pull in browsers,
/// databases and telemetry. It also excludes the loom models, which need their `cfg` flags, and the
/// Python module, whose tests need Python.
///
/// Cargo rebuilds a crate for each feature set, and the features depend on the selected packages.
/// Every step therefore uses this selection where possible.
pub(crate) const PACKAGES: [&str; 9] = [
    "--workspace",
    "--exclude",
    "rm-browser",
    "--exclude",
    "rm-integrations",
    "--exclude",
    "rm-loom",
    "--exclude",
    "rm-python",
];

/// Cargo arguments that select the browser and integration tests, which `cargo xtask test` leaves
/// out, and the clients of other lock services. `rm-feature-floor` lets them reuse its build.
const OTHERS: [&str; 10] = [
    "--package",
    "rm-feature-floor",
    "--package",
    "rm-browser",
    "--package",
    "rm-integrations",
    "--package",
    "rm-peers",
    "--features",
    "rm-peers/services",
];

/// Every package, including the clients of other lock services. A single clippy run checks each
/// dependency only once.
const EVERYTHING: [&str; 3] = [
    "--workspace",
    "--features",
    "rm-peers/services,rm-public-api/integrations",
];

/// The test target for the resource type verifier. It instantiates so many types that an optimized
/// build costs more time than it saves.
const TYPE_CHECK: &str = "verify";

/// Cargo arguments that select all targets of `PACKAGES`, including binaries that no test uses.
/// They do not select the tests that a plain `cargo test` skips.
pub(crate) const ALL_TARGETS: [&str; 3] = [
    "--all-targets",
    "--features",
    "rm-bench/network,rm-bench/simulation,rm-tests/simulation",
];

/// Slow fault and scale tests over real sockets. A plain `cargo test` skips them.
const FAULTS: [&str; 6] = [
    "corpus",
    "crashes",
    "crowds",
    "stress",
    // The remaining targets mostly wait for leases and for etcd.
    "network_faults",
    "promises",
];

/// The number of CPU-intensive targets at the start of [`FAULTS`].
const BUSY: usize = 4;

/// Filters for the load tests in the other targets, and for the tests that wait for many seconds.
/// The step `faults` runs them instead of the step `tests`.
const SLOW: [&str; 7] = [
    "a_program_gets_sigterm_in_each_outage",
    "deadlocks::load::",
    "ls_resumes_after_its_reader_pauses",
    "one_sweep_returns_a_bounded_number_of_loans",
    "server_returns_the_memory_of_evicted_locks",
    "takeover_does_not_wait_for_lease",
    "ten_thousand_locks_are_released",
];

/// Number of concurrent test threads for the targets that mostly wait.
const CONCURRENT_WAITING: &str = "6";

/// A step of the suite. The variants are in execution order. Steps that mostly wait come early, so
/// that they overlap with the [background builds](crate::ahead).
#[derive(Clone, Copy, Debug, Eq, PartialEq, PartialOrd, ValueEnum)]
pub(crate) enum Step {
    /// The code is formatted
    Fmt,
    /// Dependencies, layers, file sizes and type names follow the project's rules
    Purity,
    /// The text has no retired words, and no spelling mistakes if typos is installed
    Wording,
    /// Licenses, sources and versions of all dependencies follow deny.toml
    Deps,
    /// The generated wire types match the message schema
    Proto,
    /// Unit, integration and documentation tests pass, and none is ignored
    Tests,
    /// A loom model of the read-write lock passes
    Sample,
    /// Clippy reports no warnings for any target
    Clippy,
    /// Servers and clients survive crashes, partitions, floods and invalid input
    Faults,
    /// Lock guarantees hold for real processes under faults, clustered and standalone
    Chaos,
    /// The resource type verifier accepts sound types and rejects each unsound one
    Types,
    /// Every seeded mutant still applies and names an existing test
    Mutants,
    /// Each library crate builds without warnings by itself, rm-net and rm-cli with each feature
    Alone,
    /// The libraries and programs type-check for other platforms; needs their standard libraries
    Targets,
    /// The documentation builds without warnings
    Doc,
    /// The browser, database, web framework and telemetry tests pass
    Integrations,
    /// The project works when installed, packaged or used as a dependency; needs dpkg-deb
    Packages,
    /// The Python package passes its lints and tests, and installs with pip; needs Python 3.11
    Python,
    /// The Go, Java and Node clients work under faults; needs their toolchains and the step python
    Clients,
    /// The Helm chart installs, and its pods keep locks under faults; needs Helm and Kubernetes
    Chart,
    /// The exhaustive exploration of small clusters finds no violation
    Explore,
    /// Cluster, session and lease guarantees hold under simulated failures
    Simulations,
    /// The loom models pass, up to a preemption bound
    Loom,
    /// The models pass under shuttle with random schedules
    Shuttle,
    /// Code that handles untrusted input survives brief fuzzing; needs a C++ compiler
    Fuzz,
    /// Cached reads and writes stay within their instruction limits; needs valgrind
    Instructions,
}

/// The default set of steps when none is selected.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Suite {
    /// The steps of `cargo xtask test`.
    Test,
    /// The steps of `cargo xtask verify`.
    Verify,
    /// Both suites in sequence, without redundant steps.
    All,
}

/// Options that select the steps to run. Both `test` and `verify` accept every step.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Run these steps only (comma-separated; `--list` names them)
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        value_name = "STEP",
        hide_possible_values = true
    )]
    pub(crate) only: Vec<Step>,
    /// Skip these steps (comma-separated)
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        value_name = "STEP",
        hide_possible_values = true
    )]
    skip: Vec<Step>,
    /// List the steps and their suites without running them
    #[arg(long)]
    list: bool,
}

impl Suite {
    fn has(self, step: Step) -> bool {
        match self {
            Self::Test => step <= Step::Sample,
            Self::Verify => step > Step::Sample,
            // The full loom step already runs the sample models.
            Self::All => step != Step::Sample,
        }
    }
}

impl Step {
    fn name(self) -> String {
        let value = self.to_possible_value().expect("no step is hidden");
        value.get_name().to_owned()
    }

    fn run(self, workspace: &Workspace, report: &mut Report) -> Result<(), String> {
        match self {
            Self::Fmt => fmt(workspace, report),
            Self::Purity => layers::run(workspace)
                .and(sizes::run(workspace))
                .and(names::run(workspace))
                .and(purity::run(workspace)),
            Self::Wording => {
                wording::retired_words(workspace).and(wording::spelling(workspace, report))
            }
            Self::Deps => dependencies::run(workspace, report),
            Self::Proto => proto::run(true),
            Self::Clippy => {
                clippy(workspace, &EVERYTHING, &ALL_TARGETS, report)?;
                // `--all-targets` omits the tests that a plain `cargo test` skips, so name them
                // explicitly.
                let left_out = [&FAULTS[..], &explore::SIMULATIONS, &["explore", TYPE_CHECK]];
                let left_out = tests_named(&left_out.concat());
                let left_out = [&ALL_TARGETS[1..], &["--lib", "--bins"], &left_out].concat();
                clippy(workspace, &EVERYTHING, &left_out, report)?;
                loom::lint(workspace, report)
            }
            Self::Tests => {
                let programs = test(workspace, &PACKAGES, report);
                let documented = tests_of(workspace, &[&PACKAGES[..], &["--doc"]].concat());
                programs.and(run_all(documented, report))
            }
            Self::Faults => faults(workspace, report),
            Self::Types => run_all(chosen_tests(workspace, &[TYPE_CHECK]), report),
            Self::Sample => loom::run_sample(workspace, report),
            Self::Mutants => mutants::check(workspace, &[]),
            Self::Alone => alone::run(workspace, report),
            Self::Targets => targets::run(workspace, report),
            Self::Doc => Cargo::new(workspace, ["doc", "--workspace", "--no-deps"])
                .env("RUSTDOCFLAGS", "-D warnings")
                .run(report),
            Self::Integrations => run_all(tests_of(workspace, &OTHERS), report),
            Self::Packages => packages::check(workspace, report),
            Self::Python => packages::check_python(workspace, report),
            Self::Clients => packages::check_clients(workspace, report),
            Self::Chart => packages::check_chart(workspace, report),
            Self::Explore => explore::run(workspace, &explore::Options::default(), report),
            Self::Simulations => explore::simulations(workspace).run_tests(report),
            Self::Loom => loom::run(workspace, &loom::Options::default(), report),
            Self::Shuttle => loom::run_random(workspace, &loom::RandomOptions::default(), report),
            Self::Fuzz => fuzz::run_bounded(workspace, report),
            Self::Chaos => chaos::run_both(workspace, report),
            Self::Instructions => bench::check_instructions(workspace, report),
        }
    }
}

pub(crate) fn fmt(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    Cargo::new(workspace, ["fmt", "--all", "--", "--check"]).run(report)
}

/// Runs clippy on the given packages and targets, treating warnings as errors.
pub(crate) fn clippy(
    workspace: &Workspace,
    packages: &[&str],
    targets: &[&str],
    report: &mut Report,
) -> Result<(), String> {
    let command = [&["clippy"], packages, targets, &["--", "-D", "warnings"]].concat();
    Cargo::new(workspace, command).run(report)
}

/// Returns the cargo arguments that select the named test targets.
pub(crate) fn tests_named<'a>(names: &[&'a str]) -> Vec<&'a str> {
    names.iter().flat_map(|name| ["--test", *name]).collect()
}

/// Returns the command that runs the named test targets of `PACKAGES`. The command also runs the
/// few unit tests of the binaries, so that their packages have a selected target. Otherwise cargo
/// would ignore those packages, change the features of their dependencies, and rebuild.
fn chosen_tests(workspace: &Workspace, names: &[&str]) -> Cargo {
    tests_of(
        workspace,
        &[&PACKAGES[..], &["--bins"], &tests_named(names)].concat(),
    )
}

/// Runs the tests in [`FAULTS`] and [`SLOW`].
fn faults(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let (busy, waiting) = FAULTS.split_at(BUSY);
    let waiting = chosen_tests(workspace, waiting).env("RUST_TEST_THREADS", CONCURRENT_WAITING);
    let waited = run_all(waiting, report);
    let slow = test_programs::run(workspace, &PACKAGES, &SLOW, report);
    let busy = run_all(chosen_tests(workspace, busy), report);
    waited.and(slow).and(busy)
}

/// Runs the test binaries of `packages`, without the [`SLOW`] tests. Fails if any test is ignored.
pub(crate) fn test(
    workspace: &Workspace,
    packages: &[&str],
    report: &mut Report,
) -> Result<(), String> {
    let skipped = SLOW.map(|filter| ["--skip", filter]);
    test_programs::run(workspace, packages, skipped.as_flattened(), report)?;
    refuse_ignored(report)
}

fn tests_of(workspace: &Workspace, packages: &[&str]) -> Cargo {
    Cargo::new(workspace, [&["test", "--no-fail-fast"], packages].concat())
}

fn run_all(tests: Cargo, report: &mut Report) -> Result<(), String> {
    tests.run_tests(report)?;
    refuse_ignored(report)
}

fn refuse_ignored(report: &Report) -> Result<(), String> {
    match report.tally.ignored {
        0 => Ok(()),
        ignored => Err(format!("ignored tests: {ignored}; fix or remove them")),
    }
}

/// Prints the list of steps.
fn list() {
    for step in Step::value_variants() {
        let value = step.to_possible_value().expect("no step is hidden");
        let help = value.get_help().map(ToString::to_string);
        let suite = if Suite::Test.has(*step) {
            "test"
        } else {
            "verify"
        };
        println!(
            "{:<12} {suite:<6} {}",
            value.get_name(),
            help.unwrap_or_default()
        );
    }
}

/// Runs the steps of a suite, or the selected steps. The summary reports any failure.
pub(crate) fn run(
    workspace: &Workspace,
    suite: Suite,
    options: &Options,
) -> Result<ExitCode, String> {
    if options.list {
        list();
        return Ok(ExitCode::SUCCESS);
    }
    let steps = select(suite, &options.only, &options.skip);
    if steps.is_empty() {
        return Err("no steps to run: --skip excludes every selected step".into());
    }
    let folder = workspace.target("ahead");
    // Use two job queues, because building one crate keeps only one CPU busy.
    let is_model = |step: &Step| matches!(step, Step::Sample | Step::Loom | Step::Shuttle);
    let later = steps.iter().copied().filter(|_| options.only.is_empty());
    let (models, others): (Vec<_>, Vec<_>) = later.partition(is_model);
    let lanes = [models, others].map(|steps| Ahead::start(jobs(workspace, &steps), folder.clone()));
    let mut stages = Stages::default();
    for step in steps {
        let lanes = &lanes;
        stages.add(step.name(), move |report| {
            let name = step.name();
            match lanes.iter().find_map(|lane| lane.outcome(&name)) {
                Some(outcome) => outcome.tell(report),
                None => step.run(workspace, report),
            }
        });
    }
    Ok(stages.run(Report::default()))
}

/// Returns the background jobs for `steps`: first their builds, then their CPU-bound tests. By the
/// time those tests start, the timing-sensitive steps with real servers have mostly finished.
fn jobs(workspace: &Workspace, steps: &[Step]) -> Vec<Job> {
    let (mut builds, mut tests) = (Vec::new(), Vec::new());
    for step in steps {
        let of_step = |cargo| Job::Tests(step.name(), cargo);
        match step {
            Step::Sample => builds.push(loom::build_sample(workspace)),
            Step::Explore => {
                builds.push(explore::build(workspace));
                let options = explore::Options::default();
                tests.push(of_step(explore::searches(workspace, &options)));
            }
            Step::Simulations => tests.push(of_step(explore::simulations(workspace))),
            Step::Loom => {
                builds.push(loom::build(workspace, "loom"));
                let options = loom::Options::default();
                tests.push(of_step(loom::interleavings(workspace, &options)));
            }
            Step::Shuttle => {
                builds.push(loom::build(workspace, "shuttle"));
                let options = loom::RandomOptions::default();
                tests.push(of_step(loom::schedules(workspace, &options)));
            }
            // If the build cannot be set up, the step itself reports the error.
            Step::Fuzz => builds.extend(fuzz::build(workspace)),
            Step::Instructions => builds.push(bench::build_instructions(workspace)),
            _ => {}
        }
    }
    builds.into_iter().map(Job::Build).chain(tests).collect()
}

fn select(suite: Suite, only: &[Step], skip: &[Step]) -> Vec<Step> {
    let is_chosen = |step: Step| match only {
        [] => suite.has(step),
        only => only.contains(&step),
    };
    let steps = Step::value_variants().iter().copied();
    steps
        .filter(|step| is_chosen(*step) && !skip.contains(step))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chosen_steps_run_in_the_order_of_the_suite() {
        let chosen = [Step::Loom, Step::Fmt];
        assert_eq!(select(Suite::Test, &chosen, &[]), [Step::Fmt, Step::Loom]);
        assert_eq!(select(Suite::Test, &chosen, &[Step::Fmt]), [Step::Loom]);
    }

    #[test]
    fn every_step_is_in_one_of_the_two_commands() {
        let both = [Suite::Test, Suite::Verify].map(|suite| select(suite, &[], &[]));
        assert_eq!(both.concat(), Step::value_variants());
        let all = both.concat();
        let all: Vec<_> = all
            .into_iter()
            .filter(|step| *step != Step::Sample)
            .collect();
        assert_eq!(select(Suite::All, &[], &[]), all);
    }
}
