//! Parsing of object names and assignments on the command line.
//!
//! Arguments are bytes. They are split at their separators first, and only then unescaped, so an
//! escaped separator is part of the key.
//!
//! A key may itself contain a separator. An argument is refused if there is evidence that the split
//! has cut its key, because the transaction would then check one object and change another.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fmt::Display;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::str::FromStr;

use rm_node::objects::Object;

use crate::io::escape::unescape;
use crate::io::exit::Failure;
use crate::io::output::{escape_text, excerpt, readable};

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

    /// Parses the two arguments of `--set`.
    pub(super) fn pair(self, name: &OsStr, value: &OsStr) -> Result<(Object, Vec<u8>), Failure> {
        Ok((self.object(name)?, self.decode(value, value.as_bytes())?))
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

    /// Fails if the key of the assignment `argument` may extend beyond its first `=`. `named` holds
    /// the objects that the command's other arguments name unambiguously.
    pub(super) fn check_assignment(
        self,
        argument: &OsStr,
        named: &BTreeSet<&Object>,
    ) -> Result<(), Failure> {
        let bytes = argument.as_bytes();
        let (object, value) = self.assignment(argument, "expected NODE:KEY=VALUE")?;
        let start = bytes.len() - value.len();
        let ends = (start..=bytes.len()).filter(|end| matches!(bytes.get(*end), None | Some(b'=')));
        let mut longer = ends.map_while(|end| self.object_in(argument, &bytes[..end]).ok());
        let cause = if let Some(other) = longer.find(|other| named.contains(other)) {
            format!("another argument names {}", display(&other))
        } else if !named.contains(&object) && cuts_padding(&bytes[..start - 1], value) {
            "that '=' looks like base64 padding".into()
        } else {
            return Ok(());
        };
        let name = display(&object);
        let why = format!("the key ends at the first '=', which gives {name}, but {cause}");
        Err(invalid(argument, escape_text(&why))
            .hint(r"use --set NODE:KEY VALUE, or use --escaped and write \x3d for the '='"))
    }

    /// Fails if `argument`, which was parsed as `object` and a number, is as a whole the name of
    /// another object in the command. The number was then probably omitted.
    pub(super) fn check_number(
        self,
        argument: &OsStr,
        object: &Object,
        others: &BTreeSet<&Object>,
    ) -> Result<(), Failure> {
        let is_named = |whole| others.contains(&whole);
        if others.contains(object) || !self.object(argument).is_ok_and(is_named) {
            return Ok(());
        }
        let why = format!(
            "it refers to {}, but another argument uses all of it as a name",
            display(object)
        );
        Err(invalid(argument, escape_text(&why)).hint("append @VERSION for --if, or =N for --add"))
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
        let colon = name.iter().position(|byte| *byte == b':');
        let colon = colon.ok_or_else(usage)?;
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

/// Returns `true` if `name` ends in base64 text whose padding is the `=` between `name` and
/// `value`, and if a further `=` remains to separate the two.
fn cuts_padding(name: &[u8], value: &[u8]) -> bool {
    // The unused bits of the last digit are zero.
    let digits_in_last_block = match (name.last(), value) {
        (Some(last), [b'=', b'=', ..]) if b"AQgw".contains(last) => &[2, 3][..],
        (Some(last), [b'=', ..]) if b"AEIMQUYcgkosw048".contains(last) => &[3],
        _ => return false,
    };
    // Base64 text can start after any punctuation, and can contain some punctuation itself.
    for (digits, byte) in name.iter().rev().enumerate() {
        if !byte.is_ascii_alphanumeric() {
            if digits_in_last_block.contains(&(digits % 4)) {
                return true;
            }
            if !b"+/-_".contains(byte) {
                break;
            }
        }
    }
    false
}

/// Returns the name of `object` in the syntax of `--escaped`.
pub(super) fn display(object: &Object) -> String {
    format!("{}:{}", escape_text(object.node()), readable(object.key()))
}

fn invalid(argument: &OsStr, why: impl Display) -> Failure {
    let shown = excerpt(&argument.to_string_lossy());
    let error = format!("invalid argument '{shown}': {why}");
    Failure::usage(error).hint("see --help")
}
