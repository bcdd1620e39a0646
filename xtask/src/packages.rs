//! Reads the workspace's packages from their manifests, and checks the packaged artifacts.

use std::collections::BTreeSet;
use std::env;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use crate::cargo::Cargo;
use crate::report::Report;
use crate::suite::PACKAGES;
use crate::workspace::Workspace;

/// One package.
#[derive(Debug)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) folder: PathBuf,
    pub(crate) features: BTreeSet<String>,
    pub(crate) targets: Vec<Target>,
}

/// A cargo build target.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) name: String,
    /// The kind of target, such as `lib`, `bin`, `test` or `example`.
    pub(crate) kind: String,
    /// The target's root source file.
    pub(crate) source: PathBuf,
    /// Whether a plain `cargo test` runs this target.
    pub(crate) is_tested: bool,
}

/// Returns all packages of the workspace.
///
/// # Errors
///
/// Fails if cargo cannot read a manifest.
pub(crate) fn all(workspace: &Workspace) -> Result<Vec<Package>, String> {
    let metadata = ["metadata", "--format-version", "1", "--no-deps"];
    let metadata = Cargo::new(workspace, metadata).output()?;
    let metadata: Value =
        serde_json::from_str(&metadata).map_err(|error| format!("cargo metadata: {error}"))?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let packages = packages.map(Package::parse).collect::<Option<_>>();
    packages.ok_or_else(|| "cargo metadata has an unexpected package format".into())
}

/// Runs `packaging/check`. If `dpkg-deb` is missing, the Debian package is skipped, except in CI.
pub(crate) fn check(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let mut parts = vec!["readme", "path", "git", "crates"];
    let asked = Command::new("dpkg-deb").arg("--version").output();
    if asked.is_ok() || env::var_os("CI").is_some() {
        parts.push("debian");
    } else {
        let missing = "the Debian package, as dpkg-deb is missing";
        report.unchecked.push(missing.into());
    }
    Cargo::script(workspace, "packaging/check", parts).run(report)
}

/// Runs `rm-python/check`. Without a suitable Python, the check is skipped, except in CI.
pub(crate) fn check_python(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let probe = "import ensurepip, sys; sys.exit(sys.version_info < (3, 11))";
    let has_python = Cargo::installed(workspace, "python3", ["-c", probe]).succeeds();
    if has_python || env::var_os("CI").is_some() {
        return Cargo::script(workspace, "rm-python/check", [""; 0]).run(report);
    }
    let missing = "the Python package, as Python 3.11 or its venv module is missing";
    report.unchecked.push(missing.into());
    Ok(())
}

/// Runs `clients/check`. Without its toolchains, the check is skipped, except in CI.
pub(crate) fn check_clients(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let probes = [
        ("go", "version"),
        ("javac", "--version"),
        ("node", "--version"),
    ];
    let is_installed = |(program, flag)| Cargo::installed(workspace, program, [flag]).succeeds();
    if !probes.into_iter().all(is_installed) && env::var_os("CI").is_none() {
        let missing = "the HTTP clients, as Go, a JDK or Node.js is missing";
        report.unchecked.push(missing.into());
        return Ok(());
    }
    // This builds the Rust participant, unless the step `tests` has.
    Cargo::new(workspace, [&["test", "--no-run"], &PACKAGES[..]].concat()).run(report)?;
    Cargo::script(workspace, "clients/check", [""; 0]).run(report)
}

/// Runs `packaging/helm/check`. Without its programs, the check is skipped, except in CI. It is
/// always skipped on a machine that does not allow the namespaces of a container.
pub(crate) fn check_chart(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let programs = [
        "helm",
        "kubectl",
        "kube-apiserver",
        "kube-controller-manager",
        "bwrap",
    ];
    let is_installed = |program| Cargo::installed(workspace, program, ["--help"]).succeeds();
    if !programs.into_iter().all(is_installed) && env::var_os("CI").is_none() {
        let missing = format!("the Helm chart, as it needs {}", programs.join(", "));
        report.unchecked.push(missing);
        return Ok(());
    }
    let isolated = "--map-root-user --net --pid --fork --mount-proc true".split(' ');
    if !Cargo::installed(workspace, "unshare", isolated).succeeds() {
        let missing = "the Helm chart, as this machine does not allow user namespaces";
        report.unchecked.push(missing.into());
        return Ok(());
    }
    // This builds rmd and rmctl, unless the step `tests` has.
    Cargo::new(workspace, [&["test", "--no-run"], &PACKAGES[..]].concat()).run(report)?;
    Cargo::script(workspace, "packaging/helm/check", [""; 0]).run(report)
}

impl Package {
    fn parse(package: &Value) -> Option<Self> {
        let manifest = PathBuf::from(package["manifest_path"].as_str()?);
        let targets = package["targets"].as_array()?.iter().map(Target::parse);
        Some(Self {
            name: package["name"].as_str()?.to_owned(),
            folder: manifest.parent()?.to_owned(),
            features: package["features"].as_object()?.keys().cloned().collect(),
            targets: targets.collect::<Option<_>>()?,
        })
    }
}

impl Target {
    fn parse(target: &Value) -> Option<Self> {
        Some(Self {
            name: target["name"].as_str()?.to_owned(),
            kind: target["kind"][0].as_str()?.to_owned(),
            source: target["src_path"].as_str()?.into(),
            is_tested: target["test"].as_bool()?,
        })
    }
}
