//! Reads the workspace's packages from their manifests, and checks the packaged artifacts.

use cargo_metadata::{MetadataCommand, Package};

use crate::cargo::Cargo;
use crate::report::Report;
use crate::suite::targets::{self, LIBRARIES};
use crate::workspace::Workspace;

/// Returns all packages of the workspace.
///
/// # Errors
///
/// Fails if cargo cannot read a manifest.
pub(crate) fn all(workspace: &Workspace) -> Result<Vec<Package>, String> {
    metadata(workspace, "--no-deps")
}

/// Returns the packages that `cargo metadata` lists with `option`.
pub(crate) fn metadata(workspace: &Workspace, option: &str) -> Result<Vec<Package>, String> {
    let json = Cargo::new(workspace, ["metadata", "--format-version=1", option]).output()?;
    let metadata = MetadataCommand::parse(json).map_err(|error| error.to_string())?;
    Ok(metadata.packages)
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
