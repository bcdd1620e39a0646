//! Runs the formatter and the linters of every language in the project, and cargo-deny.

use std::fs;

use crate::cargo::Cargo;
use crate::packages;
use crate::report::Report;
use crate::workspace::{Workspace, git};

/// Every package, including the clients of other lock services. A single clippy run checks each
/// dependency only once.
const EVERYTHING: [&str; 3] = [
    "--workspace",
    "--features",
    "rm-peers/services,rm-public-api/integrations",
];

/// The start of the README's first command.
const DEMO: &str = "cargo run --profile demo";

const NO_CARGO_DENY: &str = "as cargo-deny is missing (cargo install --locked cargo-deny)";

/// Cargo arguments that enable the binaries that no test uses.
const ALL_PROGRAMS: [&str; 2] = [
    "--features",
    "rm-bench/network,rm-bench/simulation,rm-tests/simulation",
];

pub(crate) fn fmt(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    if !Cargo::new(workspace, ["fmt", "--version"]).succeeds() {
        return report
            .missing_tool("formatting, as rustfmt is missing (rustup component add rustfmt)");
    }
    Cargo::new(workspace, ["fmt", "--all", "--", "--check"]).run(report)
}

/// Runs the spell checker `typos`.
pub(crate) fn spelling(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    if !Cargo::installed(workspace, "typos", ["--version"]).succeeds() {
        return report.missing_tool("spelling, as typos is missing (cargo install typos-cli)");
    }
    Cargo::installed(workspace, "typos", ["--format", "brief"]).run(report)
}

/// Checks the relative links, anchors and images of all Markdown files.
pub(crate) fn links(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    if !Cargo::installed(workspace, "lychee", ["--version"]).succeeds() {
        return report.missing_tool("links, as lychee is missing (cargo install lychee)");
    }
    let pages = git(workspace.root(), &["ls-files", "*.md"])?;
    let flags = ["--offline", "--include-fragments", "--no-progress"].map(String::from);
    Cargo::installed(workspace, "lychee", flags.iter().chain(&pages)).run(report)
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

/// Runs clippy on every target of every package.
pub(crate) fn all_rust(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let packages = [&EVERYTHING[..], &ALL_PROGRAMS].concat();
    clippy(workspace, &packages, &["--all-targets"], report)?;

    // `--all-targets` omits the tests that a plain `cargo test` skips.
    clippy(
        workspace,
        &packages,
        &["--lib", "--bins", "--test", "*"],
        report,
    )
}

/// Runs clippy on the program of the README's first command, with that command's features.
pub(crate) fn demo(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let readme = fs::read_to_string(workspace.root().join("README.md"));
    let readme = readme.map_err(|error| format!("cannot read README.md: {error}"))?;

    // The default profile and the feature floor let cargo reuse the dependencies of other steps.
    let command = readme.lines().find_map(|line| line.strip_prefix(DEMO));
    let command = command.ok_or_else(|| format!("README.md has no command `{DEMO}`"))?;
    let args = command.split_whitespace().take_while(|word| *word != "--");
    let packages = [
        "--package",
        "rm-cli",
        "--package",
        "rm-feature-floor",
        "--lib",
    ];

    clippy(workspace, &packages, &Vec::from_iter(args), report)
}

/// Runs the linters of Python, Go, Java, JavaScript and the workflows.
pub(crate) fn other_languages(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let python = packages::check_python(workspace, &["lint"], report);

    let clients = if packages::has_client_toolchains(workspace) {
        Cargo::script(workspace, "clients/lint", [""; 0]).run(report)
    } else {
        report.missing_tool("the lints of the HTTP clients, as Go, a JDK or Node.js is missing")
    };

    let workflows = if Cargo::installed(workspace, "actionlint", ["--version"]).succeeds() {
        Cargo::installed(workspace, "actionlint", [""; 0]).run(report)
    } else {
        report.missing_tool("the workflows, as actionlint is missing")
    };

    python.and(clients).and(workflows)
}

/// Checks the rules of `deny.toml` that need no advisory database: licenses, sources and bans.
pub(crate) fn dependencies(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    if !has_cargo_deny(workspace) {
        return report.missing_tool(format!(
            "the licenses and sources of crates, {NO_CARGO_DENY}"
        ));
    }

    // A build downloads only the crates for this platform, but cargo-deny reads all of them.
    Cargo::new(workspace, ["fetch", "--locked"]).run(report)?;

    let check = ["deny", "--offline", "check", "--hide-inclusion-graph"];
    let rules = ["licenses", "sources", "bans"];
    Cargo::new(workspace, [&check[..], &rules].concat()).run(report)
}

/// Checks all rules of `deny.toml`. This downloads the current security advisories.
pub(crate) fn advisories(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    if !has_cargo_deny(workspace) {
        return report.missing_tool(format!(
            "security advisories and yanked crates, {NO_CARGO_DENY}"
        ));
    }
    Cargo::new(workspace, ["deny", "check"]).run(report)
}

fn has_cargo_deny(workspace: &Workspace) -> bool {
    Cargo::new(workspace, ["deny", "--version"]).succeeds()
}
