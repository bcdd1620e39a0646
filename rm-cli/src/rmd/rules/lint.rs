//! Detects rule entries that cannot match anything, or do not match what their author intended.
//!
//! Each function returns a message with the problem and its remedy. This module only reports.
//! `rm_core::access` decides which names a deny rule covers in addition to the literal ones.

use std::net::IpAddr;

use crate::io::output::is_invisible;

/// The prefix of all Unix socket identities.
const UNIX_USER: &str = "unix:uid=";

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
pub(super) fn identity(entry: &str, context: &RuleContext) -> Option<String> {
    if let Some(problem) = stray_characters(entry) {
        return Some(problem);
    }
    let lower = entry.to_ascii_lowercase();
    let is_unix = can_match_unix_user(entry);
    let is_host = |text: &str| text.parse::<IpAddr>().is_ok();
    let problem = if can_match(entry, "anonymous") {
        return None;
    } else if is_unix && entry.starts_with("unix:") {
        if context.has_unix_socket {
            return None;
        }
        "this server has no Unix socket, and callers over TCP have no user ID"
    } else if ["unix:", "uid=", "uid:"]
        .iter()
        .any(|it| lower.starts_with(it))
    {
        "a local user is written as unix:uid=N with the number that 'id -u USER' prints; user \
         names and groups are not supported"
    } else if is_unix && context.has_unix_socket {
        return None;
    } else if lower == "anonymous" {
        "identities are case-sensitive: write \"anonymous\""
    } else if entry == "own process" {
        "rules do not apply to the server's own process"
    } else if ["cn=", "/cn=", "dns:", "uri:"]
        .iter()
        .any(|it| lower.starts_with(it))
    {
        "write the name in the certificate without a label such as CN= or DNS:"
    } else if entry.split_once('/').is_some_and(|(host, _)| is_host(host)) {
        "rules match identities, not network addresses"
    } else if entry.contains(['?', '[', '{', '|'])
        || entry.starts_with('^')
        || has_foreign_pattern(entry)
    {
        "the only wildcard is one * at the start or the end"
    } else if !context.has_client_ca {
        "without tls-client-ca, every caller is \"anonymous\" or unix:uid=N; write \"*\" for all \
         callers"
    } else {
        return None;
    };
    Some(problem.into())
}

/// Checks an entry in a rule's `names` list. `only_objects` is `true` if the rule applies only to
/// the `object` type.
pub(super) fn name(entry: &str, only_objects: bool, context: &RuleContext) -> Option<String> {
    if let Some(problem) = stray_characters(entry) {
        return Some(problem);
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
pub(super) fn path(entry: &str) -> Option<String> {
    let is_normalized = entry == "/" || !(entry.starts_with('/') || entry.contains("//"));
    (!is_normalized).then(|| "a path is matched without leading or repeated slashes".into())
}

/// Returns `true` if `entry` has a wildcard of regular expressions, SQL, MQTT, NATS or Go, or a
/// placeholder. The same characters are accepted where ordinary names have them, as in `c++`.
fn has_foreign_pattern(entry: &str) -> bool {
    let is_percent_encoded = |rest: &str| {
        let digits = rest.as_bytes().first_chunk::<2>();
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    let is_wildcard = |segment: &str| {
        let variable = segment.strip_prefix('$');
        matches!(segment, "+" | "#" | ">" | "...")
            || variable.is_some_and(|name| name.starts_with(char::is_alphabetic))
            || (segment.starts_with('<') && segment.ends_with('>'))
    };
    let operators = [".+", ".>", r"\.", r"\/", r"\d+", r"\w+", r"\S+"];
    operators.iter().any(|operator| entry.contains(operator))
        || !entry.split('%').skip(1).all(is_percent_encoded)
        || entry.split('/').any(is_wildcard)
}

/// Finds whitespace, invisible characters and lists that were written as one string.
fn stray_characters(entry: &str) -> Option<String> {
    let problem = if entry.trim() != entry || entry.contains(is_invisible) {
        "remove the surrounding spaces or invisible characters"
    } else if entry.contains(',') {
        "write a list as separate strings, as in [\"a\", \"b\"]"
    } else {
        return None;
    };
    Some(problem.into())
}

fn can_match(pattern: &str, identity: &str) -> bool {
    match (pattern.strip_suffix('*'), pattern.strip_prefix('*')) {
        (Some(start), _) => identity.starts_with(start),
        (None, Some(end)) => identity.ends_with(end),
        (None, None) => identity == pattern,
    }
}

/// Returns `true` if `pattern` matches the identity of some user ID.
fn can_match_unix_user(pattern: &str) -> bool {
    // Three candidates are enough: 0, the pattern's trailing digits, and those digits preceded
    // by 1. If any user ID matches, one of these does.
    let text = pattern.trim_end_matches('*');
    let digits = &text[text.trim_end_matches(|c: char| c.is_ascii_digit()).len()..];
    let candidates = ["0".into(), digits.into(), format!("1{digits}")];
    let mut uids = candidates
        .iter()
        .filter_map(|uid: &String| uid.parse::<u32>().ok());
    uids.any(|uid| can_match(pattern, &format!("{UNIX_USER}{uid}")))
}
