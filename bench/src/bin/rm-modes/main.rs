//! A benchmark of locks of six modes, by the five figures that are published for the lock manager of the Linux kernel: from Rust,
//! and from a C program through `libdlm`.
//!
//! The other's figures are of another machine, and of another time. They say what was thought of as quick.
//!
//! ```text
//! cargo xtask bench dlm
//! ```

mod c;
mod rust;

use std::process::Command;

use rm_test_support::built::artifact;
use rm_test_support::process::Listening;
use tempfile::TempDir;

/// How often each operation is done; the median counts.
const TURNS: usize = 2_000;

/// What is measured, with the kernel's microseconds on a processor of 700 MHz.
const FIGURES: [(&str, f64); 5] = [
    ("new lock, of which the credit is here", 32.0),
    ("conversion, of which the credit is here", 6.2),
    ("conversion up, over the network", 250.0),
    ("conversion down, over the network", 58.0),
    ("new lock, over the network", 380.0),
];

/// Microseconds of each of the figures.
type Measured = [f64; 5];

fn main() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    let data = data.display().to_string();
    let server = start_rmd(&dir, &["--listen", "127.0.0.1:0", "--data-dir", &data]);
    let rust = rust::run(&server.address);
    let agent = start_rmd(&dir, &["--agent", "--dlm", "--creditor", &server.address]);
    let c = c::run(&dir);
    drop(agent);

    println!(
        "microseconds, over loopback{:>24}{:>12}{:>26}",
        "in Rust", "in C", "kernel, at 700 MHz"
    );
    for (index, (what, kernel)) in FIGURES.into_iter().enumerate() {
        let cell = |measured: Option<Measured>| match measured {
            Some(measured) => format!("{:.2}", measured[index]),
            None => "-".into(),
        };
        println!(
            "{what:<40}{:>11}{:>12}{kernel:>26}",
            cell(Some(rust)),
            cell(c)
        );
    }
}

/// Starts `rmd`, which runs until the result is dropped.
fn start_rmd(dir: &TempDir, args: &[&str]) -> Listening {
    let mut command = Command::new(artifact("rmd"));
    command.env("RUNTIME_DIRECTORY", dir.path().join("run"));
    command.args(["--json", "--log", "warn"]).args(args);
    Listening::start(&mut command).expect("rmd starts")
}
