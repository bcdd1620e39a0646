//! A copy of the source tree that can be patched and restored.
//!
//! After [`Tree::restore`], the copy contains exactly the files that git tracks or would track,
//! with the same contents as in the source tree. Unchanged files are not rewritten, because cargo
//! rebuilds based on modification times.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The source tree and its copy.
#[derive(Debug)]
pub(crate) struct Tree {
    source: PathBuf,
    root: PathBuf,
}

impl Tree {
    /// Creates a handle for a copy of `source` in `root`, which need not exist yet.
    /// [`Tree::restore`] populates it.
    pub(crate) fn new(source: &Path, root: PathBuf) -> Self {
        Self {
            source: source.to_owned(),
            root,
        }
    }

    /// Returns the root of the copy.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Resets the copy to match the source tree.
    pub(crate) fn restore(&self) -> Result<(), String> {
        let failed =
            |path: &Path, error: io::Error| format!("cannot copy {}: {error}", path.display());
        let mut wanted = BTreeSet::new();
        for file in self.source_files()? {
            let (from, to) = (self.source.join(&file), self.root.join(&file));
            // Git also lists tracked files that have been deleted.
            if from.is_file() {
                copy_if_different(&from, &to).map_err(|error| failed(&from, error))?;
                wanted.insert(to);
            }
        }
        remove_others(&self.root, &wanted).map_err(|error| failed(&self.root, error))
    }

    /// Applies a patch to the copy and returns whether it applied cleanly. Git's output goes to
    /// `log`.
    pub(crate) fn apply(&self, patch: &Path, log: &Path) -> Result<bool, String> {
        let unusable =
            |error: io::Error| format!("cannot use the log file {}: {error}", log.display());
        let file = File::create(log).map_err(unusable)?;
        // The copy is inside the repository, where git would treat its paths as ignored and
        // silently skip them. Prevent git from searching above the copy, so that it finds no
        // repository.
        let above = self.root.parent().unwrap_or(&self.root);
        let above = above
            .canonicalize()
            .map_err(|error| format!("cannot find {}: {error}", above.display()))?;
        let status = Command::new("git")
            .current_dir(&self.root)
            .env("GIT_CEILING_DIRECTORIES", above)
            .env_remove("GIT_DIR")
            .env_remove("GIT_WORK_TREE")
            .args(["apply", "--verbose"])
            .arg(patch)
            .stdin(Stdio::null())
            .stdout(file.try_clone().map_err(unusable)?)
            .stderr(file)
            .status()
            .map_err(|error| format!("cannot start git: {error}"))?;
        Ok(status.success())
    }

    /// Returns the files that git tracks or would track, relative to the source tree.
    fn source_files(&self) -> Result<Vec<PathBuf>, String> {
        let output = Command::new("git")
            .current_dir(&self.source)
            .args([
                "ls-files",
                "-z",
                "--cached",
                "--others",
                "--exclude-standard",
            ])
            .stdin(Stdio::null())
            .output()
            .map_err(|error| format!("cannot start git: {error}"))?;
        if !output.status.success() {
            return Err(format!(
                "git cannot list the files: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            ));
        }
        let list = String::from_utf8(output.stdout).map_err(|_| "a file's name is not UTF-8")?;
        Ok(list.split_terminator('\0').map(PathBuf::from).collect())
    }
}

fn copy_if_different(from: &Path, to: &Path) -> io::Result<()> {
    if to.is_file() && fs::read(from)? == fs::read(to)? {
        return Ok(());
    }
    if let Some(folder) = to.parent() {
        fs::create_dir_all(folder)?;
    }
    fs::copy(from, to).map(drop)
}

/// Removes every file under `root` that is not in `wanted`.
fn remove_others(root: &Path, wanted: &BTreeSet<PathBuf>) -> io::Result<()> {
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                folders.push(entry.path());
            } else if !wanted.contains(&entry.path()) {
                fs::remove_file(entry.path())?;
            }
        }
    }
    Ok(())
}
