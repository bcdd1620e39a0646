//! `cargo xtask loom` and `cargo xtask shuttle`: run the `rm-loom` models through every
//! interleaving up to a preemption bound, or under random schedules.
//!
//! The flags `--cfg rm_loom` and `--cfg rm_shuttle` are specific to this project, because plain
//! `--cfg loom` would also disable much of tokio. The profile enables `debug_assert!`, so `check()`
//! runs inside the models.

use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

/// The default preemption bound. A bound of 2 finds most bugs, and 3 has found every deliberately
/// seeded bug.
const PREEMPTIONS: u8 = 3;

/// Cargo arguments that select all models, optimized and with assertions.
const ALL: [&str; 4] = ["--profile", "lock-models", "--package", "rm-loom"];

/// Cargo arguments that select the models of `cargo xtask test`.
const SAMPLE: [&str; 2] = ["--package", "rm-loom-sample"];

/// Options for `cargo xtask loom`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Explore interleavings with up to N preemptions
    #[arg(long, value_name = "N", default_value_t = PREEMPTIONS)]
    bound: u8,
    /// Build the models without running them
    #[arg(long)]
    no_run: bool,
    /// Run the models whose name contains this
    filter: Option<String>,
}

impl Options {
    /// The search for every change.
    pub(crate) const SHALLOW: Self = Self::all_models(2);
    /// The search of the `concurrency` group.
    pub(crate) const DEEP: Self = Self::all_models(PREEMPTIONS);

    const fn all_models(bound: u8) -> Self {
        Self {
            bound,
            no_run: false,
            filter: None,
        }
    }
}

/// Options for `cargo xtask shuttle`.
#[derive(Debug, clap::Args)]
pub(crate) struct RandomOptions {
    /// Run N random schedules for each case of each model
    #[arg(long, value_name = "N", default_value_t = SCHEDULES)]
    schedules: u32,
    /// Run the models whose name contains this
    filter: Option<String>,
}

/// Number of random schedules per test case. The whole run takes half a minute.
const SCHEDULES: u32 = 1_000;

impl Default for RandomOptions {
    fn default() -> Self {
        Self {
            schedules: SCHEDULES,
            filter: None,
        }
    }
}

pub(crate) fn run(
    workspace: &Workspace,
    options: &Options,
    report: &mut Report,
) -> Result<(), String> {
    let mut which = Vec::from_iter(options.filter.as_deref());
    which.extend(options.no_run.then_some("--no-run"));
    let cargo = models(workspace, "loom", &ALL, &which)
        .env("LOOM_MAX_PREEMPTIONS", options.bound.to_string());
    match options.no_run {
        true => cargo.run(report),
        false => cargo.run_tests(report),
    }
}

/// Runs the models that `cargo xtask test` includes. They take seconds unoptimized, whereas an
/// optimized build takes minutes.
pub(crate) fn run_sample(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    models(workspace, "loom", &SAMPLE, &[])
        .env("LOOM_MAX_PREEMPTIONS", PREEMPTIONS.to_string())
        .run_tests(report)
}

/// Returns `true` if the step `sample` or `loom` runs the test target `name` of `package`.
#[cfg(test)]
pub(crate) fn runs(package: &str, name: &str) -> bool {
    SAMPLE.contains(&package) || (package, name) == ("rm-loom", "models")
}

/// Returns the command that builds the sample models without running them.
pub(crate) fn build_sample(workspace: &Workspace) -> Cargo {
    models(workspace, "loom", &SAMPLE, &["--no-run"])
}

pub(crate) fn run_random(
    workspace: &Workspace,
    options: &RandomOptions,
    report: &mut Report,
) -> Result<(), String> {
    let which: Vec<&str> = options.filter.as_deref().into_iter().collect();
    models(workspace, "shuttle", &ALL, &which)
        .env("RM_SHUTTLE_SCHEDULES", options.schedules.to_string())
        .run_tests(report)
}

/// Runs clippy on the code that only the model checkers compile.
pub(crate) fn lint(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let args = [
        &["clippy", "--package", "rm-loom", "--lib", "--tests"],
        &SAMPLE[..],
        &["--", "-D", "warnings"],
    ]
    .concat();
    ["loom", "shuttle"].into_iter().try_for_each(|engine| {
        Cargo::new(workspace, &args)
            .flags(&format!("--cfg rm_{engine}"), &workspace.target(engine))
            .run(report)
    })
}

/// Returns the command that runs the models with `engine` in its own build directory. `which` holds
/// extra cargo arguments that select models.
fn models(workspace: &Workspace, engine: &str, package: &[&str], which: &[&str]) -> Cargo {
    let test = ["test", "--no-fail-fast"];
    let args = [&test, package, which, &["--", "--show-output"]].concat();
    let cfg = format!("--cfg rm_{engine}");
    Cargo::new(workspace, args)
        // The flag selects both dependencies and modules, so doctests need the flag too.
        .env("RUSTDOCFLAGS", &cfg)
        .flags(&cfg, &workspace.target(engine))
}
