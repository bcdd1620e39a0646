//! The evidence that one `rmctl` command runs inside another.
//!
//! `rmctl lock` passes a tag for itself and for each enclosing call in `RM_CALLS`. A nested command
//! adds the tags to its node name, as in `vm/4883 (inside 4877#a1b2)`. The name reaches every
//! report, so `rmctl why` knows that the enclosing call cannot finish before the nested one.
//!
//! A tag has the process ID and part of the incarnation, because containers can share a host name
//! and a process ID.
//!
//! A call does not wait for a daemon. The variable therefore also names the command's session, and a
//! process in another session ignores the tags.

use std::env;

use nix::unistd::{Pid, getsid};
use rm_core::id::{Boot, NOTE_BYTES_MAX};

/// The variable that lists a session, and the tags of the enclosing calls, innermost first.
pub(crate) const CALLS: &str = "RM_CALLS";
/// The variable that lists the locks of the enclosing calls.
pub(crate) const HOLDS: &str = "RM_HOLDS";

/// Maximum number of enclosing calls that are passed on.
const DEPTH_MAX: usize = 8;
const OPENING: &str = " (inside ";

/// Returns the value of [`CALLS`] for the command of this process, whose client has `boot`.
pub(crate) fn calls_for_command(boot: Boot) -> String {
    let mut calls = enclosing_calls();
    calls.insert(0, tag(&std::process::id().to_string(), boot));
    format!("{} {}", own_session(), calls.join(" "))
}

/// Returns the node name `base` with the tags of the enclosing calls, or `None` if there are none.
pub(crate) fn nested_name(base: &str) -> Option<String> {
    with_tags(base, &enclosing_calls())
}

/// Returns `true` if the node `inner` runs inside the call whose node is `outer`, with `boot`.
pub(crate) fn is_inside(inner: &str, outer: &str, boot: Boot) -> bool {
    let tags = inner
        .strip_suffix(')')
        .and_then(|rest| rest.rsplit_once(OPENING));
    let outer = outer.split_once(OPENING).map_or(outer, |(base, _)| base);
    let (Some((_, tags)), Some((_, process))) = (tags, outer.rsplit_once('/')) else {
        return false;
    };

    let wanted = tag(process, boot);
    tags.split(' ').any(|tag| tag == wanted)
}

fn tag(process: &str, boot: Boot) -> String {
    format!("{process}#{:04x}", boot.0 & 0xffff)
}

fn own_session() -> String {
    format!("session={}", getsid(None).map_or(0, Pid::as_raw))
}

fn enclosing_calls() -> Vec<String> {
    // A script unsets the list of locks for a job that outlives them.
    if env::var_os(HOLDS).is_none() {
        return Vec::new();
    }

    let calls = env::var(CALLS).unwrap_or_default();
    let mut words = calls.split_whitespace();
    if words.next() != Some(&own_session()) {
        return Vec::new();
    }

    let is_tag = |word: &&str| word.chars().all(|c| c == '#' || c.is_ascii_hexdigit());
    let tags = words.filter(is_tag);
    tags.take(DEPTH_MAX).map(String::from).collect()
}

/// Appends as many of `tags` to `base` as fit into the description of a request.
fn with_tags(base: &str, tags: &[String]) -> Option<String> {
    let name = |count: usize| format!("{base}{OPENING}{})", tags[..count].join(" "));
    let mut names = (1..=tags.len()).rev().map(name);
    names.find(|name| name.len() <= NOTE_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namesake_of_the_enclosing_call_does_not_enclose() {
        let inner = with_tags("vm/9", &[tag("8", Boot(2)), tag("7", Boot(1))]).unwrap();
        assert!(is_inside(&inner, "vm/7", Boot(1)));
        assert!(is_inside(&inner, "vm/8 (inside 7#0001)", Boot(2)));
        assert!(!is_inside(&inner, "vm/7", Boot(2)));
    }

    #[test]
    fn long_name_keeps_the_innermost_calls() {
        let tags = Vec::from_iter((0..8).map(|boot| tag("4194304", Boot(boot))));
        let inner = with_tags(&"h".repeat(78), &tags).unwrap();
        assert!(inner.len() <= NOTE_BYTES_MAX);
        assert!(is_inside(&inner, "h/4194304", Boot(0)));
    }
}
