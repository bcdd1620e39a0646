//! `cargo xtask loom` and `cargo xtask shuttle`: the models of `rm-loom`, each run through every interleaving up to a
//! bound of preemptions, or under schedules drawn at random.
//!
//! The switches are `--cfg rm_loom` and `--cfg rm_shuttle`, ours alone: the plain `--cfg loom` would also reach into
//! tokio and take half of it away. The profile keeps `debug_assert!`, so that `check()` runs inside the models.

use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

/// Preemptions explored per execution in CI: 2 finds most faults, 3 all that were ever seeded here.
const PREEMPTIONS: u8 = 3;

/// The profile of all models: optimised, with assertions.
const PROFILE: &str = "models";

/// The options of loom.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Explore interleavings with up to N preemptions
    #[arg(long, value_name = "N", default_value_t = PREEMPTIONS)]
    bound: u8,
    /// Build the models, run none
    #[arg(long)]
    no_run: bool,
    /// Run the models whose name contains this
    filter: Option<String>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            bound: PREEMPTIONS,
            no_run: false,
            filter: None,
        }
    }
}

/// The options of runs under schedules drawn at random.
#[derive(Debug, clap::Args)]
pub(crate) struct RandomOptions {
    /// Draw N schedules for each case of each model
    #[arg(long, value_name = "N", default_value_t = SCHEDULES)]
    schedules: u32,
    /// Run the models whose name contains this
    filter: Option<String>,
}

/// Schedules of each case in CI: all of it takes half a minute.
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
    let cargo = interleavings(workspace, options);
    if options.no_run {
        cargo.run(report)
    } else {
        cargo.run_tests(report)
    }
}

/// The command that runs the models through every interleaving.
pub(crate) fn interleavings(workspace: &Workspace, options: &Options) -> Cargo {
    let no_run = options.no_run.then_some("--no-run");
    let which: Vec<&str> = no_run
        .into_iter()
        .chain(options.filter.as_deref())
        .collect();
    models(workspace, "loom", PROFILE, &which)
        .env("LOOM_MAX_PREEMPTIONS", options.bound.to_string())
}

/// The part of `cargo xtask test`: models of the read-write lock that take seconds where nothing is optimised, as optimising
/// takes minutes.
pub(crate) fn run_sample(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    models(
        workspace,
        "loom",
        "dev",
        &["--test", "models", "rw_lock::rw::exclusion_of_two"],
    )
    .env("LOOM_MAX_PREEMPTIONS", PREEMPTIONS.to_string())
    .run_tests(report)
}

/// The command that builds these, and runs none.
pub(crate) fn build_sample(workspace: &Workspace) -> Cargo {
    models(workspace, "loom", "dev", &["--test", "models", "--no-run"])
}

pub(crate) fn run_random(
    workspace: &Workspace,
    options: &RandomOptions,
    report: &mut Report,
) -> Result<(), String> {
    schedules(workspace, options).run_tests(report)
}

/// The command that runs the models under schedules drawn at random.
pub(crate) fn schedules(workspace: &Workspace, options: &RandomOptions) -> Cargo {
    let which: Vec<&str> = options.filter.as_deref().into_iter().collect();
    models(workspace, "shuttle", PROFILE, &which)
        .env("RM_SHUTTLE_SCHEDULES", options.schedules.to_string())
}

/// The command that builds the models for an engine, and runs none.
pub(crate) fn build(workspace: &Workspace, engine: &str) -> Cargo {
    models(workspace, engine, PROFILE, &["--no-run"])
}

/// The command that runs models by an engine, in a build folder of the engine's own: all, or `which` cargo is told.
fn models(workspace: &Workspace, engine: &str, profile: &str, which: &[&str]) -> Cargo {
    let test = [
        "test",
        "--profile",
        profile,
        "--package",
        "rm-loom",
        "--no-fail-fast",
    ];
    let args = [&test, which, &["--", "--show-output"]].concat();
    Cargo::new(workspace, args).flags(&format!("--cfg rm_{engine}"), &workspace.target(engine))
}
