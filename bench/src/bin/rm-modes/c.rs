//! Measures the lock operations from a C program, which uses `libdlm` and the local agent.

use std::fs;
use std::process::Command;

use rm_test_support::built::{artifact, workspace_root};
use tempfile::TempDir;

use crate::{Measured, TURNS};

/// Compiles and runs the C program. Returns `None` if compilation fails, for example without a C
/// compiler.
pub(crate) fn run(dir: &TempDir) -> Option<Measured> {
    let library = dir.path().join("libdlm_lt.so.3");
    fs::copy(artifact("libdlm_lt.so"), &library)
        .expect("the library is in this program's directory");
    let program = dir.path().join("figures");
    let compiled = Command::new("cc")
        .arg("-O2")
        .arg("-I")
        .arg(workspace_root().join("rm-libdlm/include"))
        .arg(workspace_root().join("bench/src/bin/rm-modes/figures.c"))
        .arg(&library)
        .arg("-o")
        .arg(&program)
        .status();
    if !compiled.is_ok_and(|compiled| compiled.success()) {
        println!("not measured in C: there is no C compiler");
        return None;
    }
    let ran = Command::new(program)
        .arg(TURNS.to_string())
        .env("LD_LIBRARY_PATH", dir.path())
        .env("RM_DLM_SOCKET", dir.path().join("run/dlm.sock"))
        .output()
        .expect("the C program runs");
    let text = String::from_utf8_lossy(&ran.stdout);
    let figures = text.lines().map(|line| line.parse().expect("a number"));
    let figures: Vec<f64> = figures.collect();
    let error = String::from_utf8_lossy(&ran.stderr);
    Some(
        figures
            .try_into()
            .unwrap_or_else(|_| panic!("five figures: {error}")),
    )
}
