//! Parsing of object names and assignments on the command line.
//!
//! Arguments are bytes. They are split at their separators first, and only then unescaped, so an
//! escaped separator is part of the key.

use std::ffi::OsStr;
use std::fmt::Display;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::str::FromStr;

use rm_node::objects::Object;

use crate::io::escape::unescape;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{escape_text, readable};

/// The syntax of keys and values in arguments.
#[derive(Clone, Copy, Debug)]
pub(super) struct ArgumentSyntax {
    /// Whether backslashes start escape sequences.
    pub(super) is_escaped: bool,
}

impl ArgumentSyntax {
    /// Parses `NODE:KEY`.
    pub(super) fn object(self, argument: &OsStr) -> Result<Object, Failure> {
        self.object_in(argument, argument.as_bytes())
    }

    /// Parses `NODE:KEY=VALUE`.
    pub(super) fn value(self, argument: &OsStr) -> Result<(Object, Vec<u8>), Failure> {
        let (object, value) = self.assignment(argument, "expected NODE:KEY=VALUE")?;
        Ok((object, self.decode(argument, value)?))
    }

    /// Parses `NODE:KEY=FILE`. The path is never unescaped.
    pub(super) fn file(self, argument: &OsStr) -> Result<(Object, PathBuf), Failure> {
        let (object, path) = self.assignment(argument, "expected NODE:KEY=FILE")?;
        Ok((object, OsStr::from_bytes(path).into()))
    }

    /// Parses `NODE:KEY@VERSION`.
    pub(super) fn version(self, argument: &OsStr) -> Result<(Object, u64), Failure> {
        let why = "is not a version; 'rmctl txn get' shows the current one";
        self.number(argument, b'@', "expected NODE:KEY@VERSION", why)
    }

    /// Parses `NODE:KEY=N`.
    pub(super) fn amount(self, argument: &OsStr) -> Result<(Object, i64), Failure> {
        let why = "is not a signed 64-bit integer";
        self.number(argument, b'=', "expected NODE:KEY=N", why)
    }

    /// Splits at the first `=` after the node's name.
    fn assignment<'a>(
        self,
        argument: &'a OsStr,
        usage: &str,
    ) -> Result<(Object, &'a [u8]), Failure> {
        let bytes = argument.as_bytes();
        let mut indices = (0..bytes.len()).skip_while(|index| bytes[*index] != b':');
        let at = indices.find(|index| bytes[*index] == b'=');
        let at = at.ok_or_else(|| invalid(argument, usage))?;
        Ok((self.object_in(argument, &bytes[..at])?, &bytes[at + 1..]))
    }

    /// Splits at the last `separator`, which a number cannot contain.
    fn number<N: FromStr>(
        self,
        argument: &OsStr,
        separator: u8,
        usage: &str,
        not_a_number: &str,
    ) -> Result<(Object, N), Failure> {
        let bytes = argument.as_bytes();
        let at = bytes.iter().rposition(|byte| *byte == separator);
        let at = at.ok_or_else(|| invalid(argument, usage))?;
        let digits = readable(&bytes[at + 1..]);
        let number = digits.parse().ok();
        let number =
            number.ok_or_else(|| invalid(argument, format_args!("'{digits}' {not_a_number}")))?;
        Ok((self.object_in(argument, &bytes[..at])?, number))
    }

    fn object_in(self, argument: &OsStr, name: &[u8]) -> Result<Object, Failure> {
        let usage = || invalid(argument, "expected NODE:KEY, such as n1:accounts/ann");
        let colon = name
            .iter()
            .position(|byte| *byte == b':')
            .ok_or_else(usage)?;
        let node = String::from_utf8(self.decode(argument, &name[..colon])?);
        let node = node.map_err(|_| invalid(argument, "a server's name must be UTF-8"))?;
        let key = self.decode(argument, &name[colon + 1..])?;
        Object::new(&node, &key).map_err(|error| invalid(argument, escape_text(&error.to_string())))
    }

    fn decode(self, argument: &OsStr, part: &[u8]) -> Result<Vec<u8>, Failure> {
        match self.is_escaped {
            true => unescape(part).map_err(|why| invalid(argument, why)),
            false => Ok(part.to_vec()),
        }
    }
}

/// Returns the name of `object` in the syntax of `--escaped`.
pub(super) fn display(object: &Object) -> String {
    format!("{}:{}", object.node(), readable(object.key()))
}

fn invalid(argument: &OsStr, why: impl Display) -> Failure {
    /// Maximum number of characters to echo. An argument may contain a large value.
    const SHOWN_CHARS_MAX: usize = 300;
    let shown: String = argument
        .to_string_lossy()
        .chars()
        .take(SHOWN_CHARS_MAX)
        .collect();
    let error = format_args!("invalid argument '{}': {why}", escape_text(&shown));
    Failure::new(Exit::USAGE, error).hint("see --help")
}
