//! Detects rule entries that cannot match anything, or do not match what their author intended.
//!
//! This module only reports. `rm_core::access` decides which names a deny rule covers in addition
//! to the literal ones.

use std::net::IpAddr;

use rm_core::access::{OBJECT_TYPE, PATH_TYPE, can_match_unix_user, describe_evident_meanings};
use rm_core::id::TypeId;

use crate::io::output::is_invisible;

const ONLY_WILDCARD: &str = "the only wildcard is one * at the start or the end";

/// A problem with one entry of a rule.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Problem {
    /// The cause and its remedy.
    pub(super) why: String,
    pub(super) extent: Extent,
}

/// How much of its evident purpose an entry misses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Extent {
    /// The entry can match on another server, or may be meant literally.
    Doubtful,
    /// The entry cannot match what it is meant for on any server.
    Useless,
}

impl Problem {
    pub(super) fn new(why: impl Into<String>, is_useless: bool) -> Self {
        let extent = match is_useless {
            true => Extent::Useless,
            false => Extent::Doubtful,
        };
        let why = why.into();
        Self { why, extent }
    }
}

/// The properties of a server that determine which rule entries can match on it.
#[derive(Debug)]
pub(crate) struct RuleContext {
    /// Whether the server has a Unix socket, so that callers can be identified by user ID.
    pub(crate) has_unix_socket: bool,
    /// Whether the server verifies client certificates, so that callers can be identified by
    /// certificate name.
    pub(crate) has_client_ca: bool,
    /// The names of all object servers, or `None` in a cluster, whose members can change.
    pub(crate) object_servers: Option<Vec<String>>,
}

/// Checks an entry in a rule's `who` list.
pub(super) fn identity(entry: &str, context: &RuleContext) -> Option<Problem> {
    if let Some(why) = impossible_identity(entry) {
        return Some(Problem::new(why, true));
    }

    let is_unix = can_match_unix_user(entry);
    let why = if let Some(why) = stray_characters(entry) {
        why
    } else if can_match(entry, "anonymous") || (is_unix && context.has_unix_socket) {
        return None;
    } else if entry.starts_with("unix:") {
        "this server has no Unix socket, and callers over TCP have no user ID"
    } else if entry.contains(['?', '[']) || has_foreign_pattern(entry) {
        ONLY_WILDCARD
    } else if !context.has_client_ca {
        "without tls-client-ca, every caller is \"anonymous\" or unix:uid=N; write \"*\" for all \
         callers"
    } else {
        return None;
    };
    Some(Problem::new(why, false))
}

/// Returns the reason why `entry` matches no identity on any server, if there is one.
fn impossible_identity(entry: &str) -> Option<&'static str> {
    let lower = entry.to_ascii_lowercase();
    let starts_with = |prefixes: &[&str]| prefixes.iter().any(|start| lower.starts_with(start));
    let is_host = |text: &str| text.parse::<IpAddr>().is_ok();

    // A common name can be `Acme, Inc.`, and some scripts need zero-width joiners.
    let is_identity =
        |item: &str| item.trim() == "anonymous" || item.contains([':', '.', '/', '-']);
    let is_list = entry.contains(',') && entry.split(',').all(is_identity);
    let has_invisible = entry.contains(is_invisible) && entry.replace(is_invisible, "").is_ascii();

    if is_list || has_invisible || entry.trim() != entry {
        stray_characters(entry)
    } else if starts_with(&["unix:", "uid=", "uid:"]) && !can_match_unix_user(entry) {
        Some(
            "a local user is written as unix:uid=N with the number that 'id -u USER' prints; user \
             names and groups are not supported",
        )
    } else if lower == "anonymous" && entry != lower {
        Some("identities are case-sensitive: write \"anonymous\"")
    } else if entry == "own process" {
        Some("rules do not apply to the server's own process")
    } else if starts_with(&["cn=", "/cn=", "dns:", "uri:"]) {
        Some("write the name in the certificate without a label such as CN= or DNS:")
    } else if entry.split_once('/').is_some_and(|(host, _)| is_host(host)) {
        Some("rules match identities, not network addresses")
    } else if entry.contains(['{', '|']) || entry.starts_with('^') || is_surely_pattern(entry) {
        Some(ONLY_WILDCARD)
    } else {
        None
    }
}

/// Checks an entry in the `names` list of a deny or allow rule. `only` is the rule's type, if it
/// applies only to objects or only to paths.
pub(super) fn name(
    entry: &str,
    only: Option<TypeId>,
    is_allow: bool,
    context: &RuleContext,
) -> Option<Problem> {
    let is_path = only == Some(PATH_TYPE);
    let mut segments = entry.split_inclusive('/');
    if is_path && segments.any(|segment| matches!(segment, "./" | "../")) {
        return Some(Problem::new("no segment of a path is `.` or `..`", true));
    }

    let literal = literal_name(entry, only == Some(OBJECT_TYPE), context);
    let mut why = literal.or_else(|| if is_path { path(entry) } else { None })?;

    let meanings = describe_evident_meanings(entry, only.as_slice());
    let has_wildcard = entry.contains('*') || entry.starts_with('^');
    let is_pattern = is_surely_pattern(entry) || (has_wildcard && meanings.is_none());

    // In a binary name, any byte can look like a wildcard.
    let is_binary = entry.contains(|c: char| c.is_control() && !c.is_whitespace());
    let is_useless = is_pattern && !is_binary;
    if let Some(meanings) = meanings
        && !is_allow
        && !is_useless
    {
        why = format!("{why}; the rule also denies {meanings}");
    }
    Some(Problem::new(why, is_useless))
}

/// Returns the reason why `entry` is unlikely to be the literal prefix of a name, if there is one.
fn literal_name(entry: &str, only_objects: bool, context: &RuleContext) -> Option<String> {
    if let Some(problem) = stray_characters(entry) {
        return Some(problem.into());
    }
    let has_pair = |open, close| entry.contains(open) && entry.contains(close);
    if entry.contains(['*', '?', '|'])
        || entry.starts_with('^')
        || entry.ends_with('$')
        || has_pair('[', ']')
        || has_pair('{', '}')
        || has_foreign_pattern(entry)
    {
        let wildcards = [".*", ".+", "...", "%", "#"];
        let prefix = (wildcards
            .iter()
            .find_map(|wildcard| entry.strip_suffix(wildcard)))
        .filter(|prefix| prefix.is_empty() || prefix.ends_with('/'));
        let remedy = match prefix.unwrap_or(entry.trim_end_matches('*')) {
            "" => "omit `names` to match all names".into(),
            prefix if prefix != entry && !prefix.contains('*') => format!("write {prefix:?}"),
            _ => "list each prefix".into(),
        };
        return Some(format!(
            "names are literal prefixes without wildcards or variables: {remedy}"
        ));
    }
    let is_object = match &context.object_servers {
        Some(servers) if !entry.contains(':') => servers.iter().any(|it| it.starts_with(entry)),
        _ => entry.contains(':') || !entry.contains('/'),
    };
    (only_objects && !is_object)
        .then(|| format!("objects are named NODE:KEY: write \"NODE:{entry}\""))
}

/// Checks an entry in the `names` list of a rule that applies only to path locks.
fn path(entry: &str) -> Option<String> {
    let is_normalized = entry == "/" || !(entry.starts_with('/') || entry.contains("//"));
    (!is_normalized).then(|| "a path is matched without leading or repeated slashes".into())
}

/// Returns `true` if `entry` has a wildcard of shells, regular expressions, SQL, MQTT, NATS or Go,
/// or a variable, in a form that ordinary names do not have. `jobs[1]`, `{user1}:cart`, `cpu%/` and
/// `page?id=1` can be names.
fn is_surely_pattern(entry: &str) -> bool {
    let encloses = |open, inner: &[char], close| {
        let mut rests = entry.split(open).skip(1);
        rests.any(|rest: &str| {
            rest.split_once(close)
                .is_some_and(|(text, _)| text.contains(inner))
        })
    };
    let is_wildcard = |segment: &str| {
        let variable = segment.strip_prefix('$');
        matches!(segment, "+" | "#" | ">" | "...")
            || segment
                .strip_prefix('%')
                .is_some_and(|rest| !is_percent_encoded(rest))
            || variable.is_some_and(|name| name.starts_with(char::is_alphabetic))
            || (segment.starts_with('<') && segment.ends_with('>'))
    };
    let operators = [".+", ".>", r"\/", r"\d+", r"\w+", r"\S+", "${"];
    operators.iter().any(|operator| entry.contains(operator))
        || (entry.contains(r"\.") && !entry.contains(r":\"))
        || (entry.contains('?') && !entry.contains('='))
        || entry.ends_with('%')
        || encloses('[', &['-', '^'], ']')
        || encloses('{', &[','], '}')
        || encloses('(', &['|'], ')')
        || entry.split('/').any(is_wildcard)
}

/// Like [`is_surely_pattern`], but includes every percent sign that does not encode a byte.
fn has_foreign_pattern(entry: &str) -> bool {
    is_surely_pattern(entry) || !entry.split('%').skip(1).all(is_percent_encoded)
}

/// Returns `true` if `rest`, which follows a percent sign, starts with two hexadecimal digits.
fn is_percent_encoded(rest: &str) -> bool {
    let digits = rest.as_bytes().first_chunk::<2>();
    digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
}

/// Finds whitespace, invisible characters and lists that were written as one string.
fn stray_characters(entry: &str) -> Option<&'static str> {
    let problem = if entry.trim() != entry || entry.contains(is_invisible) {
        "remove the surrounding spaces or invisible characters"
    } else if entry.contains(',') {
        "write a list as separate strings, as in [\"a\", \"b\"]"
    } else {
        return None;
    };
    Some(problem)
}

fn can_match(pattern: &str, identity: &str) -> bool {
    match (pattern.strip_suffix('*'), pattern.strip_prefix('*')) {
        (Some(start), _) => identity.starts_with(start),
        (None, Some(end)) => identity.ends_with(end),
        (None, None) => identity == pattern,
    }
}
