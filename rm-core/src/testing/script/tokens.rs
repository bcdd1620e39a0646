//! The tokenizer for a single step.
//!
//! A token is one of `,` `:` `<` `=` `+` `-` `->`, or a run of other non-whitespace characters.
//! Errors are plain messages, to which the parser adds the line.

use core::time::Duration;

/// A parse result with an error message.
pub(super) type Reading<V> = Result<V, String>;

/// Reserved words, which cannot be used as the name of a node, request or amount.
pub(super) const KEYWORDS: [&str; 29] = [
    "all", "and", "as", "at", "behind", "books", "cached", "deliver", "denied", "expect", "giving",
    "granted", "held", "in", "lent", "messages", "nobody", "not", "nothing", "older", "policy",
    "settle", "than", "then", "tokens", "told", "tree", "try", "within",
];

/// Returns `true` if `c` is punctuation, which forms its own token and separates other tokens.
fn is_mark(c: char) -> bool {
    matches!(c, ',' | ':' | '<' | '=' | '+' | '-')
}

/// Returns `true` if `text` is a single token that is valid as a name.
pub(super) fn is_name(text: &str) -> bool {
    let is_plain = |c: char| !is_mark(c) && !c.is_whitespace() && c != ';' && c != '#';
    text.chars().all(is_plain)
        && text.starts_with(|c: char| !c.is_ascii_digit() && c != '>')
        && !KEYWORDS.contains(&text)
}

/// The tokens of one step.
#[derive(Clone, Debug)]
pub(super) struct Tokens<'a> {
    rest: &'a str,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(step: &'a str) -> Self {
        Self { rest: step.trim() }
    }

    /// Returns the next token without consuming it.
    pub(super) fn peek(&self) -> Option<&'a str> {
        let first = self.rest.chars().next()?;
        let end = if self.rest.starts_with("->") {
            2
        } else if is_mark(first) {
            first.len_utf8()
        } else {
            let ends = |c: char| is_mark(c) || c.is_whitespace();
            self.rest.find(ends).unwrap_or(self.rest.len())
        };
        Some(&self.rest[..end])
    }

    /// Consumes and returns the next token.
    pub(super) fn next(&mut self) -> Option<&'a str> {
        let token = self.peek()?;
        self.rest = self.rest[token.len()..].trim_start();
        Some(token)
    }

    /// Consumes the next token if it equals `token`. Returns `true` if it did.
    pub(super) fn take(&mut self, token: &str) -> bool {
        let is_next = self.peek() == Some(token);
        if is_next {
            self.next();
        }
        is_next
    }

    /// Consumes the next token, which must be `token`.
    pub(super) fn expect(&mut self, token: &str) -> Reading<()> {
        if self.take(token) {
            return Ok(());
        }
        Err(format!("`{token}` is expected {}", self.place()))
    }

    /// Consumes the next token, which must be a name.
    pub(super) fn name(&mut self, what: &str) -> Reading<&'a str> {
        match self.peek() {
            Some(name) if is_name(name) => {
                self.next();
                Ok(name)
            }
            Some(word) if KEYWORDS.contains(&word) => Err(format!(
                "{what} is expected {}: that word is a reserved keyword",
                self.place()
            )),
            _ => Err(format!("{what} is expected {}", self.place())),
        }
    }

    /// Consumes the next token, which must be a non-negative integer.
    pub(super) fn number(&mut self) -> Reading<u64> {
        let number = self.peek().and_then(|token| token.parse().ok());
        let number =
            number.ok_or_else(|| format!("a whole number is expected {}", self.place()))?;
        self.next();
        Ok(number)
    }

    /// Consumes a duration, which consists of a number and a unit.
    pub(super) fn duration(&mut self) -> Reading<Duration> {
        let number = self.number()?;
        let units = "a unit of time, `ms`, `s` or `min`, is expected";
        let duration = match self.peek() {
            Some("ms") => Some(Duration::from_millis(number)),
            Some("s") => Some(Duration::from_secs(number)),
            Some("min") => number.checked_mul(60).map(Duration::from_secs),
            _ => return Err(format!("{units} {}", self.place())),
        };
        self.next();
        duration.ok_or_else(|| format!("a duration of {number} minutes is too large"))
    }

    /// Checks that no tokens remain.
    pub(super) fn end(&self) -> Reading<()> {
        match self.peek() {
            None => Ok(()),
            Some(token) => Err(format!(
                "the step ends before `{token}`: `;` begins the next one"
            )),
        }
    }

    /// Describes the current position for an error message.
    pub(super) fn place(&self) -> String {
        match self.peek() {
            Some(token) => format!("instead of `{token}`"),
            None => "at the end of the step".into(),
        }
    }
}

/// Formats a list of names for an error message.
pub(super) fn list<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names: Vec<_> = names.into_iter().map(|name| format!("`{name}`")).collect();
    if names.is_empty() {
        "none so far".into()
    } else {
        names.join(", ")
    }
}
