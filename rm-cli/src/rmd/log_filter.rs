//! Log filters in `RUST_LOG` syntax.
//!
//! [`EnvFilter`] disables all targets that a filter does not name. This module adds a default
//! level, so that warnings and errors are logged unless the filter sets another default.

use tracing_subscriber::EnvFilter;

use crate::io::exit::Failure;

/// The directive that enables the audit log, regardless of the user's filter.
const AUDIT: &str = "rm::audit=warn";
/// Maximum length of a filter.
const FILTER_BYTES_MAX: usize = 1_024;

/// Parses `text`. A blank filter means `info`.
pub(super) fn parse(text: &str) -> Result<EnvFilter, Failure> {
    if text.len() > FILTER_BYTES_MAX {
        let error = format!(
            "the log filter is {} bytes long, but the limit is {FILTER_BYTES_MAX}",
            text.len()
        );
        return Err(Failure::config(error).hint("name fewer targets"));
    }
    let directives = Vec::from_iter(text.split(',').map(str::trim)).join(",");
    let default = if directives.is_empty() {
        "info"
    } else {
        "warn"
    };

    // Field values are compared literally.
    let builder = EnvFilter::builder().with_regex(false);
    // A directive replaces an earlier one for the same target.
    let filter = builder.parse(format!("{default},{directives},{AUDIT}"));
    filter.map_err(|why| {
        let text = text.escape_debug();
        let error = format!("the log filter '{text}' cannot be used: {why}");
        Failure::config(error).hint(
            "use a level (off, error, warn, info, debug or trace), optionally followed by levels \
             for targets, as in info,rm_net=debug",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_level_applies_unless_the_filter_sets_one() {
        for (text, expected) in [
            (" ", "rm::audit=warn,info"),
            ("off", "rm::audit=warn,off"),
            ("h2=debug", "rm::audit=warn,h2=debug,warn"),
            (" error, h2=debug", "rm::audit=warn,h2=debug,error"),
        ] {
            assert_eq!(parse(text).unwrap().to_string(), expected, "{text:?}");
        }
    }
}
