//! `cargo xtask fuzz`: runs the code that handles untrusted input under libFuzzer, a
//! coverage-guided fuzzer.
//!
//! This is equivalent to `cargo fuzz run --sanitizer none`, but works on the stable toolchain,
//! which includes LLVM's coverage instrumentation. Only sanitizers need nightly, and the fuzzed
//! code contains no `unsafe`. libFuzzer is written in C++, so a C++ compiler is required.
//!
//! A failing input is saved in `fuzz/regressions`, where it becomes a regression test. With
//! `--keep`, the corpus is replaced by a minimized set of inputs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

/// The fuzz targets, which are the programs in `fuzz/fuzz_targets`.
const TARGETS: [&str; 4] = ["codec", "engine", "session", "texts"];

/// Seconds per target when run as part of the suite.
const SECONDS_OF_SUITE: u32 = 15;

/// An input that takes longer than this is a failure.
const INPUT_SECONDS_MAX: u32 = 10;

/// Memory limit in MiB. An input that exceeds it is a failure.
const MEMORY_MIB_MAX: u32 = 1_024;

/// Maximum input length in bytes.
const INPUT_BYTES_MAX: u32 = 8_192;

/// Maximum number of corpus inputs per target. The corpus only seeds the fuzzer and serves as a
/// quick test.
const CORPUS_MAX: usize = 256;

/// Maximum length of a corpus input in bytes.
const KEPT_BYTES_MAX: u32 = 1_024;

/// Compiler flags for LLVM's branch coverage and comparison tracing.
const FLAGS: &str = "-Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares \
    -Cllvm-args=-simplifycfg-branch-fold-threshold=0 \
    --cfg fuzzing";

/// Options for `cargo xtask fuzz`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Fuzz these only [default: codec, engine, session, texts]
    #[arg(value_name = "TARGET", value_parser = TARGETS)]
    targets: Vec<String>,
    /// Seconds to fuzz each target
    #[arg(long, default_value_t = 60, value_name = "N")]
    seconds: u32,
    /// Random seed; 0 picks a new seed and prints it
    #[arg(long, default_value_t = 0)]
    seed: u32,
    /// Save a minimal set of inputs that reach new paths in fuzz/corpus
    #[arg(long)]
    keep: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            targets: Vec::new(),
            seconds: SECONDS_OF_SUITE,
            seed: 0,
            keep: false,
        }
    }
}

/// Runs the suite's time-limited fuzz step.
pub(crate) fn run_bounded(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let compiler = std::env::var_os("CXX").unwrap_or_else(|| "c++".into());
    if Command::new(compiler).arg("--version").output().is_ok() {
        return run(workspace, &Options::default(), report);
    }
    report.missing_tool("fuzzing, as libFuzzer needs a C++ compiler (install g++)")
}

pub(crate) fn run(
    workspace: &Workspace,
    options: &Options,
    report: &mut Report,
) -> Result<(), String> {
    // An explicit target keeps build scripts from being instrumented.
    let host = Cargo::installed(workspace, "rustc", ["--print", "host-tuple"]).output()?;
    let build = format!("build --profile fuzz -p rm-fuzz --features libfuzzer --target {host}");
    let folder = workspace.target("fuzz");
    Cargo::new(workspace, build.split_whitespace())
        .flags(FLAGS, &folder)
        .run(report)?;

    let programs = folder.join(host.trim()).join("fuzz");
    let all = TARGETS.map(str::to_owned);
    let targets = if options.targets.is_empty() {
        &all[..]
    } else {
        &options.targets
    };
    // Each fuzzer is single-threaded.
    for several in targets.chunks(threads()) {
        let ended = thread::scope(|scope| {
            let one = |target: &String| {
                let (program, target) = (programs.join(target), target.clone());
                scope.spawn(move || fuzz(workspace, options, &program, &target))
            };
            let all: Vec<_> = several.iter().map(one).collect();
            let ended = all.into_iter().map(|one| one.join());
            ended.collect::<Vec<_>>()
        });
        for outcome in ended {
            outcome.map_err(|_| "a fuzzer thread panicked; see the output above".to_owned())??;
        }
    }
    Ok(())
}

/// Returns the number of fuzzers to run concurrently, one per CPU.
fn threads() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

fn fuzz(
    workspace: &Workspace,
    options: &Options,
    program: &Path,
    target: &str,
) -> Result<(), String> {
    let fuzz = workspace.root().join("fuzz");
    let kept = fuzz.join("corpus").join(target);
    let failures = fuzz.join("regressions").join(target);
    // New inputs go to a scratch directory, so that a run does not modify the corpus.
    let found = workspace.target("fuzz-found").join(target);
    for folder in [&kept, &failures, &found] {
        fs::create_dir_all(folder)
            .map_err(|error| format!("cannot create {}: {error}", folder.display()))?;
    }
    let limits = [
        format!("-max_total_time={}", options.seconds),
        format!("-timeout={INPUT_SECONDS_MAX}"),
        format!("-rss_limit_mb={MEMORY_MIB_MAX}"),
        format!("-max_len={INPUT_BYTES_MAX}"),
        format!("-seed={}", options.seed),
        format!("-artifact_prefix={}/", failures.display()),
        "-print_final_stats=1".into(),
        "-verbosity=0".into(),
    ];
    eprintln!("== {target}: {} s", options.seconds);
    let outcome = start(program, &limits, &[&found, &kept])?;
    if !outcome {
        return Err(format!(
            "{target}: a failing input was saved in {}; reproduce it with `cargo test -p \
             rm-fuzz --test corpus`",
            failures.display()
        ));
    }
    if options.keep {
        keep(program, &kept, &found)?;
    }
    // Remove the directory if it is empty, since git does not track it.
    let _ = fs::remove_dir(&failures);
    Ok(())
}

/// Replaces the corpus with a small set of inputs that preserves nearly all coverage. If the set is
/// still too large, keeps the longest inputs, which cover the most code.
fn keep(program: &Path, kept: &PathBuf, found: &PathBuf) -> Result<(), String> {
    let smaller = kept.with_extension("new");
    let io = |error: std::io::Error| format!("cannot write {}: {error}", smaller.display());
    fs::create_dir_all(&smaller).map_err(io)?;
    let flags = [
        "-set_cover_merge=1".into(),
        format!("-max_len={KEPT_BYTES_MAX}"),
        "-verbosity=0".into(),
    ];
    if !start(program, &flags, &[&smaller, kept, found])? {
        return Err("libFuzzer could not merge the corpus".into());
    }
    let files = fs::read_dir(&smaller).map_err(io)?;
    let mut files = files
        .map(|file| {
            let file = file?;
            Ok((file.metadata()?.len(), file.path()))
        })
        .collect::<std::io::Result<Vec<_>>>()
        .map_err(io)?;
    files.sort();
    files.reverse();
    for (_, path) in files.iter().skip(CORPUS_MAX) {
        fs::remove_file(path).map_err(io)?;
    }
    fs::remove_dir_all(kept).map_err(io)?;
    fs::rename(&smaller, kept).map_err(io)
}

fn start(program: &Path, flags: &[String], folders: &[&PathBuf]) -> Result<bool, String> {
    let status = Command::new(program).args(flags).args(folders).status();
    let status = status.map_err(|error| format!("cannot start {}: {error}", program.display()))?;
    Ok(status.success())
}
