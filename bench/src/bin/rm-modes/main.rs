//! Benchmarks five operations on six-mode locks, both from Rust and from C through `libdlm`. The
//! Linux kernel's lock manager has published figures for the same five operations.
//!
//! The kernel's figures come from different, much older hardware. They only indicate what was
//! considered fast.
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

/// Number of repetitions per operation. The median is reported.
const TURNS: usize = 2_000;

/// The measured operations, with the kernel's times in microseconds on a 700 MHz CPU.
const FIGURES: [(&str, f64); 5] = [
    ("new lock, of which the credit is here", 32.0),
    ("conversion, of which the credit is here", 6.2),
    ("conversion up, over the network", 250.0),
    ("conversion down, over the network", 58.0),
    ("new lock, over the network", 380.0),
];

/// The time of each operation in microseconds.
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
