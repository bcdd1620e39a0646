//! Log filters in `RUST_LOG` syntax, parsed so that a typo cannot disable logging.
//!
//! [`EnvFilter`] treats every unknown word as a target name, and disables all targets that a filter
//! does not name. This module instead translates common log level names, reports unknown words, and
//! logs warnings and errors unless the filter sets another default level.

use std::fmt::Display;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use crate::io::exit::{Exit, Failure};

/// The directive that enables the audit log, regardless of the user's filter.
const AUDIT: &str = "rm::audit=warn";
/// Maximum length of a filter.
const FILTER_BYTES_MAX: usize = 1_024;

/// Log level names used by syslog, Python and Java, each with the equivalent `tracing` level.
const LEVEL_ALIASES: [(&str, &str); 9] = [
    ("none", "off"),
    ("fatal", "error"),
    ("critical", "error"),
    ("crit", "error"),
    ("err", "error"),
    ("warning", "warn"),
    ("notice", "info"),
    ("information", "info"),
    ("all", "trace"),
];

/// The crates that write to the log of `rmd`. A filter selects a log target by any prefix of its
/// name.
const CRATES: [&str; 15] = [
    "rm",
    "rm_core",
    "rm_dlm",
    "rm_file",
    "rm_net",
    "rm_rwlock",
    "rm_txn",
    "rm_types",
    "h2",
    "hyper",
    "hyper_util",
    "rustls",
    "tokio",
    "tonic",
    "tower",
];

/// A parsed log filter.
#[derive(Debug)]
pub(super) struct LogFilter {
    pub(super) filter: EnvFilter,
    /// Words that are neither a level nor a known target. Most are misspelled levels.
    unknown_words: Vec<String>,
    /// Targets outside [`CRATES`]. They may belong to a program that embeds the daemon.
    pub(super) unknown_targets: Vec<String>,
}

impl LogFilter {
    /// Parses `text`. A blank filter means `info`.
    pub(super) fn parse(text: &str) -> Result<Self, Failure> {
        if text.len() > FILTER_BYTES_MAX {
            let error = format!(
                "the log filter is {} bytes long, but the limit is {FILTER_BYTES_MAX}",
                text.len()
            );
            return Err(Failure::new(Exit::CONFIG, error).hint("name fewer targets"));
        }
        let (mut unknown_words, mut unknown_targets) = (Vec::new(), Vec::new());
        let mut directives = Vec::new();
        let mut default = None;
        for directive in text.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            if let Some(level) = level(directive) {
                default = Some(level);
            } else if directive.contains(['[', ']']) {
                // Span and field filters are passed on unchanged.
                directives.push(directive.to_owned());
            } else if let Some((name, word)) = directive.split_once('=') {
                let why = || format!("'{}' is not a level", word.trim().escape_debug());
                let level = level(word.trim()).ok_or_else(|| invalid(text, why()))?;
                let target = target(name.trim());
                if !is_known(&target) {
                    unknown_targets.push(target.clone());
                }
                directives.push(format!("{target}={level}"));
            } else {
                let target = target(directive);
                if !is_known(&target) {
                    unknown_words.push(directive.to_owned());
                }
                directives.push(target);
            }
        }
        let implied = match directives.is_empty() {
            true => LevelFilter::INFO,
            false => LevelFilter::WARN,
        };
        directives.extend([default.unwrap_or(implied).to_string(), AUDIT.into()]);
        // Field values are compared literally.
        let builder = EnvFilter::builder().with_regex(false);
        let filter = builder.parse(directives.join(","));
        Ok(Self {
            filter: filter.map_err(|why| invalid(text, why))?,
            unknown_words,
            unknown_targets,
        })
    }

    /// Fails if the filter contains a word that is neither a log level nor a target. `text` is the
    /// filter's original text.
    pub(super) fn check_words(&self, text: &str) -> Result<(), Failure> {
        self.unknown_words.first().map_or(Ok(()), |word| {
            let why = format!("'{}' is neither a level nor a target", word.escape_debug());
            Err(invalid(text, why))
        })
    }
}

fn level(word: &str) -> Option<LevelFilter> {
    let mut aliases = LEVEL_ALIASES.iter();
    let alias = aliases.find(|(alias, _)| alias.eq_ignore_ascii_case(word));
    let word = alias.map_or(word, |(_, level)| level);
    // `LevelFilter` would read an empty string as `error`.
    word.parse().ok().filter(|_| !word.is_empty())
}

/// Maps a package name or the program name to the corresponding log target.
fn target(name: &str) -> String {
    match name {
        "rmd" => "rm".into(),
        _ if name.starts_with("rm-") => name.replace('-', "_"),
        _ => name.into(),
    }
}

fn is_known(target: &str) -> bool {
    let is_identifier = |part: &str| part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let mut path = target.split("::");
    path.next().is_some_and(|name| CRATES.contains(&name)) && path.all(is_identifier)
}

fn invalid(filter: &str, why: impl Display) -> Failure {
    let filter = filter.escape_debug();
    let error = format!("the log filter '{filter}' cannot be used: {why}");
    Failure::new(Exit::CONFIG, error).hint(
        "use a level (off, error, warn, info, debug or trace), optionally followed by levels for \
         targets, as in info,rm_net=debug",
    )
}
