//! Runs stages sequentially until one fails, and prints a summary.
//!
//! The last line of the summary counts the tests: `N passed, M failed`.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::load::Load;
use crate::report::Report;

/// The function that a stage runs.
type Work<'a> = Box<dyn FnOnce(&mut Report) -> Result<(), String> + 'a>;

/// An ordered list of named stages.
#[derive(Default)]
pub(crate) struct Stages<'a>(Vec<(String, Work<'a>)>);

impl<'a> Stages<'a> {
    pub(crate) fn add(
        &mut self,
        name: impl Into<String>,
        work: impl FnOnce(&mut Report) -> Result<(), String> + 'a,
    ) {
        self.0.push((name.into(), Box::new(work)));
    }

    /// Runs the stages and prints the summary. Stops at the first failure, because later stages
    /// would mostly fail for the same reason.
    pub(crate) fn run(self, mut report: Report) -> ExitCode {
        let count = self.0.len();
        let mut lines: Vec<Line> = Vec::new();
        let mut failure = None;
        for (index, (name, work)) in self.0.into_iter().enumerate() {
            if failure.is_some() {
                lines.push(Line(name, None));
                continue;
            }
            eprintln!("\n== {name} ({} of {count})", index + 1);
            let (started, load) = (Instant::now(), Load::now());
            failure = work(&mut report).err();
            let verdict = if failure.is_some() { "FAILED" } else { "ok" };
            let took = started.elapsed();
            let busy = Load::now()
                .zip(load)
                .map(|(now, then)| now.busy_since(then));
            let end = End {
                verdict,
                took,
                busy,
            };
            lines.push(Line(name, Some(end)));
        }
        // The error comes before the summary, so that the counts stay on the last line.
        if let Some(reason) = &failure {
            eprintln!("\nerror: {reason}");
        }
        println!("\n{}", summary(&lines, failure.is_some(), &report));
        match failure {
            None => ExitCode::SUCCESS,
            Some(_) => ExitCode::FAILURE,
        }
    }
}

/// A summary line: the stage's name, and its result if it ran.
struct Line(String, Option<End>);

/// The result of a stage.
struct End {
    verdict: &'static str,
    took: Duration,
    /// CPU utilization during the stage, in percent.
    busy: Option<u64>,
}

/// Formats the summary: each stage with its duration, the skipped checks, and the test counts.
fn summary(stages: &[Line], is_failure: bool, report: &Report) -> String {
    let mut lines = Vec::new();
    for Line(name, end) in stages {
        lines.push(match end {
            Some(End {
                verdict,
                took,
                busy,
            }) => {
                let busy = busy.map_or_else(String::new, |busy| format!("  {busy:>3} % busy"));
                format!(
                    "{name:<12} {verdict:<7} {:>6.1} s{busy}",
                    took.as_secs_f64()
                )
            }
            None => format!("{name:<12} not run"),
        });
    }
    for what in &report.unchecked {
        lines.push(format!("NOT CHECKED: {what}"));
    }
    // A stage can fail without a failed test, for example on formatting or when a test binary
    // aborts.
    let failures = match report.tally.failed {
        0 => u64::from(is_failure),
        failed => failed,
    };
    lines.push(format!("{} passed, {failures} failed", report.tally.passed));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::report::Tally;

    #[test]
    fn nothing_runs_after_a_failure() {
        let runs = Cell::new(0);
        let count = |result: Result<(), String>| {
            let runs = &runs;
            move |_: &mut Report| {
                runs.set(runs.get() + 1);
                result
            }
        };
        let mut stages = Stages::default();
        stages.add("good", count(Ok(())));
        stages.add("bad", count(Err("broken".into())));
        stages.add("late", count(Ok(())));
        assert_eq!(stages.run(Report::default()), ExitCode::FAILURE);
        assert_eq!(runs.get(), 2);
    }

    #[test]
    fn the_summary_ends_with_the_counts() {
        let tally = Tally {
            passed: 7,
            failed: 0,
            ignored: 0,
        };
        let report = Report {
            tally,
            unchecked: vec!["the weather".into()],
        };
        let stages = [Line(
            "fmt".into(),
            Some(End {
                verdict: "ok",
                took: Duration::from_millis(1500),
                busy: Some(97),
            }),
        )];
        assert_eq!(
            summary(&stages, false, &report),
            "fmt          ok         1.5 s   97 % busy\nNOT CHECKED: the weather\n7 passed, 0 failed"
        );
    }

    #[test]
    fn a_stage_that_fails_without_a_failed_test_counts_as_one_failure() {
        let stages = [
            Line(
                "fmt".into(),
                Some(End {
                    verdict: "FAILED",
                    took: Duration::ZERO,
                    busy: None,
                }),
            ),
            Line("loom".into(), None),
        ];
        assert_eq!(
            summary(&stages, true, &Report::default()),
            "fmt          FAILED     0.0 s\nloom         not run\n0 passed, 1 failed"
        );
    }
}
