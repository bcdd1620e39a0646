//! `cargo xtask test`, `verify` and `long`: the three tiers of checks.
//!
//! [`steps`] lists the checks and assigns each to a tier. [`targets`] assigns each test target to a
//! step, and [`groups`] decides which long groups a change needs.

mod groups;
mod nextest;
mod steps;
pub(crate) mod targets;

use std::process::ExitCode;
use std::thread;
use std::time::Instant;

use clap::ValueEnum;

pub(crate) use self::groups::Group;
pub(crate) use self::steps::{Step, Tier};
use crate::loom;
use crate::report::Report;
use crate::workspace::Workspace;

/// Options that select the steps to run. Each command accepts the steps of every tier.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Run these steps only (comma-separated; `--list` names them)
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        value_name = "STEP",
        hide_possible_values = true
    )]
    pub(crate) only: Vec<Step>,
    /// Skip these steps (comma-separated)
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        value_name = "STEP",
        hide_possible_values = true
    )]
    skip: Vec<Step>,
    /// List all steps and their tiers without running them
    #[arg(long)]
    list: bool,
    /// Print the names of the selected steps without running them
    #[arg(long, conflicts_with = "list")]
    dry_run: bool,
}

/// Runs the steps of `tiers`, or the steps that `options` selects. The summary reports any failure.
pub(crate) fn run(
    workspace: &Workspace,
    tiers: &[Tier],
    options: &Options,
) -> Result<ExitCode, String> {
    if options.list {
        list();
        return Ok(ExitCode::SUCCESS);
    }

    let steps = select(tiers, &options.only, &options.skip);
    if options.dry_run {
        steps.iter().for_each(|step| println!("{}", step.name()));
        return Ok(ExitCode::SUCCESS);
    }
    if steps.is_empty() && tiers.is_empty() {
        println!("the change needs no long group");
        return Ok(ExitCode::SUCCESS);
    }
    if steps.is_empty() {
        return Err("no steps to run: --skip excludes every selected step".into());
    }

    let code = thread::scope(|scope| {
        // Each of the two builds often uses only one CPU. The step `sample` reports any error.
        if steps.starts_with(&[Step::Tests, Step::Sample]) {
            scope.spawn(|| loom::build_sample(workspace).succeeds());
        }
        run_steps(workspace, &steps)
    });
    if tiers == [Tier::Test] && options.only.is_empty() {
        println!("`cargo xtask verify` checks the programs, clusters and the other types.");
    }
    Ok(code)
}

/// Runs all `steps`, also after a failure, and prints the result and the duration of each.
fn run_steps(workspace: &Workspace, steps: &[Step]) -> ExitCode {
    let mut code = ExitCode::SUCCESS;
    let mut summary = String::new();
    for step in steps {
        let name = step.name();
        eprintln!("\n== {name}");
        let started = Instant::now();
        let mut report = Report::default();
        let result = step.run(workspace, &mut report);

        let verdict = match result {
            Ok(()) if report.is_complete() => "ok",
            Ok(()) => "incomplete",
            Err(_) => "FAILED",
        };
        let seconds = started.elapsed().as_secs();
        eprintln!("== {name}: {verdict} after {seconds} s");
        summary += &format!("{name:<16} {verdict:<10} {seconds:>5} s\n{report}");
        if let Err(reason) = result {
            summary += &format!("error: {reason}\n");
            code = ExitCode::FAILURE;
        }
    }
    print!("\n== summary\n{summary}");
    code
}

fn list() {
    for step in Step::value_variants() {
        let (name, tier) = (step.name(), step.tier().command());
        println!("{name:<16} {tier:<16} {}", step.description());
    }
}

fn select(tiers: &[Tier], only: &[Step], skip: &[Step]) -> Vec<Step> {
    let is_chosen = |step: Step| match only {
        [] => tiers.contains(&step.tier()),
        only => only.contains(&step),
    };
    let steps = Step::value_variants().iter().copied();
    steps
        .filter(|step| is_chosen(*step) && !skip.contains(step))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chosen_steps_run_in_the_order_of_the_suite() {
        let chosen = [Step::Loom, Step::Fmt];
        assert_eq!(select(&[Tier::Test], &chosen, &[]), [Step::Fmt, Step::Loom]);
        assert_eq!(select(&[Tier::Test], &chosen, &[Step::Fmt]), [Step::Loom]);
    }

    #[test]
    fn every_step_is_in_exactly_one_tier() {
        let groups = Group::value_variants().iter().copied().map(Tier::Long);
        let tiers = [Tier::Test, Tier::Verify].into_iter().chain(groups);
        let steps: Vec<Step> = tiers.flat_map(|tier| select(&[tier], &[], &[])).collect();
        assert_eq!(steps, Step::value_variants());
    }
}
