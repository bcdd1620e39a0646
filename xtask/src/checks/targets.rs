//! The `targets` step, which type-checks the libraries and programs for other platforms.
//!
//! Nothing is linked or run, so a target needs only its standard library. The C code of
//! dependencies is not compiled.

use std::path::Path;

use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

const TARGETS: [&str; 4] = [
    "aarch64-apple-darwin",
    "aarch64-unknown-linux-gnu",
    "x86_64-unknown-freebsd",
    "x86_64-unknown-linux-musl",
];

/// Checks each target whose standard library is installed, and reports the others as unchecked.
pub(crate) fn run(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let mut missing = Vec::new();
    for target in TARGETS {
        let query = ["--print", "target-libdir", "--target", target];
        let library = Cargo::installed(workspace, "rustc", query).output()?;
        if !Path::new(library.trim()).is_dir() {
            missing.push(target);
            continue;
        }
        // Replace the C tools with `true`, so that build scripts need no cross compiler. A real
        // build must not find their empty results, so use a separate directory.
        Cargo::new(
            workspace,
            ["check", "-p", "rm-net", "-p", "rm-cli", "--target", target],
        )
        .env(&format!("CC_{}", target.replace('-', "_")), "true")
        .env(&format!("AR_{}", target.replace('-', "_")), "true")
        .env("CARGO_TARGET_DIR", workspace.target("targets"))
        .run(report)?;
    }
    if !missing.is_empty() {
        let remedy = format!("rustup target add {}", missing.join(" "));
        report.not_checked(format!("targets without a standard library ({remedy})"));
    }
    Ok(())
}
