//! Reads the workspace's packages from their manifests, and checks the packaged artifacts.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::cargo::Cargo;
use crate::report::Report;
use crate::suite::targets::{self, LIBRARIES};
use crate::workspace::Workspace;

/// One package.
#[derive(Debug)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) features: BTreeSet<String>,
    /// The version requirement of each third-party dependency, except those of tests and builds.
    pub(crate) requirements: BTreeMap<String, String>,
    #[cfg(test)]
    pub(crate) targets: Vec<Target>,
}

/// A cargo build target.
#[cfg(test)]
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) name: String,
    /// The kind of target, such as `lib`, `bin`, `test` or `example`.
    pub(crate) kind: String,
    /// Whether a plain `cargo test` runs this target.
    pub(crate) is_tested: bool,
    /// Whether a plain `cargo test` runs this target's doctests.
    pub(crate) has_doctests: bool,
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

/// Runs the parts of `packaging/check` that need no git URL and no optimized build.
pub(crate) fn check(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let mut parts = vec!["readme", "path", "crates"];
    if Cargo::installed(workspace, "dpkg-deb", ["--version"]).succeeds() {
        parts.push("debian");
    } else {
        report.missing_tool("the Debian package, as dpkg-deb is missing")?;
    }
    Cargo::script(workspace, "packaging/check", parts).run(report)
}

/// Runs `parts` of `rm-python/check`.
pub(crate) fn check_python(
    workspace: &Workspace,
    parts: &[&str],
    report: &mut Report,
) -> Result<(), String> {
    let probe = "import ensurepip, sys; sys.exit(sys.version_info < (3, 11))";
    if !Cargo::installed(workspace, "python3", ["-c", probe]).succeeds() {
        return report
            .missing_tool("the Python package, as Python 3.11 or its venv module is missing");
    }
    Cargo::script(workspace, "rm-python/check", parts).run(report)
}

/// Returns `true` if Go, a JDK and Node.js are installed.
pub(crate) fn has_client_toolchains(workspace: &Workspace) -> bool {
    let probes = [
        ("go", "version"),
        ("javac", "--version"),
        ("mvn", "--version"),
        ("node", "--version"),
        ("npm", "--version"),
    ];
    let is_installed = |(program, flag)| Cargo::installed(workspace, program, [flag]).succeeds();
    probes.into_iter().all(is_installed)
}

/// Runs `clients/check`.
pub(crate) fn check_clients(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    if !has_client_toolchains(workspace) {
        return report.missing_tool("the HTTP clients, as Go, a JDK, Maven or Node.js is missing");
    }
    let rust_participant = [vec!["build"], LIBRARIES.args(&["--examples"])].concat();
    Cargo::new(workspace, rust_participant).run(report)?;
    Cargo::script(workspace, "clients/check", [""; 0]).run(report)
}

/// Runs `packaging/helm/check`. Even in CI, the check is skipped on a machine that does not allow
/// the namespaces of a container.
pub(crate) fn check_chart(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let programs = [
        "helm",
        "kubectl",
        "kube-apiserver",
        "kube-controller-manager",
        "bwrap",
    ];
    let is_installed = |program| Cargo::installed(workspace, program, ["--help"]).succeeds();
    if !programs.into_iter().all(is_installed) {
        return report.missing_tool(format!(
            "the Helm chart, as it needs {}",
            programs.join(", ")
        ));
    }
    let isolated = "--map-root-user --net --pid --fork --mount-proc true".split(' ');
    if !Cargo::installed(workspace, "unshare", isolated).succeeds() {
        report.not_checked("the Helm chart, as this machine does not allow user namespaces");
        return Ok(());
    }
    Cargo::new(workspace, [vec!["build"], targets::programs()].concat()).run(report)?;
    Cargo::script(workspace, "packaging/helm/check", [""; 0]).run(report)
}

impl Package {
    fn parse(package: &Value) -> Option<Self> {
        #[cfg(test)]
        let targets = package["targets"].as_array()?.iter().map(Target::parse);

        let dependencies = package["dependencies"].as_array()?.iter();
        let requirements = dependencies
            .filter(|dependency| dependency["kind"].is_null() && dependency["path"].is_null())
            .map(|dependency| {
                let name = dependency["name"].as_str()?;
                Some((name.to_owned(), dependency["req"].as_str()?.to_owned()))
            });

        Some(Self {
            name: package["name"].as_str()?.to_owned(),
            features: package["features"].as_object()?.keys().cloned().collect(),
            requirements: requirements.collect::<Option<_>>()?,
            #[cfg(test)]
            targets: targets.collect::<Option<_>>()?,
        })
    }
}

#[cfg(test)]
impl Target {
    fn parse(target: &Value) -> Option<Self> {
        Some(Self {
            name: target["name"].as_str()?.to_owned(),
            kind: target["kind"][0].as_str()?.to_owned(),
            is_tested: target["test"].as_bool()?,
            has_doctests: target["doctest"].as_bool()?,
        })
    }
}
