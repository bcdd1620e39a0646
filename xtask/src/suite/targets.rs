//! Assigns each test target of the workspace to a step, and runs the targets of a step.
//!
//! Cargo builds a crate once for each set of features, and the features depend on the selected
//! packages. The steps therefore share a few selections. `rm-feature-floor` gives most dependencies
//! the same features in all of them.

use super::nextest;
use super::steps::Step;
use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

/// The cargo arguments that select packages and their features, separated by spaces.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Selection(&'static str);

/// The lock, the models, and the tests that use `rm-net` without TLS, etcd or SQLite.
pub(crate) const LIBRARIES: Selection = Selection(
    "-p rm-feature-floor -p rm-loom -p rm-rwlock -p rm-tests \
     --features rm-feature-floor/servers,rm-net/dlm,rm-process/needs-unix",
);

/// The programs, the network layer and the other resource types.
pub(crate) const SERVERS: Selection = Selection(
    "-p rm-bench -p rm-chaos -p rm-cli -p rm-dlm -p rm-feature-floor -p rm-file -p rm-fuzz \
     -p rm-libdlm -p rm-libdlm-lt -p rm-net -p rm-node -p rm-process -p rm-public-api -p rm-txn \
     -p rm-types -p rm-wire -p xtask --features rm-feature-floor/servers",
);

/// The searches and simulations, which do not need the network layer.
pub(crate) const SEARCHES: Selection = Selection(
    "-p rm-core -p rm-protocol -p rm-simulation -p rm-tests --no-default-features \
     --features rm-core/testing",
);

/// Two steps share this build, because `explore` and `simulate` each compile for minutes on one CPU.
const SEARCH_TARGETS: &str = "--cargo-profile explore --test coordination --test deadlock_sim \
    --test explore --test failover --test hostile_owner --test lease_sim --test policies \
    --test root_moves --test simulate";

const MODELS: Selection = Selection("-p rm-tests --cargo-profile models");

const PROTO: Selection = Selection("-p rm-feature-floor -p rm-proto");

const BROWSER: Selection = Selection("-p rm-browser -p rm-feature-floor");

/// The packages that need databases, web frameworks, telemetry or other lock services.
const INTEGRATIONS: Selection = Selection(
    "-p orders -p rm-feature-floor -p rm-integrations -p rm-peers --features rm-peers/services",
);

/// The program that runs tests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Runner {
    /// `cargo test`, for doctests and for the README's command, which needs only cargo.
    Cargo,
    /// Nextest with the named profile, which has the filter and the number of threads.
    Nextest(&'static str),
}

/// The tests of each step, with the arguments that follow the selection. [`crate::loom`] and
/// [`crate::checks::platforms`] run the others.
#[rustfmt::skip]
const TESTS: &[(Step, Runner, Selection, &str)] = {
    use Runner::{Cargo, Nextest};
    &[
        (Step::Tests, Cargo, LIBRARIES,
            "-p rm-core -p rm-protocol --lib --test conformance --test rw_lock \
             -- --include-ignored --skip slow:: --skip stress::"),
        (Step::Tests, Cargo, LIBRARIES, "--doc"),
        (Step::Libraries, Nextest("slow"), LIBRARIES, "-p rm-core -p rm-protocol --tests"),
        (Step::Servers, Nextest("servers"), SERVERS, "--tests"),
        (Step::Servers, Cargo, SERVERS, "-p rm-core -p rm-protocol --doc"),
        (Step::Faults, Nextest("waiting"), SERVERS, "--test network_faults --test promises"),
        (Step::Explore, Nextest("searches"), SEARCHES, SEARCH_TARGETS),
        (Step::Simulations, Nextest("simulations"), SEARCHES, SEARCH_TARGETS),
        // These targets instantiate many types, so optimization costs more time than it saves.
        (Step::Types, Nextest("default"), LIBRARIES, "-p rm-core --test guide --test verify"),
        (Step::Applications, Nextest("default"), MODELS, "--test applications"),
        (Step::Applications, Nextest("default"), LIBRARIES, "--test real_server"),
        (Step::BuiltInTypes, Nextest("other-searches"), SEARCHES,
            "--cargo-profile explore --test explore --test random_conversions"),
        (Step::BuiltInTypes, Nextest("default"), Selection("-p rm-types"),
            "--cargo-profile explore --test explore --test hostile_numbers --test simulate"),
        (Step::Transactions, Nextest("default"), Selection("-p rm-txn"),
            "--cargo-profile explore --test explore"),
        (Step::Crashes, Nextest("default"), SERVERS, "--test crashes"),
        (Step::Stress, Nextest("stress"), LIBRARIES, "-p rm-core -p rm-protocol --tests"),
        (Step::Stress, Nextest("stress"), SERVERS, "--tests"),
        (Step::Stress, Nextest("default"), SERVERS, "--test stress"),
        (Step::Stress, Nextest("default"), MODELS, "--test crowds"),
        (Step::Fuzz, Nextest("default"), SERVERS, "--test corpus"),
        (Step::Libdlm, Nextest("default"), SERVERS, "--test libdlm"),
        (Step::Machines, Nextest("waiting"), SERVERS, "--test production"),
        (Step::Proto, Nextest("default"), PROTO, "--tests"),
        (Step::Browser, Nextest("default"), BROWSER, ""),
        (Step::Browser, Cargo, BROWSER, "--doc"),
        (Step::Integrations, Nextest("default"), INTEGRATIONS, ""),
        (Step::Integrations, Cargo, INTEGRATIONS, "--doc"),
    ]
};

impl Selection {
    /// Returns the cargo arguments that select these packages, followed by `targets`.
    pub(crate) fn args<'a>(self, targets: &[&'a str]) -> Vec<&'a str> {
        self.0.split(' ').chain(targets.iter().copied()).collect()
    }
}

/// Returns the cargo arguments that build the programs, C libraries and examples that tests start.
/// The examples also select the same features as the tests, so that both share their libraries.
pub(crate) fn programs() -> Vec<&'static str> {
    SERVERS.args(&["--lib", "--bins", "--examples"])
}

/// Runs all tests of `step`, continuing after failures.
pub(super) fn run(step: Step, workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let mut failures = Vec::new();
    for &(_, runner, selection, rest) in TESTS.iter().filter(|(owner, ..)| *owner == step) {
        if selection == SERVERS {
            Cargo::new(workspace, [vec!["build"], programs()].concat()).run(report)?;
        }

        let args = selection.args(&Vec::from_iter(rest.split_whitespace()));
        let result = match runner {
            Runner::Nextest(profile) => nextest::run(workspace, profile, &args, report),
            Runner::Cargo => {
                Cargo::new(workspace, [vec!["test", "--no-fail-fast"], args].concat()).run(report)
            }
        };
        failures.extend(result.err());
    }
    match failures.is_empty() {
        true => Ok(()),
        false => Err(failures.join("\n")),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use cargo_metadata::Target;

    use super::*;
    use crate::checks::platforms;
    use crate::loom;
    use crate::packages;

    /// Returns `true` if a step runs `target` of `package`.
    fn is_run(package: &str, target: &Target) -> bool {
        let name = target.name.as_str();
        let has_row = |selects: &dyn Fn(&[&str]) -> bool| {
            TESTS.iter().any(|(_, _, selection, rest)| {
                let rest = Vec::from_iter(rest.split_whitespace());
                selection.args(&rest).contains(&package) && selects(&rest)
            })
        };
        let runs_tests = match target.test {
            true => has_row(&|rest| rest.is_empty() || rest.contains(&"--tests")),
            false if !target.is_test() => true,
            false => has_row(&|rest| rest.windows(2).any(|pair| pair == ["--test", name])),
        };
        let runs_doctests = !target.doctest || has_row(&|rest| rest.contains(&"--doc"));
        (runs_tests && runs_doctests) || loom::runs(package, name) || platforms::runs(package, name)
    }

    #[test]
    fn every_test_target_belongs_to_a_step() {
        let workspace = Workspace::locate().expect("cargo runs this test");
        let mut orphans = Vec::new();
        for package in packages::all(&workspace).expect("cargo reads the manifests") {
            for target in &package.targets {
                if !is_run(&package.name, target) {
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

        // The servers need more features of `rm-node`, but of nothing that it depends on.
        let mut rebuilt = &built - &dependencies(SERVERS, "rm-node");
        rebuilt.retain(|line| !line.starts_with("rm-node "));
        assert!(rebuilt.is_empty(), "extend rm-feature-floor: {rebuilt:?}");
    }

    #[test]
    fn a_new_package_or_a_new_slow_target_belongs_to_no_step() {
        let target = |is_tested: bool| {
            let target = serde_json::json!({
                "name": "new", "kind": ["test"], "src_path": "", "test": is_tested, "doctest": false
            });
            serde_json::from_value::<Target>(target).unwrap()
        };
        assert!(is_run("rm-core", &target(true)));
        assert!(!is_run("rm-core", &target(false)));
        assert!(!is_run("rm-new", &target(true)));
    }
}
