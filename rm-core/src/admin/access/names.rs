//! The entries of a rule's `names` list, and the evident meanings of entries that are not written
//! as literal prefixes.
//!
//! A deny rule covers the evident meanings in addition to the literal prefix, so that a typo does
//! not leave resources unprotected. An allow rule covers only the literal prefix.
//!
//! | Entry | Evident meaning |
//! |---|---|
//! | `live/*`, `live/**`, `live/**/*`, `live/.*`, `^live/` | the prefix `live/` |
//! | `*`, `**`, `.*` | every name |
//! | `^live$` | the name `live` |
//! | an entry with padding or zero-width characters | the entry without them |
//! | `a, b`, `a/,b/`, `a/\|b/` | each item |
//! | `*:live/`, or `live/` in a rule for objects only | the key prefix `live/` on every object server |
//! | `/live/`, `live//a` | for path locks, the prefix without leading or repeated slashes |

use core::fmt;

use rm_process::is_invisible;

use crate::id::TypeId;

/// The type ID under which rules refer to objects, whose names have the form `NODE:KEY`.
pub const OBJECT_TYPE: TypeId = TypeId(7);

/// The type ID of path locks.
pub const PATH_TYPE: TypeId = TypeId(9);

/// The name of the path that covers all others.
pub(crate) const PATH_ROOT: &[u8] = b"/";

/// A set of names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NamePattern {
    /// The names that start with these bytes.
    Prefix(Vec<u8>),
    /// One name.
    Whole(String),
    /// The objects whose keys start with this text, on any object server.
    KeyPrefix(String),
    /// The path locks whose names start with this text.
    PathPrefix(String),
}

impl NamePattern {
    /// Returns `true` if the pattern matches `name`.
    pub(super) fn matches(&self, type_id: TypeId, name: &[u8]) -> bool {
        match self {
            Self::Whole(whole) => name == whole.as_bytes(),
            Self::Prefix(_) | Self::KeyPrefix(_) | Self::PathPrefix(_) => {
                self.covers(Some(type_id), name)
            }
        }
    }

    /// Returns `true` if the pattern matches every name that starts with `prefix`. A type of `None`
    /// stands for all types.
    pub(super) fn covers(&self, type_id: Option<TypeId>, prefix: &[u8]) -> bool {
        match self {
            Self::Prefix(own) => prefix.starts_with(own),
            Self::Whole(_) => false,
            Self::KeyPrefix(own) => {
                let key = prefix.splitn(2, |byte| *byte == b':').nth(1);
                type_id == Some(OBJECT_TYPE)
                    && key.is_some_and(|key| key.starts_with(own.as_bytes()))
            }
            Self::PathPrefix(own) => {
                type_id == Some(PATH_TYPE) && prefix.starts_with(own.as_bytes())
            }
        }
    }

    /// Returns `true` if the pattern may match a name that starts with `prefix`. A type of `None`
    /// stands for all types.
    pub(super) fn overlaps(&self, type_id: Option<TypeId>, prefix: &[u8]) -> bool {
        let overlaps = |own: &[u8]| own.starts_with(prefix) || prefix.starts_with(own);
        match self {
            Self::Prefix(own) => overlaps(own),
            Self::Whole(name) => name.as_bytes().starts_with(prefix),
            Self::KeyPrefix(_) => type_id.is_none_or(|id| id == OBJECT_TYPE),
            Self::PathPrefix(own) => {
                type_id.is_none_or(|id| id == PATH_TYPE) && overlaps(own.as_bytes())
            }
        }
    }
}

impl fmt::Display for NamePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Prefix(prefix) if prefix.is_empty() => f.write_str("every name"),
            Self::Prefix(prefix) => write!(f, "the prefix {:?}", String::from_utf8_lossy(prefix)),
            Self::Whole(name) => write!(f, "the name {name:?}"),
            Self::KeyPrefix(prefix) => write!(f, "the key prefix {prefix:?} on every server"),
            Self::PathPrefix(prefix) => write!(f, "the path prefix {prefix:?}"),
        }
    }
}

/// Describes the names that `entry` denies in addition to its literal prefix, if there are any.
/// `types` is the rule's list of types.
#[must_use]
pub fn describe_evident_meanings(entry: &str, types: &[TypeId]) -> Option<String> {
    let meanings = evident_meanings(entry.as_bytes(), types);
    let meanings: Vec<_> = meanings.iter().map(ToString::to_string).collect();
    (!meanings.is_empty()).then(|| meanings.join(" and "))
}

/// Returns the evident meanings of `entry`, other than its literal prefix.
pub(super) fn evident_meanings(entry: &[u8], types: &[TypeId]) -> Vec<NamePattern> {
    // In a binary name, any byte can look like a wildcard or like padding.
    let is_binary = |text: &str| text.contains(|c: char| c.is_control() && !c.is_whitespace());
    let Some(text) = str::from_utf8(entry).ok().filter(|text| !is_binary(text)) else {
        return Vec::new();
    };
    let visible = text.replace(|c: char| is_invisible(c) && !c.is_whitespace(), "");
    let only_objects = !types.is_empty() && types.iter().all(|id| *id == OBJECT_TYPE);
    let has_paths = types.is_empty() || types.contains(&PATH_TYPE);
    let mut meanings = Vec::new();
    for item in items(&visible).into_iter().map(str::trim) {
        meanings.extend(meaning(item));
        if has_paths {
            meanings.extend(prefix(item).and_then(normalized_path_prefix));
        }
        let lacks_server = only_objects && item.contains('/') && !item.contains(':');
        let key = item.strip_prefix("*:").or(lacks_server.then_some(item));
        meanings.extend(
            key.and_then(prefix)
                .map(|key| NamePattern::KeyPrefix(key.into())),
        );
    }
    meanings.retain(|meaning| !matches!(meaning, NamePattern::Prefix(prefix) if prefix == entry));
    meanings
}

/// Returns `prefix` as path locks spell it, if it has leading or repeated slashes.
fn normalized_path_prefix(prefix: &str) -> Option<NamePattern> {
    let segments = prefix.split('/').filter(|segment| !segment.is_empty());
    let mut normalized = Vec::from_iter(segments).join("/");
    if normalized.is_empty() {
        return None;
    }
    if prefix.ends_with('/') {
        normalized.push('/');
    }
    (normalized != prefix).then_some(NamePattern::PathPrefix(normalized))
}

/// Splits a list that was written as one string. A comma within a name, as in `ou=a,dc=b`, does not
/// separate items.
fn items(text: &str) -> Vec<&str> {
    if text.contains(['{', '(', '[']) {
        return vec![text];
    }
    let (mut items, mut start) = (Vec::new(), 0);
    for (at, separator) in text.match_indices([',', '|']) {
        let (item, rest) = (&text[start..at], &text[at + 1..]);
        let is_spaced = rest.is_empty() || rest.starts_with(char::is_whitespace);
        if item.trim_end().ends_with(['/', '*']) || (separator == "," && is_spaced) {
            items.push(item);
            start = at + 1;
        }
    }
    items.push(&text[start..]);
    items
}

fn meaning(item: &str) -> Option<NamePattern> {
    let anchored = item
        .strip_prefix('^')
        .and_then(|rest| rest.strip_suffix('$'));
    match anchored.filter(|name| !name.is_empty() && !name.contains('*')) {
        Some(name) => Some(NamePattern::Whole(name.into())),
        None => prefix(item).map(|prefix| NamePattern::Prefix(prefix.into())),
    }
}

/// Returns the prefix that a glob or a regular expression evidently stands for.
fn prefix(item: &str) -> Option<&str> {
    let body = item.strip_prefix('^').unwrap_or(item);
    // Without other signs of a regular expression, `live.*` is the glob for the prefix `live.`.
    let is_regex = |start: &&str| body != item || start.is_empty() || start.ends_with('/');
    let of_regex = body
        .strip_suffix(".*$")
        .or_else(|| body.strip_suffix(".*").filter(is_regex));
    let of_glob = body
        .strip_suffix("**/*")
        .unwrap_or(body)
        .trim_end_matches('*');
    let prefix = of_regex.unwrap_or(of_glob);
    (!body.is_empty() && !prefix.contains('*')).then_some(prefix)
}
