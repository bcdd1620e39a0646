//! The baseline release. A program that follows its user documentation must keep working.

use std::fs;
use std::path::PathBuf;

use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::{Workspace, git};

/// The version of the baseline release.
pub(crate) const VERSION: &str = "0.2.0";

/// The commit of the baseline release.
pub(crate) const COMMIT: &str = "6af937036be2f7f12080b4fdca1d9beb40d7a927";

/// Extracts the baseline's source from git into the build directory, and returns its root.
///
/// # Errors
///
/// Fails if the clone lacks the commit.
pub(crate) fn extract(workspace: &Workspace, report: &mut Report) -> Result<PathBuf, String> {
    git(workspace.root(), &["cat-file", "-t", COMMIT]).map_err(|error| {
        format!("cannot read {VERSION}: {error}; in a shallow clone, run `git fetch --unshallow`")
    })?;

    let root = workspace.target(&format!("source-{VERSION}"));
    fs::create_dir_all(&root).map_err(|error| format!("{}: {error}", root.display()))?;
    let folder = root.display().to_string();
    let archive = format!("{folder}.tar");
    git(workspace.root(), &["archive", "--output", &archive, COMMIT])?;
    Cargo::installed(workspace, "tar", ["-xf", &archive, "-C", &folder]).run(report)?;
    Ok(root)
}
