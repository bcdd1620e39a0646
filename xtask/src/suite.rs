//! `cargo xtask test` and `cargo xtask verify`: what a change has to pass.
//!
//! `test` convinces a newcomer; `verify` is the rest. The steps run in the order of
//! [`Step`], the cheap ones first. Within a step all tests run, so that one run shows every failure of its kind.

use std::process::ExitCode;

use clap::ValueEnum;

use crate::ahead::{Ahead, Job};
use crate::cargo::Cargo;
use crate::checks::{alone, dependencies, layers, names, purity, sizes, wording};
use crate::measure::bench;
use crate::report::Report;
use crate::stages::Stages;
use crate::workspace::Workspace;
use crate::{chaos, explore, fuzz, loom, mutants, packages, proto, test_programs};

/// The packages that `test` builds: all but those that bring browsers, databases and telemetry along, and the models, which
/// are empty without their flags.
///
/// Cargo builds a crate anew for each set of features, and the features follow from the packages that a command names. So
/// each step that can names these.
pub(crate) const PACKAGES: [&str; 7] = [
    "--workspace",
    "--exclude",
    "rm-browser",
    "--exclude",
    "rm-integrations",
    "--exclude",
    "rm-loom",
];

/// The packages that `test` leaves out, and the clients of other lock services.
const OTHERS: [&str; 8] = [
    "--package",
    "rm-browser",
    "--package",
    "rm-integrations",
    "--package",
    "rm-peers",
    "--features",
    "rm-peers/services",
];

/// Every package, with the clients of other lock services. Clippy reads them in one go, and so each dependency once.
const EVERYTHING: [&str; 3] = [
    "--workspace",
    "--features",
    "rm-peers/services,rm-public-api/integrations",
];

/// The tests of the check of a resource type. They make it for so many types that optimising takes longer than it saves.
const TYPE_CHECK: &str = "verify";

/// All that `PACKAGES` hold but the tests that a plain `cargo test` leaves out: also the programs that tests have no use for.
pub(crate) const ALL_TARGETS: [&str; 3] = [
    "--all-targets",
    "--features",
    "rm-bench/network,rm-bench/simulation,rm-tests/simulation",
];

/// Tests over real sockets that take minutes, with faults or with very many of everything. A plain `cargo test` leaves them out.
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

/// So many tests that wait run at once.
const WAITING_AT_ONCE: &str = "6";

/// One step. The order of the variants is the order of the run: what waits more than it works comes early, while there are builds to
/// make [ahead](crate::ahead).
#[derive(Clone, Copy, Debug, Eq, PartialEq, PartialOrd, ValueEnum)]
pub(crate) enum Step {
    /// The code is formatted
    Fmt,
    /// Dependencies, layers, file sizes and type names follow the project's rules
    Purity,
    /// The text has no retired words, and no spelling mistakes if typos is installed
    Wording,
    /// Licences, sources and versions of all dependencies follow deny.toml
    Deps,
    /// The generated wire types match the message schema
    Proto,
    /// Unit, integration and documentation tests pass, and none is ignored
    Tests,
    /// Two of the loom models pass
    Sample,
    /// Clippy is content with every target
    Clippy,
    /// Servers and clients lose nothing when they are killed, cut off, flooded and lied to
    Faults,
    /// Real processes under faults keep what locks promise: three servers with etcd, then one alone
    Chaos,
    /// The check of a resource type passes sound types, and fails each unsound one for its own reason
    Types,
    /// Every seeded mutant still applies and names an existing test
    Mutants,
    /// Each library crate builds without warnings by itself, rm-net and rm-cli with each feature
    Alone,
    /// The documentation builds without warnings
    Doc,
    /// The tests beside a browser, databases, web frameworks and telemetry pass
    Integrations,
    /// Installed, packed and as a dependency of a new program, it works; needs dpkg-deb
    Packages,
    /// The exhaustive exploration of small clusters finds no violation
    Explore,
    /// Clusters, sessions and leases keep their promises in simulated time, whatever fails
    Simulations,
    /// The loom models pass, up to a bound of preemptions
    Loom,
    /// The models pass under shuttle, for schedules drawn at random
    Shuttle,
    /// What reads bytes of strangers, under a fuzzer for a moment; needs a C++ compiler
    Fuzz,
    /// A cached read and a cached write take no more instructions than they may; needs valgrind
    Instructions,
}

/// A suite of steps, which runs when no step is chosen.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Suite {
    /// Those of `cargo xtask test`.
    Test,
    /// Those of `cargo xtask verify`.
    Verify,
    /// Both, one after the other, without what one of them repeats.
    All,
}

/// The choice of the steps to run. Both commands know all of them.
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
    /// Leave these steps out (comma-separated)
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        value_name = "STEP",
        hide_possible_values = true
    )]
    skip: Vec<Step>,
    /// Name the steps and which command has them, run none
    #[arg(long)]
    list: bool,
}

impl Suite {
    fn has(self, step: Step) -> bool {
        match self {
            Self::Test => step <= Step::Sample,
            Self::Verify => step > Step::Sample,
            // All of what it samples is run anyway.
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
                // Left out of a plain `cargo test`, they are left out of "all targets" as well.
                let left_out = [&FAULTS[..], &explore::SIMULATIONS, &["explore", TYPE_CHECK]];
                let left_out = tests_named(&left_out.concat());
                let left_out = [&ALL_TARGETS[1..], &["--lib", "--bins"], &left_out].concat();
                clippy(workspace, &EVERYTHING, &left_out, report)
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
            Self::Doc => Cargo::new(workspace, ["doc", "--workspace", "--no-deps"])
                .env("RUSTDOCFLAGS", "-D warnings")
                .run(report),
            Self::Integrations => run_all(tests_of(workspace, &OTHERS), report),
            Self::Packages => packages::check(workspace, report),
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

/// Clippy on these targets of these packages. A warning is a failure.
pub(crate) fn clippy(
    workspace: &Workspace,
    packages: &[&str],
    targets: &[&str],
    report: &mut Report,
) -> Result<(), String> {
    let command = [&["clippy"], packages, targets, &["--", "-D", "warnings"]].concat();
    Cargo::new(workspace, command).run(report)
}

/// The arguments by which cargo takes these tests.
pub(crate) fn tests_named<'a>(names: &[&'a str]) -> Vec<&'a str> {
    names.iter().flat_map(|name| ["--test", *name]).collect()
}

/// The command that runs these tests of `PACKAGES`. The few of all programs come along: cargo counts a package of which nothing is
/// selected as absent, and its dependencies would lose features and be built anew.
fn chosen_tests(workspace: &Workspace, names: &[&str]) -> Cargo {
    tests_of(
        workspace,
        &[&PACKAGES[..], &["--bins"], &tests_named(names)].concat(),
    )
}

/// The tests of `FAULTS`.
fn faults(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let (busy, waiting) = FAULTS.split_at(BUSY);
    let waiting = chosen_tests(workspace, waiting).env("RUST_TEST_THREADS", WAITING_AT_ONCE);
    let waited = run_all(waiting, report);
    run_all(chosen_tests(workspace, busy), report).and(waited)
}

/// The test programs of these packages. None may be ignored.
pub(crate) fn test(
    workspace: &Workspace,
    packages: &[&str],
    report: &mut Report,
) -> Result<(), String> {
    test_programs::run(workspace, packages, report)?;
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
        ignored => Err(format!(
            "ignored tests: {ignored}; mend them or take them out"
        )),
    }
}

/// Names the steps.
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

/// Runs the steps of a suite, or those that are chosen. A failed one is told in the summary.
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
        return Err("no step is left to run: --only and --skip exclude each other".into());
    }
    let folder = workspace.target("ahead");
    // In two lanes, since the build of one crate keeps but one processor busy.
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

/// Returns what can be done for the later of these steps while earlier ones wait: what they build for themselves, then tests that work
/// without a pause. By then the steps with real servers are mostly over, whose tests go by the clock.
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
            // Where it cannot be built, the step says why.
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
