//! `cargo xtask release`, and the checks of a release that build the project in another way than
//! the tests do.

pub(crate) mod baseline;
pub(crate) mod manifests;
pub(crate) mod notices;

use std::env;
use std::path::PathBuf;

use crate::cargo::Cargo;
use crate::packages;
use crate::report::Report;
use crate::workspace::Workspace;

/// The oldest supported Rust, as the workspace's manifest declares it.
const OLDEST_RUST: &str = env!("CARGO_PKG_RUST_VERSION");

/// Names the directory of the oldest toolchain, if neither `.ci/install` nor rustup installed it.
const OLDEST_RUST_HOME: &str = "RM_OLDEST_RUST";

/// The packages that users build. They depend on all other libraries.
const PRODUCTS: [&str; 5] = ["rm-cli", "rm-libdlm", "rm-loom", "rm-net", "rm-python"];

/// The options of `cargo xtask release`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Fail unless this is `v` and the version, and the public names have been chosen
    #[arg(long)]
    tag: Option<String>,
}

/// Builds all artifacts of a release.
pub(crate) fn run(
    workspace: &Workspace,
    options: &Options,
    report: &mut Report,
) -> Result<(), String> {
    let names = manifests::PublicNames::read(workspace)?;
    names.check_files(workspace)?;
    if let Some(tag) = &options.tag {
        names.check_tag(tag)?;
    }
    Cargo::script(workspace, "packaging/release", [&names.version]).run(report)
}

pub(crate) fn build_with_oldest_rust(
    workspace: &Workspace,
    report: &mut Report,
) -> Result<(), String> {
    let Some(toolchain) = oldest_toolchain(workspace) else {
        return report.missing_tool(format!(
            "the build with Rust {OLDEST_RUST} (.ci/install oldest-rust, or set \
             {OLDEST_RUST_HOME} to that toolchain's directory)"
        ));
    };

    // A newer toolchain would pass without proving anything.
    let tool = |name: &str| toolchain.join("bin").join(name).display().to_string();
    let version = Cargo::installed(workspace, &tool("rustc"), ["--version"]).output()?;
    if !version.starts_with(&format!("rustc {OLDEST_RUST}.")) {
        return Err(format!(
            "expected Rust {OLDEST_RUST}, found {}",
            version.trim()
        ));
    }

    let mut args = vec![
        "build",
        "--locked",
        "--features",
        "rm-net/opentelemetry,rm-net/tower,rm-net/verify",
    ];
    args.extend(PRODUCTS.iter().flat_map(|name| ["--package", *name]));
    Cargo::installed(workspace, &tool("cargo"), args)
        .env("RUSTC", tool("rustc"))
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_TARGET_DIR", workspace.target("oldest-rust"))
        .run(report)
}

/// Returns the directory of the oldest supported toolchain, if that toolchain is installed.
fn oldest_toolchain(workspace: &Workspace) -> Option<PathBuf> {
    let named = env::var_os(OLDEST_RUST_HOME).map(PathBuf::from);
    if let Some(folder) = named.or_else(|| workspace.tool("oldest-rust")) {
        return Some(folder);
    }
    let query = ["run", OLDEST_RUST, "rustc", "--print", "sysroot"];
    let folder = Cargo::installed(workspace, "rustup", query).output().ok()?;
    Some(folder.trim().into())
}

/// Builds the programs as the README installs them, and the artifacts of a release. Takes a lock
/// with each.
pub(crate) fn check_binaries(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    Cargo::script(workspace, "packaging/check", ["release", "artifacts"]).run(report)
}

/// Installs the programs, the library and the Python package from a git URL.
pub(crate) fn install_from_git(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let rust = Cargo::script(workspace, "packaging/check", ["git"]).run(report);
    rust.and(packages::check_python(
        workspace,
        &["wheels", "git"],
        report,
    ))
}
