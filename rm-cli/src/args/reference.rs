//! Generates the manual's command and settings references from the flag definitions.
//!
//! Tests compare each generated page with the committed file. To rewrite the files instead, run
//! `RM_UPDATE_DOCS=1 cargo test -p rm-cli --lib reference_is_current`.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use clap::{Arg, Command, CommandFactory as _};

use super::help::GROUPS;
use super::{Rmctl, Rmd};

/// Whether this build has every command and flag. Other builds would generate incomplete pages.
pub(crate) const HAS_ALL_FLAGS: bool = cfg!(all(
    target_os = "linux",
    feature = "etcd",
    feature = "http",
    feature = "objects",
    feature = "tls-ring"
));

/// The command that rewrites the generated pages.
const UPDATE: &str = "RM_UPDATE_DOCS=1 cargo test -p rm-cli --lib reference_is_current";

const COMMANDS_INTRODUCTION: &str = "\
# Commands

This page lists the commands and flags of `rmctl`, the command-line tool, and `rmd`, the server. It
has the same content as their `--help` output. Flags override environment variables. See also
[exit codes](exit-codes.md), [JSON output](json.md) and the [shell guide](../guides/shell.md).
";

const SETTINGS_INTRODUCTION: &str = "\
# Server settings

You can set each setting of `rmd` with a flag or in the configuration file, and most settings also
with an environment variable. Flags override variables, which override the file.
[Running a server](../operations/single-server.md#settings) explains how to check and reload
settings. [Commands](commands.md#rmd) also lists the flags that are not settings.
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
    let mut page = start_page(SETTINGS_INTRODUCTION);
    page.push_str("\n| Flag | Key in the file | Variable | Default | Description |\n");
    page.push_str("|---|---|---|---|---|\n");
    for arg in rmd.get_arguments() {
        if let Some(key) = arg.get_long().and_then(&key_of) {
            let _ = writeln!(page, "| {} | {key} | {} |", syntax(arg), details(arg));
        }
    }
    page
}

/// Returns the command reference.
fn commands_page() -> String {
    let mut rmctl = Rmctl::command();
    rmctl.build();
    let mut page = start_page(COMMANDS_INTRODUCTION);
    page.push_str("\n| Task | Commands |\n|---|---|\n");
    for (heading, names) in GROUPS {
        let mut links = Vec::new();
        for name in names {
            links.push(format!("[`{name}`](#rmctl-{name})"));
        }
        let _ = writeln!(page, "| {heading} | {} |", links.join(", "));
    }
    page.push_str("| Run a server | [`rmd`](#rmd) |\n");

    page.push_str("\n## Global options\n\nEvery `rmctl` command accepts these options.\n");
    write_arguments(&mut page, &rmctl, true);
    for (heading, names) in GROUPS {
        let _ = writeln!(page, "\n## {heading}");
        for &name in names {
            if let Some(command) = rmctl.find_subcommand(name) {
                write_command(&mut page, &format!("rmctl {name}"), command);
            }
        }
    }

    let mut rmd = Rmd::command();
    rmd.build();
    page.push_str("\n## Run a server\n");
    write_command(&mut page, "rmd", &rmd);
    page
}

/// Returns the introduction of a page, followed by a note that the page is generated.
fn start_page(introduction: &str) -> String {
    format!("{introduction}\n<!-- Generated. To update, run: {UPDATE} -->\n")
}

/// Appends the sections for a command and its subcommands. `path` is the command as users type it.
fn write_command(page: &mut String, path: &str, command: &Command) {
    let about = command.get_long_about().or(command.get_about());
    let about = about.map(ToString::to_string).unwrap_or_default();
    let about = Vec::from_iter(about.split("\n\n").map(sentence)).join(" ");
    let usage = command.clone().render_usage().to_string();
    let _ = writeln!(page, "\n### `{path}`\n\n{about}\n\n```text\n{usage}\n```");
    write_arguments(page, command, path == "rmd");
    if let Some(notes) = command.get_after_long_help().or(command.get_after_help()) {
        let _ = writeln!(page, "\n```text\n{notes}\n```");
    }
    for subcommand in command.get_subcommands() {
        if !subcommand.is_hide_set() {
            let path = format!("{path} {}", subcommand.get_name());
            write_command(page, &path, subcommand);
        }
    }
}

/// Appends a table of the command's visible arguments and flags, if it has any.
fn write_arguments(page: &mut String, command: &Command, include_global: bool) {
    let mut rows = String::new();
    for arg in command.get_positionals().chain(flags(command)) {
        let is_built_in = matches!(arg.get_long(), Some("help" | "version"));
        if is_built_in || arg.is_hide_set() || (arg.is_global_set() && !include_global) {
            continue;
        }
        let _ = writeln!(rows, "| {} | {} |", syntax(arg), details(arg));
    }
    if !rows.is_empty() {
        page.push_str("\n| Argument | Variable | Default | Description |\n|---|---|---|---|\n");
        page.push_str(&rows);
    }
}

/// Returns the arguments that are not positional.
fn flags(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| !arg.is_positional())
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
fn command_reference_is_current() {
    let page = commands_page();
    assert!(page.contains("### `rmctl txn put`"), "{page}");
    assert!(!page.contains("__demo"), "{page}");
    if HAS_ALL_FLAGS {
        check_page("commands.md", &page);
    }
}

#[test]
fn help_text_is_escaped_for_markdown_tables() {
    assert_eq!(escape("a|b\n<c> `<d>`"), "a\\|b \\<c> `<d>`");
}
