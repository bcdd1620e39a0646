//! Assigns each test target of the workspace to a step, and runs the targets of a step.
//!
//! Cargo builds a crate once for each set of features, and the features depend on the selected
//! packages. The steps therefore share a few selections. `rm-feature-floor` gives most dependencies
//! the same features in all of them.

use super::steps::Step;
use crate::cargo::Cargo;
use crate::report::Report;
use crate::test_programs;
use crate::workspace::Workspace;

/// Packages that are built together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Selection {
    packages: &'static [&'static str],
    features: &'static str,
}

/// The libraries, and the tests that use `rm-net` without its optional features.
pub(crate) const LIBRARIES: Selection = Selection {
    packages: &[
        "rm-core",
        "rm-dlm",
        "rm-feature-floor",
        "rm-file",
        "rm-loom",
        "rm-process",
        "rm-rwlock",
        "rm-tests",
        "rm-txn",
        "rm-types",
        "rm-wire",
    ],
    features: "rm-feature-floor/servers",
};

/// The packages that need TLS, etcd, SQLite or the programs.
pub(crate) const SERVERS: Selection = Selection::of(&[
    "rm-bench",
    "rm-chaos",
    "rm-cli",
    "rm-feature-floor",
    "rm-fuzz",
    "rm-libdlm",
    "rm-libdlm-lt",
    "rm-net",
    "rm-node",
    "rm-public-api",
    "xtask",
]);

/// The packages whose doctests are the README, the service tutorial and the examples of models.
/// `rm-dlm` and `rm-file` keep the features the same as in [`LIBRARIES`].
const TUTORIALS: Selection = Selection {
    packages: &[
        "rm-dlm",
        "rm-feature-floor",
        "rm-file",
        "rm-loom",
        "rm-tests",
    ],
    ..LIBRARIES
};

const MODELS: Selection = Selection::of(&["rm-tests"]);

const PROTO: Selection = Selection::of(&["rm-feature-floor", "rm-proto"]);

const BROWSER: Selection = Selection::of(&["rm-browser", "rm-feature-floor"]);

/// The packages that need databases, web frameworks, telemetry or other lock services.
const INTEGRATIONS: Selection = Selection {
    packages: &["rm-feature-floor", "rm-integrations", "rm-peers"],
    features: "rm-peers/services",
};

/// The tests of a selection that a step runs.
#[derive(Clone, Copy, Debug)]
enum Tests {
    /// The tests and doctests that a plain `cargo test` runs, except the [`SLOW`] tests.
    Default,
    /// The default tests, without the doctests and the [`LARGE`] tests.
    Small,
    /// The [`LARGE`] tests.
    Large,
    /// The doctests.
    Doc,
    /// The [`SLOW`] tests.
    Slow,
    /// Targets that a plain `cargo test` skips.
    Targets(&'static [&'static str]),
    /// Like `Targets`, for tests that mostly wait for leases and for etcd.
    Waiting(&'static [&'static str]),
    /// A target whose searches or load need an optimized build.
    Optimized(&'static str),
}

/// The tests of each step. [`crate::explore`], [`crate::loom`] and [`crate::checks::platforms`] run
/// the others.
const TESTS: [(Step, Selection, Tests); 19] = [
    (Step::Tests, LIBRARIES, Tests::Small),
    (Step::Tests, TUTORIALS, Tests::Doc),
    (Step::Libraries, LIBRARIES, Tests::Large),
    (Step::Libraries, LIBRARIES, Tests::Doc),
    (Step::Servers, SERVERS, Tests::Default),
    (
        Step::Faults,
        SERVERS,
        Tests::Waiting(&["network_faults", "promises"]),
    ),
    // These targets instantiate so many types that an optimized build costs more time than it saves.
    (Step::Types, LIBRARIES, Tests::Targets(&["guide", "verify"])),
    (Step::Applications, MODELS, Tests::Optimized("applications")),
    (
        Step::Applications,
        LIBRARIES,
        Tests::Targets(&["real_server"]),
    ),
    (Step::Proto, PROTO, Tests::Default),
    (Step::Crashes, SERVERS, Tests::Targets(&["crashes"])),
    (Step::Stress, LIBRARIES, Tests::Slow),
    (Step::Stress, SERVERS, Tests::Slow),
    (Step::Stress, SERVERS, Tests::Targets(&["stress"])),
    (Step::Stress, MODELS, Tests::Optimized("crowds")),
    (Step::Fuzz, SERVERS, Tests::Targets(&["corpus"])),
    (Step::Machines, SERVERS, Tests::Waiting(&["production"])),
    (Step::Browser, BROWSER, Tests::Default),
    (Step::Integrations, INTEGRATIONS, Tests::Default),
];

/// Filters for the load tests in the default targets, and for the tests that wait for many seconds.
const SLOW: [&str; 7] = [
    "a_program_gets_sigterm_in_each_outage",
    "deadlocks::load::",
    "ls_resumes_after_its_reader_pauses",
    "one_sweep_returns_a_bounded_number_of_loans",
    "server_returns_the_memory_of_evicted_locks",
    "takeover_does_not_wait_for_lease",
    "ten_thousand_locks_are_released",
];

/// Filters for the library tests that take seconds of CPU time each. They would add more than a
/// minute to `cargo xtask test`, so `cargo xtask verify` runs them.
const LARGE: [&str; 23] = [
    "a_flood_of_probes",
    "a_node_has_a_limited_number_of_guards",
    "a_resource_at_rest_is_small",
    "behind_an_unreachable_relay",
    "each_task_sees_its_own_task_local_value",
    "endless_loop_is_reported",
    "eviction::cache_",
    "execution_takes_a_hundred_thousand_steps",
    "linux::races::",
    "locks_exclude_each_other_at_every_level",
    "loom_atomic",
    "loop_on_a_closed_channel",
    "many_nodes_append",
    "many_ranges::",
    "merged_registers_change",
    "polling_loop_that_sleeps",
    "random_calls::",
    "random_script",
    "random_tables::",
    "reduction_reaches_every_quiescent_state",
    "relay_sim::",
    "replayed_with_the_default_budget",
    "task_limit_is_reported",
];

/// Arguments for a test binary whose tests mostly wait.
const MANY_THREADS: [&str; 2] = ["--test-threads", "6"];

impl Selection {
    const fn of(packages: &'static [&'static str]) -> Self {
        Self {
            packages,
            features: "",
        }
    }

    /// Returns the cargo arguments that select these packages, followed by `targets`.
    pub(crate) fn args<'a>(self, targets: &[&'a str]) -> Vec<&'a str> {
        let packages = self.packages.iter().flat_map(|name| ["--package", *name]);
        let mut args: Vec<&str> = packages.collect();
        if !self.features.is_empty() {
            args.extend(["--features", self.features]);
        }
        args.extend(targets);
        args
    }
}

/// Returns the cargo arguments that build `rmd`, `rmctl` and `rm-chaos`. Building the examples too
/// selects the same features as the tests, so that both share their libraries.
pub(crate) fn programs() -> Vec<&'static str> {
    SERVERS.args(&["--bins", "--examples"])
}

/// Returns the cargo arguments that select the named test targets.
pub(crate) fn tests_named<'a>(names: &[&'a str]) -> Vec<&'a str> {
    names.iter().flat_map(|name| ["--test", *name]).collect()
}

/// Runs all tests of `step`, continuing after failures.
pub(super) fn run(step: Step, workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let ignored_before = report.tally.ignored;
    let mut failures = Vec::new();
    for (_, selection, tests) in TESTS.into_iter().filter(|(owner, ..)| *owner == step) {
        failures.extend(tests.run(selection, workspace, report).err());
    }

    let ignored = report.tally.ignored - ignored_before;
    if ignored > 0 {
        failures.push(format!("ignored tests: {ignored}; fix or remove them"));
    }
    match failures.is_empty() {
        true => Ok(()),
        false => Err(failures.join("\n")),
    }
}

/// Runs the test binaries of `cargo test ARGS`, without the [`SLOW`] tests.
pub(crate) fn run_fast(
    workspace: &Workspace,
    args: &[&str],
    report: &mut Report,
) -> Result<(), String> {
    let programs = test_programs::build(workspace, args)?;
    test_programs::run(workspace, programs, &skipping(&SLOW), report)
}

/// Returns the arguments with which a test binary skips the tests that match `filters`.
fn skipping<'a>(filters: &[&'a str]) -> Vec<&'a str> {
    filters.iter().flat_map(|name| ["--skip", *name]).collect()
}

impl Tests {
    fn run(
        self,
        selection: Selection,
        workspace: &Workspace,
        report: &mut Report,
    ) -> Result<(), String> {
        let mut run_filtered = |filters: &[&str]| {
            let programs = test_programs::build(workspace, &selection.args(&[]))?;
            test_programs::run(workspace, programs, filters, report)
        };

        match self {
            Self::Default => {
                let programs = run_filtered(&skipping(&SLOW));
                programs.and(Self::Doc.run(selection, workspace, report))
            }
            Self::Small => run_filtered(&[skipping(&LARGE), skipping(&SLOW)].concat()),
            Self::Large => run_filtered(&[LARGE.to_vec(), skipping(&SLOW)].concat()),
            Self::Slow => run_filtered(&SLOW),
            Self::Doc => {
                let doctests = [vec!["test", "--no-fail-fast"], selection.args(&["--doc"])];
                Cargo::new(workspace, doctests.concat()).run(report)
            }
            Self::Optimized(name) => {
                let args = selection.args(&["--profile", "models", "--test", name]);
                Cargo::new(workspace, [vec!["test"], args].concat()).run_tests(report)
            }
            Self::Targets(names) | Self::Waiting(names) => {
                // Without a target of their own, cargo would ignore the other packages, change the
                // features of the dependencies, and rebuild.
                let targets = [vec!["--lib", "--bins"], tests_named(names)].concat();
                let programs = test_programs::build(workspace, &selection.args(&targets))?;
                let args: &[&str] = match self {
                    Self::Waiting(_) => &MANY_THREADS,
                    _ => &[],
                };

                // Each of these targets loads the machine, so they run one after another.
                let named = programs
                    .into_iter()
                    .filter(|program| names.contains(&program.target()));
                let results =
                    named.map(|program| test_programs::run(workspace, vec![program], args, report));
                results.fold(Ok(()), Result::and)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::checks::platforms;
    use crate::packages::{self, Target};
    use crate::{explore, loom};

    /// Returns `true` if a step runs `target` of `package`.
    fn is_run(package: &str, target: &Target) -> bool {
        let name = target.name.as_str();
        let is_listed = TESTS.iter().any(|(_, selection, tests)| {
            let is_selected = match tests {
                Tests::Default => target.is_tested || target.has_doctests,
                Tests::Small => target.is_tested,
                Tests::Doc => target.has_doctests,
                Tests::Large | Tests::Slow => false,
                Tests::Optimized(only) => *only == name,
                Tests::Targets(names) | Tests::Waiting(names) => names.contains(&name),
            };
            is_selected && selection.packages.contains(&package)
        });
        is_listed
            || explore::runs(package, name)
            || loom::runs(package, name)
            || platforms::runs(package, name)
    }

    #[test]
    fn every_test_target_belongs_to_a_step() {
        let workspace = Workspace::locate().expect("cargo runs this test");
        let mut orphans = Vec::new();
        for package in packages::all(&workspace).expect("cargo reads the manifests") {
            for target in &package.targets {
                let has_tests = target.kind == "test" || target.is_tested || target.has_doctests;
                if has_tests && !is_run(&package.name, target) {
                    orphans.push(format!("{} of {}", target.name, package.name));
                }
            }
        }
        assert!(orphans.is_empty(), "add these to TESTS: {orphans:?}");
    }

    /// Returns `package` and its dependencies, each with the features that `selection` gives it.
    fn dependencies(selection: Selection, package: &str) -> BTreeSet<String> {
        let workspace = Workspace::locate().expect("cargo runs this test");
        let tree = |selected: Vec<&str>, format| {
            let args = [vec!["tree", "--prefix=none", format], selected].concat();
            let output = Cargo::new(&workspace, args).output();
            output
                .expect("cargo reads the manifests")
                .replace(" (*)", "")
        };

        let needed = tree(vec!["--package", package, "--edges=normal"], "--format={p}");
        let is_needed = |line: &&str| needed.lines().any(|name| line.starts_with(name));
        let built = tree(selection.args(&[]), "--format={p} {f}");
        built.lines().filter(is_needed).map(str::to_owned).collect()
    }

    #[test]
    fn the_steps_reuse_the_build_of_the_libraries() {
        let built = dependencies(LIBRARIES, "rm-node");
        for selection in [TUTORIALS, SERVERS] {
            // The servers need more features of `rm-node`, but of nothing that it depends on.
            let mut rebuilt = &built - &dependencies(selection, "rm-node");
            rebuilt.retain(|line| !line.starts_with("rm-node "));
            assert!(
                rebuilt.is_empty(),
                "add features to rm-feature-floor: {rebuilt:?}"
            );
        }
    }

    #[test]
    fn a_new_package_or_a_new_slow_target_belongs_to_no_step() {
        let target = |is_tested| Target {
            name: "new".into(),
            kind: "test".into(),
            source: "new.rs".into(),
            is_tested,
            has_doctests: false,
        };
        assert!(is_run("rm-core", &target(true)));
        assert!(!is_run("rm-core", &target(false)));
        assert!(!is_run("rm-new", &target(true)));
    }
}
