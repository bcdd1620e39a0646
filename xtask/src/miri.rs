//! `cargo xtask miri`: runs the lock and async API tests in Miri, an interpreter that detects
//! undefined behavior, data races and leaks.
//!
//! Every test runs under several seeds. A seed determines when threads are preempted and which
//! permitted value each atomic load observes, so multi-threaded tests execute differently for each
//! seed. Other tests vary only in their memory addresses.
//!
//! Miri is about a thousand times slower than native code, so this task skips tests that gain
//! nothing from it: property tests of credit arithmetic, protocol tests, and tests that use
//! sockets. Only the `release` group includes it, because it is the only task that needs a nightly
//! toolchain.

use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

/// Default number of seeds.
const SEEDS: u32 = 4;

/// The packages to test, each with the cargo arguments that select its tests.
const TESTS: [(&str, &[&str]); 4] = [
    (
        "rm-rwlock",
        &[
            "--test",
            "rw_lock",
            "--",
            "standalone::",
            "blocking::",
            "cancel::",
            "guarded::",
            "modes::",
            "threads::",
        ],
    ),
    // Skip tests that leak memory deliberately with `mem::forget`.
    (
        "rm-rwlock",
        &[
            "--lib", "--", "--skip", "credit", "--skip", "fencing", "--skip", "leaked",
        ],
    ),
    // Skip the tests of per-thread counters. The fast path switches to them only after many
    // thousands of acquires, which is too slow in Miri.
    (
        "rm-core",
        &[
            "--test",
            "framework",
            "--",
            "fast_path::",
            "holds::",
            "--skip",
            "per_thread_counter",
            "--skip",
            "leaked",
        ],
    ),
    // The other unit tests of the runtime use neither threads nor lock-free code, and several of
    // them take more than five minutes. So does the test of ended sessions.
    (
        "rm-core",
        &[
            "--lib",
            "--",
            "runtime::request",
            "lease_deadline::",
            "--skip",
            "ended_sessions",
        ],
    ),
];

/// Options for `cargo xtask miri`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Try each test under N seeds
    #[arg(long, value_name = "N", default_value_t = SEEDS, value_parser = clap::value_parser!(u32).range(1..))]
    seeds: u32,
}

/// The command that installs Miri.
const INSTALL: &str = "rustup toolchain install nightly --component miri,rust-src";

fn is_installed(workspace: &Workspace) -> bool {
    Cargo::nightly(workspace, ["miri", "--version"]).succeeds()
}

/// Runs the step `miri`.
pub(crate) fn run_if_installed(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    if !is_installed(workspace) {
        return report.missing_tool(format!(
            "undefined behavior, as Miri is missing ({INSTALL})"
        ));
    }
    run(workspace, &Options { seeds: SEEDS }, report)
}

pub(crate) fn run(
    workspace: &Workspace,
    options: &Options,
    report: &mut Report,
) -> Result<(), String> {
    if !is_installed(workspace) {
        return Err(format!("Miri is missing; run: {INSTALL}"));
    }
    let flags = format!(
        "-Zmiri-strict-provenance -Zmiri-many-seeds=0..{}",
        options.seeds
    );
    for (package, tests) in TESTS {
        let command = ["miri", "test", "--package", package];
        Cargo::nightly(workspace, [&command, tests].concat())
            .env("MIRIFLAGS", &flags)
            .run_tests(report)?;
    }
    Ok(())
}
