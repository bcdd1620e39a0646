//! The figures from C, through `libdlm` and the agent of this host.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::{Measured, TURNS};

/// `None`: there is no C compiler.
pub(crate) fn run(dir: &TempDir) -> Option<Measured> {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR"));
    let library = dir.path().join("libdlm_lt.so.3");
    let own = std::env::current_exe().expect("this program");
    fs::copy(own.with_file_name("libdlm_lt.so"), &library).expect("it lies beside this program");
    let program = dir.path().join("figures");
    let compiled = Command::new("cc")
        .arg("-O2")
        .arg("-I")
        .arg(sources.join("../rm-libdlm/include"))
        .arg(sources.join("src/bin/rm-modes/figures.c"))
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
        .expect("it runs");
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
