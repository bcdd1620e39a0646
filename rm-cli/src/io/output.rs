//! Program output: human-readable text, or one JSON object per line.
//!
//! It is not an error if the reader closes the pipe early, as in `rmctl ls | head`.

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;

pub(crate) use ::hex::encode as hex;
pub(crate) use rm_process::{escape_name as readable, escape_text, is_invisible};
use schemars::JsonSchema;
use serde::Serialize;
use tabwriter::TabWriter;

use super::exit::{Exit, Failure};

/// Terminal styles. [`line`] and [`print_error`] strip them if the stream is not a terminal or
/// `NO_COLOR` is set.
pub(crate) const GOOD: &str = "\u{1b}[1;32m";
pub(crate) const BAD: &str = "\u{1b}[1;31m";
pub(crate) const PLAIN: &str = "\u{1b}[0m";

/// The output mode.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    /// The name that starts each notice and error message.
    program: &'static str,
    is_json: bool,
    /// Suppresses notices, because a full-screen view is using the terminal.
    is_quiet: bool,
}

/// An error.
#[derive(JsonSchema, Serialize)]
pub(crate) struct ErrorLine<'a> {
    /// The error message.
    error: &'a str,
    /// The suggested remedy, or null if there is none apart from the error message.
    hint: Option<&'a str>,
}

/// An informational message.
#[derive(JsonSchema, Serialize)]
pub(crate) struct NoticeLine<'a> {
    /// A progress report, or a caveat about the result.
    notice: &'a str,
    /// Reasons why the result may lack locks or holders. Empty for other notices.
    doubts: &'a [String],
}

impl Output {
    /// The output mode of an auxiliary query, whose notices are not shown.
    pub(crate) const QUIET: Self = Self::new("rmctl", false).quiet();

    /// Creates the output mode. `json` is `true` if `--json` was given.
    pub(crate) const fn new(program: &'static str, json: bool) -> Self {
        Self {
            program,
            is_json: json,
            is_quiet: false,
        }
    }

    /// Returns a copy that suppresses notices, for commands that draw on the terminal.
    pub(crate) const fn quiet(self) -> Self {
        Self {
            is_quiet: true,
            ..self
        }
    }

    /// Returns `true` if the output is JSON.
    pub(crate) const fn is_json(self) -> bool {
        self.is_json
    }

    /// Prints `object` in JSON mode, and the result of `text` otherwise.
    pub(crate) fn print<T: Serialize>(
        self,
        object: &T,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        if self.is_json {
            line(&json(object))
        } else {
            line(&text())
        }
    }

    /// Prints an informational message to standard error, as escaped text or as `{"notice": ..}`.
    pub(crate) fn notice(self, text: &str) {
        if self.is_quiet {
            return;
        }
        if self.is_json {
            let (notice, doubts) = (text, &[][..]);
            print_error(&json(&NoticeLine { notice, doubts }));
        } else {
            print_error(&format!("{}: {}", self.program, escape_text(text)));
        }
    }

    /// Prints the reasons why a result may be incomplete to standard error.
    pub(crate) fn notice_doubts(self, doubts: &[String]) {
        if self.is_json && !doubts.is_empty() {
            let notice = &describe_doubt(&doubts.join("; "));
            return print_error(&json(&NoticeLine { notice, doubts }));
        }
        for doubt in doubts {
            self.notice(&describe_doubt(doubt));
        }
    }

    /// Reports a failure to standard error, as escaped text or as JSON.
    pub(crate) fn fail(self, failure: &Failure) {
        if self.is_json {
            print_error(&json(&ErrorLine {
                error: &failure.error,
                hint: failure.hint.as_deref(),
            }));
            return;
        }

        let (program, error) = (self.program, escape_text(&failure.error));
        print_error(&format!("{BAD}{program}:{PLAIN} {error}"));
        if let Some(hint) = &failure.hint {
            print_error(&format!("{program}: {}", escape_text(hint)));
        }
    }

    /// Reports the failure, if any, and returns the program's exit code.
    pub(crate) fn finish(self, done: Result<Exit, Failure>) -> ExitCode {
        let exit = done.unwrap_or_else(|failure| {
            self.fail(&failure);
            failure.exit
        });
        exit.into()
    }
}

/// A list of results, which is printed as one JSON object each or as one table.
#[derive(Debug)]
pub(crate) struct Listing {
    output: Output,
    header: &'static [&'static str],
    rows: Vec<Vec<String>>,
}

impl Listing {
    pub(crate) const fn new(output: Output, header: &'static [&'static str]) -> Self {
        Self {
            output,
            header,
            rows: Vec::new(),
        }
    }

    /// Prints `object` immediately in JSON mode, and adds its `row` to the table otherwise.
    pub(crate) fn add<T: Serialize>(
        &mut self,
        object: T,
        row: impl FnOnce(T) -> Vec<String>,
    ) -> Result<(), Failure> {
        if self.output.is_json {
            return line(&json(&object));
        }
        self.rows.push(row(object));
        Ok(())
    }

    /// Prints the table, or the notice `if_empty` if it has no rows. Does nothing in JSON mode.
    pub(crate) fn finish(self, if_empty: Option<&str>) -> Result<(), Failure> {
        if !self.rows.is_empty() {
            return line(&table_with_header(self.header, self.rows));
        }
        if let Some(text) = if_empty.filter(|_| !self.output.is_json) {
            self.output.notice(text);
        }
        Ok(())
    }
}

/// Formats a reason why a result may be incomplete.
pub(crate) fn describe_doubt(doubt: &str) -> String {
    format!("incomplete information: {}", escape_text(doubt))
}

/// Serializes `object` as one line of JSON.
pub(crate) fn json<T: Serialize>(object: &T) -> String {
    serde_json::to_string(object).expect("output types have string keys and always serialize")
}

/// Writes a line to standard output and flushes it. Styles are stripped unless the output is a
/// terminal.
pub(crate) fn line(text: &str) -> Result<(), Failure> {
    let mut out = anstream::stdout();
    check_written(writeln!(out, "{text}").and_then(|()| out.flush()))
}

/// Checks the result of a write to standard output. A broken pipe only means that the reader has
/// stopped early.
pub(crate) fn check_written(written: io::Result<()>) -> Result<(), Failure> {
    match written {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::system("cannot write to standard output", &error))
        }
        _ => Ok(()),
    }
}

/// Writes a line to standard error. Write errors are ignored, because there is nowhere to report
/// them.
pub(crate) fn print_error(text: &str) {
    // A single write keeps the line whole if the command of `rmctl lock` writes concurrently.
    let line = format!("{text}\n");
    drop(anstream::stderr().write_all(line.as_bytes()));
}

/// Formats an invalid argument for an error message. The argument can have any length.
pub(crate) fn excerpt(argument: &str) -> String {
    /// Maximum number of characters to show.
    const SHOWN_CHARS_MAX: usize = 300;

    match argument.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => escape_text(&argument[..end]) + "...",
        None => escape_text(argument),
    }
}

/// Formats a duration for display, using at most two units.
pub(crate) fn duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        0 if duration < Duration::from_millis(1) => format!("{} us", duration.as_micros()),
        0 => format!("{} ms", duration.as_millis()),
        1..60 => format!("{:.1} s", duration.as_secs_f64()),
        60..3_600 => format!("{} min {} s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

/// Converts a duration to milliseconds for JSON output, saturating on overflow.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Formats rows as a table. Each column is as wide as its widest cell on a terminal, and the last
/// column is not padded. A cell may contain styles, but no tab or line break.
pub(crate) fn table(rows: &[Vec<String>]) -> String {
    let mut writer = TabWriter::new(Vec::new()).minwidth(0).ansi(true);
    for row in rows {
        writeln!(writer, "{}", row.join("\t")).expect("writing to memory cannot fail");
    }
    let mut text = writer.into_inner().expect("writing to memory cannot fail");
    // Remove the last line break.
    text.pop();
    String::from_utf8(text).expect("the cells and the padding are UTF-8")
}

/// Formats `rows` as a [`table`] below the column names in `header`.
pub(crate) fn table_with_header(
    header: &[&str],
    rows: impl IntoIterator<Item = Vec<String>>,
) -> String {
    let header = header.iter().map(|&name| name.into()).collect();
    table(&Vec::from_iter(std::iter::once(header).chain(rows)))
}

/// Formats `items` with `separator` between them.
pub(crate) fn join(items: impl IntoIterator<Item: ToString>, separator: &str) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(separator)
}

/// Formats `count` followed by the noun `one` if it is 1, and by `many` otherwise. The count may
/// start with a qualifier such as "at least".
pub(crate) fn plural(count: impl std::fmt::Display, one: &str, many: &str) -> String {
    let count = count.to_string();
    let is_one = count.rsplit(' ').next() == Some("1");
    let noun = if is_one { one } else { many };
    format!("{count} {noun}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_compactly() {
        assert_eq!(duration(Duration::from_micros(7)), "7 us");
        assert_eq!(duration(Duration::from_millis(7)), "7 ms");
        assert_eq!(duration(Duration::from_millis(7_700)), "7.7 s");
        assert_eq!(duration(Duration::from_secs(77)), "1 min 17 s");
        assert_eq!(duration(Duration::from_secs(7_777)), "2 h 9 min");
        assert_eq!(duration(Duration::from_secs(777_777)), "9 d 0 h");
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [["NAME", "HELD"], ["volumes/42", "1"]];
        let rows = rows.map(|row| row.map(String::from).to_vec());
        assert_eq!(table(&rows), "NAME        HELD\nvolumes/42  1");
    }

    #[test]
    fn wide_characters_align() {
        let rows = [["NAME", "HELD"], ["日本語日本語", "1"], ["e\u{301}", "2"]];
        let rows = rows.map(|row| row.map(String::from).to_vec());
        let expected = "NAME          HELD\n日本語日本語  1\ne\u{301}             2";
        assert_eq!(table(&rows), expected);
    }

    #[test]
    fn styles_take_no_space() {
        let styled = format!("{BAD}no{PLAIN}");
        let rows = [["STATE", "X"], [&styled, "1"]];
        let rows = rows.map(|row| row.map(String::from).to_vec());
        assert_eq!(table(&rows), format!("STATE  X\n{styled}     1"));
    }

    #[test]
    fn last_row_with_an_empty_last_cell_aligns() {
        let rows = [["A", "B", "C"], ["1", "long", ""]];
        let rows = rows.map(|row| row.map(String::from).to_vec());
        assert_eq!(table(&rows), "A  B     C\n1  long  ");
    }
}
