//! The results of a run: the numbers of passed, failed and ignored tests, and the checks that were
//! skipped.
//!
//! The counts are parsed from the streamed output. Each test binary ends with a summary line such
//! as `test result: ok. 3 passed; 0 failed; ...`. A test that cannot run on this machine prints a
//! line that starts with `skipped: `, and passes.

use std::env;
use std::ops::AddAssign;

const RESULT: &str = "test result: ";

/// The start of a line that reports a skipped test: from our Rust tests, and from pytest.
const SKIP_NOTICES: [&str; 2] = ["skipped: ", "SKIPPED "];

/// Test counts by outcome.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Tally {
    pub(crate) passed: u64,
    pub(crate) failed: u64,
    pub(crate) ignored: u64,
}

impl Tally {
    /// Parses a test binary's summary line. Returns `None` for any other line.
    fn from_line(line: &str) -> Option<Self> {
        let counts = line.trim().strip_prefix(RESULT)?;
        let count = |what: &str| {
            let words: Vec<&str> = counts
                .split([' ', ';', '.'])
                .filter(|word| !word.is_empty())
                .collect();
            words.windows(2).find(|pair| pair[1] == what)?[0]
                .parse()
                .ok()
        };
        Some(Self {
            passed: count("passed")?,
            failed: count("failed")?,
            ignored: count("ignored")?,
        })
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.ignored += other.ignored;
    }
}

/// The accumulated results of a task.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) tally: Tally,
    /// Descriptions of skipped checks, which the final summary lists.
    pub(crate) unchecked: Vec<String>,
}

impl Report {
    /// Collects the test counts and the skipped tests in `output`.
    pub(crate) fn of_output(output: &[u8]) -> Self {
        let mut counter = LineCounter::default();
        counter.feed(output);
        counter.finish()
    }

    /// Lists `what` in the summary as not checked.
    pub(crate) fn not_checked(&mut self, what: impl Into<String>) {
        self.unchecked.push(what.into());
    }

    /// Records that `what` cannot be checked because a program is not installed.
    ///
    /// # Errors
    ///
    /// Fails in CI, which installs every program.
    pub(crate) fn missing_tool(&mut self, what: impl Into<String>) -> Result<(), String> {
        let what = what.into();
        let is_ci = env::var_os("CI").is_some();
        let result = if is_ci {
            Err(format!("cannot check {what}"))
        } else {
            Ok(())
        };
        self.not_checked(what);
        result
    }
}

impl AddAssign for Report {
    fn add_assign(&mut self, other: Self) {
        self.tally += other.tally;
        self.unchecked.extend(other.unchecked);
    }
}

/// Counts tests in output that arrives in arbitrarily split chunks.
#[derive(Debug, Default)]
pub(crate) struct LineCounter {
    report: Report,
    partial: Vec<u8>,
}

impl LineCounter {
    /// Maximum line length to inspect. Summary lines are short, so longer lines are truncated.
    const LINE_BYTES_MAX: usize = 4096;

    /// Processes the next chunk of output.
    pub(crate) fn feed(&mut self, piece: &[u8]) {
        for &byte in piece {
            if byte == b'\n' {
                self.end_line();
            } else if self.partial.len() < Self::LINE_BYTES_MAX {
                self.partial.push(byte);
            }
        }
    }

    /// Processes any remaining output and returns the counts.
    pub(crate) fn finish(mut self) -> Report {
        self.end_line();
        self.report
    }

    fn end_line(&mut self) {
        let line = String::from_utf8_lossy(&self.partial);
        if let Some(tally) = Tally::from_line(&line) {
            self.report.tally += tally;
        }
        if let Some(reason) = SKIP_NOTICES
            .iter()
            .find_map(|start| line.strip_prefix(start))
        {
            self.report.not_checked(format!("skipped tests: {reason}"));
        }
        self.partial.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSED: &str = "test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 3 filtered out; finished in 0.01s";
    const FAILED: &str = "test result: FAILED. 2 passed; 5 failed; 0 ignored; 0 measured; 0 filtered out; finished in 9s";

    #[test]
    fn summary_lines_of_several_binaries_are_summed() {
        let output = format!("running 13 tests\ntest a ... ok\n\n{PASSED}\n\n{FAILED}\n");
        assert_eq!(
            Report::of_output(output.as_bytes()).tally,
            Tally {
                passed: 14,
                failed: 5,
                ignored: 1
            }
        );
    }

    #[test]
    fn lines_that_only_mention_results_are_ignored() {
        let output = "the test result: ok. 1 passed; 1 failed; 0 ignored\ntest result: unknown\n3 passed; 4 failed\n";
        assert_eq!(Report::of_output(output.as_bytes()).tally, Tally::default());
    }

    #[test]
    fn notices_of_skipped_tests_are_not_checked() {
        let output =
            b"---- a stdout ----\nskipped: no etcd\nnone skipped: 0\nSKIPPED [2] a.py: no Go\n";
        assert_eq!(
            Report::of_output(output).unchecked,
            ["skipped tests: no etcd", "skipped tests: [2] a.py: no Go"]
        );
    }

    #[test]
    fn chunk_boundaries_do_not_affect_the_counts() {
        let output = format!("{PASSED}\nnoise\n{FAILED}");
        for size in 1..output.len() {
            let mut counter = LineCounter::default();
            output
                .as_bytes()
                .chunks(size)
                .for_each(|piece| counter.feed(piece));
            assert_eq!(
                counter.finish().tally,
                Report::of_output(output.as_bytes()).tally,
                "pieces of {size} bytes"
            );
        }
    }

    #[test]
    fn overlong_line_is_truncated_and_the_next_one_counts() {
        let mut counter = LineCounter::default();
        counter.feed(&vec![b'x'; 3 * LineCounter::LINE_BYTES_MAX]);
        assert_eq!(counter.partial.len(), LineCounter::LINE_BYTES_MAX);
        counter.feed(format!("\n{FAILED}\n").as_bytes());
        assert_eq!(counter.finish().tally.failed, 5);
    }
}
