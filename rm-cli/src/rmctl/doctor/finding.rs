//! The result of one `doctor` check.

use std::fmt::Write as _;

use schemars::JsonSchema;
use serde::Serialize;

use crate::io::output::{BAD, GOOD, PLAIN, escape_text};

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "Level")]
pub(crate) enum Severity {
    /// No problem was found.
    Ok,
    /// The system works, but may fail soon or for some clients.
    Warn,
    /// Something does not work, or an assumption behind a safety guarantee is violated.
    Fail,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema, Serialize)]
pub(crate) struct Finding {
    /// The severity.
    pub(super) level: Severity,
    /// The name of the check, such as `clock`.
    pub(super) check: &'static str,
    /// What was checked: a server address, `this machine` or `all`.
    pub(super) subject: String,
    /// A human-readable description of the result.
    pub(super) text: String,
    /// The suggested remedy. Empty if there is no problem.
    pub(super) advice: String,
}

impl Finding {
    pub(super) fn ok(check: &'static str, subject: &str, text: impl Into<String>) -> Self {
        Self {
            level: Severity::Ok,
            check,
            subject: subject.into(),
            text: text.into(),
            advice: String::new(),
        }
    }

    /// Creates a finding for a problem, with a suggested remedy.
    pub(super) fn bad(
        level: Severity,
        check: &'static str,
        subject: &str,
        text: impl Into<String>,
        advice: impl Into<String>,
    ) -> Self {
        Self {
            level,
            advice: advice.into(),
            ..Self::ok(check, subject, text)
        }
    }

    /// Formats the finding for a terminal.
    pub(super) fn describe(&self) -> String {
        let (style, level) = match self.level {
            Severity::Ok => (GOOD, "ok  "),
            Severity::Warn => (BAD, "warn"),
            Severity::Fail => (BAD, "FAIL"),
        };
        let (check, subject, text) = (
            self.check,
            escape_text(&self.subject),
            escape_text(&self.text),
        );
        let mut line = format!("{style}{level}{PLAIN}  {check:<11}  {subject}: {text}");
        if !self.advice.is_empty() {
            write!(line, "\n      -> {}", escape_text(&self.advice))
                .expect("writing to a string cannot fail");
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_shows_advice_and_escapes_control_characters() {
        let bad = Finding::bad(Severity::Fail, "reach", "h:1", "no \u{1b}[2J", "start it");
        let text = bad.describe();
        assert!(text.contains("FAIL"), "{text}");
        assert!(text.ends_with("-> start it"), "{text}");
        assert!(!text.contains("\u{1b}[2J"), "{text}");
    }
}
