//! The steps of the test suite: the tier of each step, and what the step runs.

use clap::ValueEnum;

use super::groups::Group;
use super::targets;
use crate::cargo::Cargo;
use crate::checks::{
    alone, layers, lints, oldest_deps, platforms, purity, released_samples, sizes,
};
use crate::measure::bench;
use crate::report::Report;
use crate::workspace::Workspace;
use crate::{chaos, explore, fuzz, loom, miri, mutants, packages, release};

/// How often a step runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Tier {
    /// The README's test command, which CI runs for every change.
    Test,
    /// The other steps that CI runs for every change.
    Verify,
    /// Steps that run if their area changes, and before a release.
    Long(Group),
}

/// A step of the suite. The variants are in execution order.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Step {
    /// The tests of the core, the read-write lock, a custom type and the README pass
    Tests,
    /// Loom models of exclusion, barrier pins, cancellation and recalls pass
    Sample,

    /// The code is formatted
    Fmt,
    /// Dependencies, layers and file sizes follow the project's rules
    Purity,
    /// The text has no spelling mistakes and no broken links; needs typos and lychee
    Wording,
    /// Licenses, sources and versions of all dependencies follow deny.toml; needs cargo-deny
    Deps,
    /// Clippy reports no warnings for any target
    Clippy,
    /// The Python, Go, Java and JavaScript code and the workflows pass their linters
    Lints,
    /// The tests of clients, servers, the programs, the other types and the manual pass
    Servers,
    /// Servers and clients survive restarts, partitions and invalid input
    Faults,
    /// Lock guarantees hold for a cluster of real processes under faults; needs etcd
    Chaos,
    /// The models of applications, and the libraries' tests that the step `tests` omits, pass
    Libraries,
    /// Every seeded mutant still applies and names an existing test
    Mutants,
    /// The exhaustive exploration of small clusters finds no violation
    Explore,
    /// Cluster, session and lease guarantees hold under simulated failures
    Simulations,
    /// The loom models pass with up to two preemptions
    Loom,

    /// The resource type verifier accepts sound types and rejects each unsound one
    Types,
    /// The models of the manual's complete programs find each seeded bug
    Applications,
    /// The exploration and simulation of the other types and of random conversions find no violation
    BuiltInTypes,
    /// The exhaustive exploration of object transactions finds no violation
    Transactions,
    /// The failover simulation passes 20,000 random combinations of behaviors
    Combinations,

    /// Cached and contended requests stay within their instruction limits; needs valgrind
    Instructions,
    /// The models pass under shuttle with random schedules
    Shuttle,
    /// The loom models pass with up to three preemptions
    DeepLoom,

    /// Data survives crashes of the servers and failures of their disks
    Crashes,
    /// Servers and clients survive floods, crowds and long outages
    Stress,
    /// Lock guarantees hold for a standalone server under faults
    StandaloneChaos,
    /// Code that handles untrusted input survives its corpus and brief fuzzing; needs a C++ compiler
    Fuzz,

    /// C programs and LVM work with libdlm
    Libdlm,
    /// The Python package passes its tests, and installs with pip; needs Python 3.11
    Python,
    /// The Go, Java and Node clients work under faults; needs their toolchains and the step python
    Clients,

    /// The production setup works on Debian machines with the real systemd, ssh and apt; needs root
    Machines,
    /// The Helm chart installs, and its pods keep locks under faults; needs Helm and Kubernetes
    Chart,
    /// The web page of rmd works in a browser; needs chromium
    Browser,
    /// The project works when installed, packaged or used as a dependency; needs dpkg-deb
    Packages,

    /// Each library crate builds without warnings by itself, rm-net and rm-cli with each feature
    Alone,
    /// A service with its own TLS, and the models of applications, work with the oldest dependencies
    OldestDeps,
    /// The Rust samples in the last release's documentation still compile; needs the git history
    ReleasedSamples,
    /// The README's first command compiles without warnings
    Demo,
    /// The generated wire types match the message schema
    Proto,
    /// The documentation builds without warnings
    Doc,
    /// The database, web framework and telemetry tests pass; needs PostgreSQL
    Integrations,

    /// The code type-checks for macOS, Windows, Arm Linux and musl; needs their standard libraries
    Targets,
    /// Windows clients and models work, and share locks with Linux; needs Wine and MinGW
    Wine,
    /// The Arm programs pass a contended lock; needs QEMU and a cross compiler
    Qemu,
    /// The container image builds and serves a lock; needs buildah and root
    Image,

    /// No dependency has a security advisory or was yanked; needs cargo-deny
    Advisories,
    /// The oldest supported Rust builds the libraries and programs
    OldestRust,
    /// The optimized programs and the artifacts of a release build and take a lock
    Binaries,
    /// The programs, the library and the Python package install from a git URL
    Git,
    /// The lock tests pass in Miri; needs a nightly toolchain
    Miri,
    /// A test catches every seeded mutant
    AllMutants,
}

impl Tier {
    /// Returns the arguments of `cargo xtask` that run this tier.
    pub(super) fn command(self) -> String {
        match self {
            Self::Test => "test".into(),
            Self::Verify => "verify".into(),
            Self::Long(group) => format!("long {}", group.name()),
        }
    }
}

impl Step {
    pub(super) fn name(self) -> String {
        let value = self.to_possible_value().expect("no step is hidden");
        value.get_name().to_owned()
    }

    pub(super) fn description(self) -> String {
        let value = self.to_possible_value().expect("no step is hidden");
        value
            .get_help()
            .map(ToString::to_string)
            .unwrap_or_default()
    }

    pub(super) const fn tier(self) -> Tier {
        match self {
            Self::Tests | Self::Sample => Tier::Test,
            Self::Fmt
            | Self::Purity
            | Self::Wording
            | Self::Deps
            | Self::Clippy
            | Self::Lints
            | Self::Servers
            | Self::Faults
            | Self::Chaos
            | Self::Libraries
            | Self::Mutants
            | Self::Explore
            | Self::Simulations
            | Self::Loom => Tier::Verify,
            Self::Types
            | Self::Applications
            | Self::BuiltInTypes
            | Self::Transactions
            | Self::Combinations => Tier::Long(Group::Models),
            Self::Instructions | Self::Shuttle | Self::DeepLoom => Tier::Long(Group::Concurrency),
            Self::Crashes | Self::Stress | Self::StandaloneChaos | Self::Fuzz => {
                Tier::Long(Group::Load)
            }
            Self::Libdlm | Self::Python | Self::Clients => Tier::Long(Group::Languages),
            Self::Machines | Self::Chart | Self::Browser | Self::Packages => {
                Tier::Long(Group::Deploy)
            }
            Self::Alone
            | Self::OldestDeps
            | Self::ReleasedSamples
            | Self::Demo
            | Self::Proto
            | Self::Doc
            | Self::Integrations => Tier::Long(Group::Features),
            Self::Targets | Self::Wine | Self::Qemu | Self::Image => Tier::Long(Group::Platforms),
            Self::Advisories
            | Self::OldestRust
            | Self::Binaries
            | Self::Git
            | Self::Miri
            | Self::AllMutants => Tier::Long(Group::Release),
        }
    }

    pub(super) fn run(self, workspace: &Workspace, report: &mut Report) -> Result<(), String> {
        match self {
            Self::Tests
            | Self::Servers
            | Self::Faults
            | Self::Types
            | Self::Applications
            | Self::Libraries
            | Self::Proto
            | Self::Explore
            | Self::Simulations
            | Self::BuiltInTypes
            | Self::Transactions
            | Self::Libdlm
            | Self::Crashes
            | Self::Stress
            | Self::Machines
            | Self::Browser
            | Self::Integrations => targets::run(self, workspace, report),
            Self::Fmt => lints::fmt(workspace, report),
            Self::Purity => layers::run(workspace)
                .and(sizes::run(workspace))
                .and(release::manifests::check(workspace))
                .and(purity::run(workspace)),
            Self::Wording => {
                lints::spelling(workspace, report).and(lints::links(workspace, report))
            }
            Self::Sample => loom::run_sample(workspace, report),
            Self::Deps => lints::dependencies(workspace, report),
            Self::Clippy => {
                lints::all_rust(workspace, report).and_then(|()| loom::lint(workspace, report))
            }
            Self::Demo => lints::demo(workspace, report),
            Self::Lints => lints::other_languages(workspace, report),
            Self::Chaos => chaos::run_cluster(workspace, report),
            Self::Mutants => mutants::check(workspace, &[]),
            Self::Doc => Cargo::new(workspace, ["doc", "--workspace", "--no-deps"])
                .env("RUSTDOCFLAGS", "-D warnings")
                .run(report),
            Self::Combinations => explore::combinations(workspace, report),
            Self::Loom => loom::run(workspace, &loom::Options::SHALLOW, report),
            Self::DeepLoom => loom::run(workspace, &loom::Options::DEEP, report),
            Self::Shuttle => loom::run_random(workspace, &loom::RandomOptions::default(), report),
            Self::Instructions => bench::check_instructions(workspace, report),
            Self::StandaloneChaos => chaos::run_standalone(workspace, report),
            Self::Fuzz => {
                targets::run(self, workspace, report).and(fuzz::run_bounded(workspace, report))
            }
            Self::Python => packages::check_python(workspace, &["wheels", "tests"], report),
            Self::Clients => packages::check_clients(workspace, report),
            Self::Chart => packages::check_chart(workspace, report),
            Self::Packages => packages::check(workspace, report),
            Self::Alone => alone::run(workspace, report),
            Self::OldestDeps => oldest_deps::run(workspace, report),
            Self::ReleasedSamples => released_samples::run(workspace, report),
            Self::Targets => platforms::type_check(workspace, report),
            Self::Wine => platforms::wine(workspace, report),
            Self::Qemu => platforms::qemu(workspace, report),
            Self::Image => platforms::image(workspace, report),
            Self::Advisories => lints::advisories(workspace, report),
            Self::OldestRust => release::build_with_oldest_rust(workspace, report),
            Self::Binaries => release::check_binaries(workspace, report),
            Self::Git => release::install_from_git(workspace, report),
            Self::Miri => miri::run_if_installed(workspace, report),
            Self::AllMutants => mutants::run(workspace, &[]),
        }
    }
}
