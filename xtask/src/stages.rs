//! Runs stages sequentially, and prints a summary.
//!
//! The last line of the summary counts the tests: `N passed, M failed`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::load::Load;
use crate::report::Report;

/// The function that a stage runs.
type Work<'a> = Box<dyn FnOnce(&mut Report) -> Result<(), String> + 'a>;

/// Whether the later stages run after a stage has failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum OnFailure {
    /// The later stages run, so that one run reports every failure.
    Continue,
    /// The later stages would fail for the same reason.
    Stop,
}

struct Stage<'a> {
    name: String,
    on_failure: OnFailure,
    work: Work<'a>,
}

/// An ordered list of named stages.
#[derive(Default)]
pub(crate) struct Stages<'a>(Vec<Stage<'a>>);

impl<'a> Stages<'a> {
    pub(crate) fn add(
        &mut self,
        name: impl Into<String>,
        on_failure: OnFailure,
        work: impl FnOnce(&mut Report) -> Result<(), String> + 'a,
    ) {
        self.0.push(Stage {
            name: name.into(),
            on_failure,
            work: Box::new(work),
        });
    }

    /// Runs the stages and prints the summary.
    pub(crate) fn run(self, mut report: Report) -> ExitCode {
        let count = self.0.len();
        let mut lines: Vec<Line> = Vec::new();
        let mut stages = self.0.into_iter();
        for stage in stages.by_ref() {
            eprintln!("\n== {} ({} of {count})", stage.name, lines.len() + 1);
            let end = measure(stage.work, &mut report);
            let has_failed = matches!(end.verdict, Verdict::Failed(_));
            lines.push(Line(stage.name, Some(end)));
            if has_failed && stage.on_failure == OnFailure::Stop {
                break;
            }
        }
        lines.extend(stages.map(|stage| Line(stage.name, None)));

        // The errors come before the summary, so that the counts stay on the last line.
        let mut is_failure = false;
        for Line(name, end) in &lines {
            if let Some(Verdict::Failed(reason)) = end.as_ref().map(|end| &end.verdict) {
                eprintln!("\nerror: {name}: {reason}");
                is_failure = true;
            }
        }
        println!("\n{}", summary(&lines, is_failure, &report));
        match is_failure {
            false => ExitCode::SUCCESS,
            true => ExitCode::FAILURE,
        }
    }
}

/// Runs one stage, and measures its duration and the load of the machine.
fn measure(work: Work<'_>, report: &mut Report) -> End {
    let (started, load_before) = (Instant::now(), Load::now());
    let unchecked_before = report.unchecked.len();
    let verdict = match work(report) {
        Err(reason) => Verdict::Failed(reason),
        Ok(()) if report.unchecked.len() > unchecked_before => Verdict::Incomplete,
        Ok(()) => Verdict::Passed,
    };
    let busy = Load::now()
        .zip(load_before)
        .map(|(now, then)| now.busy_since(then));
    End {
        verdict,
        took: started.elapsed(),
        busy,
    }
}

/// A summary line: the stage's name, and its result if it ran.
struct Line(String, Option<End>);

/// The result of a stage.
struct End {
    verdict: Verdict,
    took: Duration,
    /// CPU utilization during the stage, in percent.
    busy: Option<u64>,
}

#[derive(Debug, Eq, PartialEq)]
enum Verdict {
    Passed,
    /// Nothing failed, but some or all of the stage's checks could not run.
    Incomplete,
    Failed(String),
}

impl Verdict {
    const fn word(&self) -> &'static str {
        match self {
            Self::Passed => "ok",
            Self::Incomplete => "incomplete",
            Self::Failed(_) => "FAILED",
        }
    }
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
                let (verdict, seconds) = (verdict.word(), took.as_secs_f64());
                format!("{name:<16} {verdict:<10} {seconds:>6.1} s{busy}")
            }
            None => format!("{name:<16} not run"),
        });
    }

    // Many tests are skipped for the same reason, such as a missing etcd.
    let mut reasons: BTreeMap<&str, usize> = BTreeMap::new();
    for what in &report.unchecked {
        *reasons.entry(what).or_default() += 1;
    }
    lines.extend(reasons.into_iter().map(|(what, count)| match count {
        1 => format!("NOT CHECKED: {what}"),
        _ => format!("NOT CHECKED: {what} ({count} times)"),
    }));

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

    /// Runs a good, a bad and another good stage, and returns how many of them ran.
    fn stages_run(on_failure: OnFailure) -> u32 {
        let runs = Cell::new(0);
        let count = |result: Result<(), String>| {
            let runs = &runs;
            move |_: &mut Report| {
                runs.set(runs.get() + 1);
                result
            }
        };
        let mut stages = Stages::default();
        stages.add("good", on_failure, count(Ok(())));
        stages.add("bad", on_failure, count(Err("broken".into())));
        stages.add("late", on_failure, count(Ok(())));
        assert_eq!(stages.run(Report::default()), ExitCode::FAILURE);
        runs.get()
    }

    #[test]
    fn nothing_runs_after_a_failure_that_stops() {
        assert_eq!(stages_run(OnFailure::Stop), 2);
    }

    #[test]
    fn a_run_that_continues_after_a_failure_still_fails() {
        assert_eq!(stages_run(OnFailure::Continue), 3);
    }

    #[test]
    fn a_stage_that_skips_a_check_is_incomplete() {
        let work = Box::new(|report: &mut Report| {
            report.not_checked("the weather");
            Ok(())
        });
        assert_eq!(
            measure(work, &mut Report::default()).verdict,
            Verdict::Incomplete
        );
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
            unchecked: vec!["the weather".into(); 2],
        };
        let stages = [Line(
            "fmt".into(),
            Some(End {
                verdict: Verdict::Passed,
                took: Duration::from_millis(1500),
                busy: Some(97),
            }),
        )];
        assert_eq!(
            summary(&stages, false, &report),
            "fmt              ok            1.5 s   97 % busy\n\
             NOT CHECKED: the weather (2 times)\n7 passed, 0 failed"
        );
    }

    #[test]
    fn a_stage_that_fails_without_a_failed_test_counts_as_one_failure() {
        let stages = [
            Line(
                "fmt".into(),
                Some(End {
                    verdict: Verdict::Failed("broken".into()),
                    took: Duration::ZERO,
                    busy: None,
                }),
            ),
            Line("loom".into(), None),
        ];
        assert_eq!(
            summary(&stages, true, &Report::default()),
            "fmt              FAILED        0.0 s\nloom             not run\n0 passed, 1 failed"
        );
    }
}
