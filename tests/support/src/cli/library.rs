//! The C libraries, and C programs that use them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use tempfile::TempDir;

use super::agent::Agent;
use crate::built;
use crate::process::program;

/// A variant of the C library.
#[derive(Clone, Copy, Debug)]
pub enum Library {
    /// `libdlm`, which uses threads.
    Threads,
    /// `libdlm_lt`, which does not use threads.
    NoThreads,
}

/// A folder that contains both libraries under their installed names.
static INSTALLED: LazyLock<TempDir> = LazyLock::new(|| {
    let folder = tempfile::tempdir().expect("a directory");
    for (file, package) in [
        ("libdlm", "extras/libdlm"),
        ("libdlm_lt", "extras/libdlm/lt"),
    ] {
        let library = built::library(package, &format!("{file}.so"));
        let installed = folder.path().join(format!("{file}.so.3"));
        // The folder outlives each test process, so avoid a copy.
        if fs::hard_link(&library, &installed).is_err() {
            fs::copy(library, installed).expect("copied");
        }
    }
    folder
});

/// Returns the folder that contains both libraries.
pub fn folder() -> &'static Path {
    INSTALLED.path()
}

impl Library {
    /// Returns the path of the shared object.
    pub fn path(self) -> PathBuf {
        folder().join(match self {
            Self::Threads => "libdlm.so.3",
            Self::NoThreads => "libdlm_lt.so.3",
        })
    }

    /// Compiles `every_function.c` against this library, and returns the path of the program.
    pub fn compile(self, into: &Path) -> PathBuf {
        self.compile_file("every_function.c", into)
    }

    /// Compiles a file from this package's `c` folder, and returns the path of the program.
    pub fn compile_file(self, source: &str, into: &Path) -> PathBuf {
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let compiled = into.join("program");
        let compiler = Command::new("cc")
            .args(["-Wall", "-Wextra", "-Werror"])
            .arg(match self {
                Self::Threads => "-D_REENTRANT",
                Self::NoThreads => "-DLT",
            })
            .arg("-I")
            .arg(package.join("../../extras/libdlm/include"))
            .arg(package.join("c").join(source))
            .arg(self.path())
            .arg("-o")
            .arg(&compiled)
            .status();
        assert!(compiler.expect("there is a C compiler").success());
        compiled
    }
}

/// Returns a command that runs the C program at `path` against the agent `host`.
pub fn run_at(host: &Agent, path: &Path, args: &[&str]) -> Command {
    let mut command = program(&path.display().to_string());
    command.args(args);
    command.env("LD_LIBRARY_PATH", folder());
    command.env("RM_DLM_SOCKET", host.runtime_dir.path().join("rm/dlm.sock"));
    command
}
