//! Generates the manual's settings reference from the flag definitions.
//!
//! A test compares the generated page with the committed file. To rewrite the file instead, run
//! `RM_UPDATE_DOCS=1 cargo test -p rm-cli --lib reference_is_current`.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use clap::{Arg, CommandFactory as _};

use super::Rmd;

/// Whether this build has every flag. Other builds would generate an incomplete page.
pub(crate) const HAS_ALL_FLAGS: bool = cfg!(all(
    target_os = "linux",
    feature = "etcd",
    feature = "http",
    feature = "objects",
    feature = "tls-ring"
));

/// The command that rewrites the generated page.
const UPDATE: &str = "RM_UPDATE_DOCS=1 cargo test -p rm-cli --lib reference_is_current";

const SETTINGS_INTRODUCTION: &str = "\
# Server settings

You can set each setting of `rmd` with a flag or in the configuration file, and most settings also
with an environment variable. Flags override variables, which override the file.
[Running a server](../operations/single-server.md#settings) explains how to check and reload
settings. `rmd --help` also lists the flags that are not settings.
";

/// Asserts that `docs/reference/<name>` contains `text`. If `RM_UPDATE_DOCS` is set, writes the
/// file instead.
pub(crate) fn check_page(name: &str, text: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference");
    let path = folder.join(name);
    let generated = format!("{}\n", text.trim_end());
    if std::env::var_os("RM_UPDATE_DOCS").is_some() {
        fs::write(&path, &generated).expect("the page is writable");
        return;
    }
    let committed = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        committed == generated,
        "docs/reference/{name} is out of date; run `{UPDATE}`"
    );
}

/// Returns the settings reference. `key_of` maps a long flag to its key in the configuration file,
/// formatted as Markdown, or to `None` if the flag is not a setting.
pub(crate) fn settings_page(key_of: impl Fn(&str) -> Option<String>) -> String {
    let mut rmd = Rmd::command();
    rmd.build();
    let mut page =
        format!("{SETTINGS_INTRODUCTION}\n<!-- Generated. To update, run: {UPDATE} -->\n");
    page.push_str("\n| Flag | Key in the file | Variable | Default | Description |\n");
    page.push_str("|---|---|---|---|---|\n");
    for arg in rmd.get_arguments() {
        if let Some(key) = arg.get_long().and_then(&key_of) {
            let _ = writeln!(page, "| {} | {key} | {} |", syntax(arg), details(arg));
        }
    }
    page
}

/// Formats an argument as a table cell, such as `-w, --wait <SECS>`.
fn syntax(arg: &Arg) -> String {
    let text = arg.to_string().replace('|', "\\|");
    match (arg.get_short(), arg.get_long()) {
        (Some(short), Some(_)) => format!("`-{short}, {text}`"),
        _ => format!("`{text}`"),
    }
}

/// Formats the variable, the default and the description of an argument as three table cells.
fn details(arg: &Arg) -> String {
    let variable = match arg.get_env() {
        Some(name) => format!("`{}`", name.to_string_lossy()),
        None => String::new(),
    };
    let help = arg.get_long_help().or(arg.get_help());
    let help = help.map(ToString::to_string).unwrap_or_default();
    // A default that is computed at run time is described at the end of the help text.
    let (text, default) = match help.split_once(" [default: ") {
        Some((text, default)) => (text, escape(default.trim_end_matches(']'))),
        None => (help.as_str(), default_value(arg)),
    };
    let mut description = sentence(text);
    if arg.get_action().takes_values() {
        let mut values = Vec::new();
        for value in arg.get_possible_values() {
            if value.is_hide_set() {
                continue;
            }
            values.push(match value.get_help() {
                Some(help) => format!("`{}` ({})", value.get_name(), escape(&help.to_string())),
                None => format!("`{}`", value.get_name()),
            });
        }
        if !values.is_empty() {
            let _ = write!(description, " Values: {}.", values.join(", "));
        }
    }
    format!("{variable} | {default} | {description}")
}

/// Formats the default value of an argument. Returns an empty string if it has none.
fn default_value(arg: &Arg) -> String {
    // The actual default depends on the user and the environment. Describe it instead, so that the
    // generated page is the same everywhere.
    if arg.get_long() == Some("dlm-socket") {
        return "`dlm.sock` in the agent's socket directory".to_owned();
    }
    let mut values = Vec::new();
    if arg.get_action().takes_values() {
        for value in arg.get_default_values() {
            values.push(format!("`{}`", value.to_string_lossy()));
        }
    }
    values.join(", ")
}

/// Escapes help text and ends it with a period, which clap removes from doc comments.
fn sentence(text: &str) -> String {
    let mut text = escape(text);
    if !text.is_empty() && !text.ends_with('.') {
        text.push('.');
    }
    text
}

/// Converts help text to one line of Markdown. Text in backticks is left unchanged, except for `|`,
/// which must always be escaped in a table.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    let mut in_code = false;
    let parts: Vec<&str> = text.split_whitespace().collect();
    for character in parts.join(" ").chars() {
        if character == '`' {
            in_code = !in_code;
        }
        if character == '|' || (!in_code && matches!(character, '\\' | '<' | '*')) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[test]
fn help_text_is_escaped_for_markdown_tables() {
    assert_eq!(escape("a|b\n<c> `<d>`"), "a\\|b \\<c> `<d>`");
}
