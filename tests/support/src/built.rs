//! Paths of the programs, examples and C libraries of this workspace.
//!
//! A `package` argument is the package's folder, relative to the workspace root.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the root folder of the workspace.
pub fn workspace_root() -> &'static Path {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("this package is two levels below the root")
}

/// Returns the path of an artifact that was built with the same profile as the running program.
///
/// This function builds nothing, and the file may not exist.
pub fn artifact(name: &str) -> PathBuf {
    profile().join(name)
}

/// Returns the path of an example of `package`, and builds the example if it is missing.
pub fn example(package: &str, name: &str) -> PathBuf {
    built("examples", name, &["--example", name], package)
}

/// Returns the path of `rmctl` or `rmd`, and builds the program if it is missing.
pub fn program(name: &str) -> PathBuf {
    built("", name, &["--bin", name], "rm-cli")
}

/// Builds the C library of `package`, and returns the path of its file `name`.
///
/// No test can depend on a C library, so cargo does not keep it up to date by itself. With
/// nextest, each test would repeat the build, so `cargo xtask` builds the libraries in advance.
pub fn library(package: &str, name: &str) -> PathBuf {
    if std::env::var_os("C_LIBRARIES_ARE_BUILT").is_none() {
        build(name, &["--lib"], package);
    }
    artifact(name)
}

/// Builds a program only if it is missing, as it can be when a single test target was selected.
fn built(folder: &str, name: &str, target: &[&str], package: &str) -> PathBuf {
    let program = profile().join(folder).join(name);
    if !program.exists() {
        build(name, target, package);
    }
    program
}

/// Returns the output folder of the running program's profile, such as `target/debug`.
fn profile() -> PathBuf {
    let mut folder = std::env::current_exe().expect("a program");
    folder.pop();
    // Cargo puts test binaries in `deps`, one directory below the programs.
    if folder.ends_with("deps") {
        folder.pop();
    }
    folder
}

fn build(name: &str, target: &[&str], package: &str) {
    let profile = profile();
    let profile_name = match profile.file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => "dev",
        Some(profile) => profile,
    };
    let built = Command::new(env!("CARGO"))
        .args(["build", "--quiet", "--profile", profile_name])
        .args(target)
        .arg("--manifest-path")
        .arg(workspace_root().join(package).join("Cargo.toml"))
        .arg("--target-dir")
        .arg(profile.parent().expect("the target folder"))
        .status();
    assert!(built.expect("cargo runs").success(), "{name} is built");
}
