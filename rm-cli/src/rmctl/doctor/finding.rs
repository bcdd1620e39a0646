//! The result of one `doctor` check.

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

/// A check of one subject, which reports its results as findings.
#[derive(Clone, Copy, Debug)]
pub(super) struct Check<'a> {
    name: &'static str,
    subject: &'a str,
}

impl<'a> Check<'a> {
    pub(super) const fn new(name: &'static str, subject: &'a str) -> Self {
        Self { name, subject }
    }

    /// Creates a finding without a problem.
    pub(super) fn ok(self, text: impl Into<String>) -> Finding {
        Finding {
            level: Severity::Ok,
            check: self.name,
            subject: self.subject.into(),
            text: text.into(),
            advice: String::new(),
        }
    }

    /// Creates a warning, with a suggested remedy.
    pub(super) fn warn(self, text: impl Into<String>, advice: &str) -> Finding {
        Finding {
            level: Severity::Warn,
            advice: advice.into(),
            ..self.ok(text)
        }
    }

    /// Creates a failure, with a suggested remedy.
    pub(super) fn fail(self, text: impl Into<String>, advice: &str) -> Finding {
        Finding {
            level: Severity::Fail,
            ..self.warn(text, advice)
        }
    }
}

impl Finding {
    /// Formats the finding for a terminal.
    pub(super) fn describe(&self) -> String {
        let (style, level) = match self.level {
            Severity::Ok => (GOOD, "ok  "),
            Severity::Warn => (BAD, "warn"),
            Severity::Fail => (BAD, "FAIL"),
        };
        let (subject, text) = (escape_text(&self.subject), escape_text(&self.text));
        let line = format!(
            "{style}{level}{PLAIN}  {:<11}  {subject}: {text}",
            self.check
        );
        match self.advice.as_str() {
            "" => line,
            advice => format!("{line}\n      -> {}", escape_text(advice)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_shows_advice_and_escapes_control_characters() {
        let bad = Check::new("reach", "h:1").fail("no \u{1b}[2J", "start it");
        let text = bad.describe();
        assert!(text.contains("FAIL"), "{text}");
        assert!(text.ends_with("-> start it"), "{text}");
        assert!(!text.contains("\u{1b}[2J"), "{text}");
    }
}
