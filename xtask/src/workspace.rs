//! Locates the root of the source tree and the build output directory.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The source tree that the task works on.
#[derive(Debug)]
pub(crate) struct Workspace {
    root: PathBuf,
    target: PathBuf,
    /// Whether builds use incremental compilation.
    pub(crate) is_incremental: bool,
}

impl Workspace {
    /// Locates the workspace from the environment that `cargo run` sets, so tasks work from any
    /// subdirectory.
    pub(crate) fn locate() -> Result<Self, String> {
        let manifest = env::var_os("CARGO_MANIFEST_DIR")
            .ok_or("cannot locate the workspace; run this program as `cargo xtask`")?;
        let root = Path::new(&manifest)
            .parent()
            .ok_or("the xtask crate must be in a subdirectory of the workspace")?
            .canonicalize()
            .map_err(|error| {
                format!(
                    "cannot find the workspace of {}: {error}",
                    manifest.display()
                )
            })?;
        // Make the path absolute, because cargo resolves a relative path against its working
        // directory, and the tasks run cargo in the workspace root.
        let target = match env::var_os("CARGO_TARGET_DIR") {
            Some(folder) => {
                std::path::absolute(folder).map_err(|error| format!("CARGO_TARGET_DIR: {error}"))?
            }
            None => root.join("target"),
        };
        Ok(Self {
            root,
            target,
            is_incremental: true,
        })
    }

    /// Returns the directory that contains the workspace's `Cargo.toml`.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the directory of a tool, if `.ci/install` has installed that tool.
    pub(crate) fn tool(&self, name: &str) -> Option<PathBuf> {
        Some(self.root.join("target/tools").join(name)).filter(|folder| folder.is_dir())
    }

    /// Returns a separate output directory for builds whose settings differ from the normal
    /// build's.
    pub(crate) fn target(&self, purpose: &str) -> PathBuf {
        self.target.join(purpose)
    }
}

/// Runs `git ARGS` in `root`, and returns the lines of its output.
pub(crate) fn git(root: &Path, args: &[&str]) -> Result<Vec<String>, String> {
    let output = Command::new("git").current_dir(root).args(args).output();
    let output = output.map_err(|error| format!("cannot start git: {error}"))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(format!("git {}: {}", args.join(" "), reason.trim_end()));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().map(str::to_owned).collect())
}
