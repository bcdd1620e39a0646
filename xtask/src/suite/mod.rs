//! `cargo xtask test`, `verify` and `long`: the three tiers of checks.
//!
//! [`steps`] lists the checks and assigns each to a tier. [`targets`] assigns each test target to a
//! step, and [`groups`] decides which long groups a change needs.

mod groups;
mod steps;
pub(crate) mod targets;

use std::process::ExitCode;

use clap::ValueEnum;

pub(crate) use self::groups::Group;
pub(crate) use self::steps::{Step, Tier};
use crate::ahead::Ahead;
use crate::report::Report;
use crate::stages::{OnFailure, Stages};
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

    let mut report = Report::default();
    if tiers == [Tier::Test] && options.only.is_empty() {
        report.not_checked(
            "rmd, rmctl, clusters, faults, large tests and API examples (cargo xtask verify)",
        );
    }

    // With --only, the user waits for the output of those steps.
    let background = if options.only.is_empty() {
        &steps[..]
    } else {
        &[]
    };
    let lanes = start_background_jobs(workspace, background);

    let mut stages = Stages::default();
    for step in steps {
        // Code that clippy rejects may not compile, and every later step would report that again.
        let on_failure = match step {
            Step::Clippy => OnFailure::Stop,
            _ => OnFailure::Continue,
        };
        let lanes = &lanes;
        stages.add(step.name(), on_failure, move |report| {
            let name = step.name();
            match lanes.iter().find_map(|lane| lane.outcome(&name)) {
                Some(outcome) => outcome.tell(report),
                None => step.run(workspace, report),
            }
        });
    }
    Ok(stages.run(report))
}

/// Starts the builds and the CPU-bound tests of `steps`. There are two queues, because building one
/// crate keeps only one CPU busy.
fn start_background_jobs(workspace: &Workspace, steps: &[Step]) -> [Ahead; 2] {
    let is_model = |step: &Step| matches!(step, Step::Sample | Step::Loom | Step::DeepLoom);
    let (models, others): (Vec<Step>, Vec<Step>) = steps.iter().copied().partition(is_model);
    [models, others].map(|steps| {
        let builds = steps
            .iter()
            .filter_map(|step| step.background_build(workspace));
        let tests = steps
            .iter()
            .filter_map(|step| step.background_tests(workspace));
        Ahead::start(builds.chain(tests).collect(), workspace.target("ahead"))
    })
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

    #[test]
    fn step_names_of_earlier_releases_are_accepted() {
        let names = "fmt purity wording deps proto tests sample clippy faults chaos types mutants \
                     alone targets doc integrations packages python clients chart explore \
                     simulations loom shuttle fuzz instructions";
        for name in names.split(' ') {
            assert!(Step::from_str(name, false).is_ok(), "{name}");
        }
    }
}
