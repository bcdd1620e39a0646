//! Checks that every log event of `rm-node` and `rm-cli` names its target.
//!
//! The default target is the module path, which a filter such as `rm_net=debug` does not match.

use std::fs;

use crate::workspace::{Workspace, git};

/// The macros that emit an event.
const MACROS: [&str; 6] = [
    "event!(", "error!(", "warn!(", "info!(", "debug!(", "trace!(",
];

/// Returns the number of each line of `text` on which an event without a target begins.
fn untargeted(text: &str) -> Vec<usize> {
    let is_untargeted = |call: &str| {
        let mut arguments = MACROS.iter().filter_map(|name| call.strip_prefix(name));
        arguments.any(|arguments| !arguments.trim_start().starts_with("target:"))
    };
    text.match_indices("tracing::")
        .filter(|(at, path)| is_untargeted(&text[at + path.len()..]))
        .map(|(at, _)| text[..at].matches('\n').count() + 1)
        .collect()
}

#[test]
fn event_without_a_target_is_found() {
    let text = "tracing::info!(\n    target: LOG_TARGET, \"a\");\ntracing::warn!(%error, \"b\");";
    assert_eq!(untargeted(text), [3]);
}

#[test]
fn every_event_names_its_target() {
    let workspace = Workspace::locate().expect("the workspace exists");
    let list = ["ls-files", "rm-net/node/src/*.rs", "rm-cli/src/*.rs"];
    let files = git(workspace.root(), &list).expect("git lists the files");
    assert!(!files.is_empty());
    let mut missing = Vec::new();
    for file in files.iter().filter(|file| !file.ends_with("tests.rs")) {
        let text = fs::read_to_string(workspace.root().join(file)).expect("the file is readable");
        let code = text.split("#[cfg(test)]\nmod tests {").next();
        let lines = untargeted(code.unwrap_or_default());
        missing.extend(lines.iter().map(|line| format!("{file}:{line}")));
    }
    assert!(
        missing.is_empty(),
        "add `target: LOG_TARGET` in {missing:#?}"
    );
}
