//! The layout of `rmctl --help`, which groups the commands by task.
//!
//! Clap has no headings for subcommands, so this module builds a help template that contains the
//! grouped list.

use std::fmt::Write as _;

use clap::Command;

/// The maximum width of help text, in columns.
const WIDTH_MAX: usize = 100;

/// The headings of `rmctl --help`, each with the names of its commands. Every visible command is in
/// exactly one group. A command that this build does not include is skipped, so the first command
/// of a group must exist in every build.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Use locks", &["lock", "hold", "wait", "counter", "dlm"]),
    (
        "Inspect locks",
        &["ls", "show", "why", "watch", "top", "tree", "types"],
    ),
    (
        "Operate servers",
        &["status", "members", "doctor", "release", "drain", "setup"],
    ),
    (
        "Work with objects",
        &["txn", "op", "objects", "backup", "restore"],
    ),
    ("Try it out", &["demo", "bench"]),
    ("Generate files", &["completions", "man", "schema"]),
];

/// Makes the help of `rmctl` list its commands under the headings of [`GROUPS`].
pub(super) fn group_commands(rmctl: Command) -> Command {
    let header = *rmctl.get_styles().get_header();
    let literal = *rmctl.get_styles().get_literal();
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for line in command_list(&rmctl).lines() {
        // An entry starts with an indent of two spaces. Continuation lines are indented further.
        let entry = line.strip_prefix("  ").unwrap_or_default();
        let (name, rest) = entry.split_at(entry.find(' ').unwrap_or(entry.len()));
        if name.is_empty() {
            let _ = writeln!(template, "{line}");
            continue;
        }
        if let Some((heading, _)) = GROUPS.iter().find(|(_, names)| names[0] == name) {
            let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        }
        let _ = writeln!(template, "  {literal}{name}{literal:#}{rest}");
    }
    let _ = writeln!(template, "\n{header}Options:{header:#}");
    template.push_str("{options}{after-help}");
    rmctl.help_template(template)
}

/// Returns clap's plain-text list of the commands, in the order of [`GROUPS`]. Rendering all
/// commands as one list aligns their descriptions and wraps them to the terminal.
fn command_list(rmctl: &Command) -> String {
    let mut list = Command::new("rmctl")
        .max_term_width(WIDTH_MAX)
        .disable_help_subcommand(true)
        .help_template("{subcommands}");
    for (_, names) in GROUPS {
        for &name in names {
            if let Some(command) = rmctl.find_subcommand(name) {
                let about = command.get_about().cloned().unwrap_or_default();
                list = list.subcommand(Command::new(name).about(about));
            }
        }
    }
    list.render_help().to_string()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::{Rmctl, Rmd};

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let rmctl = Rmctl::command();
        let commands = rmctl.get_subcommands().filter(|it| !it.is_hide_set());
        let mut visible: Vec<&str> = commands.map(Command::get_name).collect();
        if !cfg!(target_os = "linux") {
            visible.push("dlm");
        }
        if !cfg!(feature = "objects") {
            visible.push("restore");
        }
        if !cfg!(feature = "tls-ring") {
            visible.push("setup");
        }
        let mut grouped: Vec<&str> = Vec::new();
        for (_, names) in GROUPS {
            grouped.extend_from_slice(names);
        }
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn help_lists_each_command_under_its_heading() {
        let mut rmctl = group_commands(Rmctl::command());
        let help = rmctl.render_help().to_string();
        for (heading, names) in GROUPS {
            let start = format!("\n{heading}:\n");
            let (_, rest) = help.split_once(start.as_str()).expect(heading);
            let (section, _) = rest.split_once(":\n").expect("another heading follows");
            for &name in names {
                let is_entry = |line: &str| line.split_whitespace().next() == Some(name);
                let is_missing = rmctl.find_subcommand(name).is_none();
                assert!(
                    is_missing || section.lines().any(is_entry),
                    "{name}:\n{help}"
                );
            }
        }
        assert!(help.contains("--endpoints"), "{help}");
        assert!(!help.contains("__"), "a hidden command is listed:\n{help}");
    }

    #[test]
    fn help_ends_with_three_examples() {
        let help = group_commands(Rmctl::command())
            .render_long_help()
            .to_string();
        let (_, examples) = help.split_once("\nExamples:\n").expect("a heading");
        assert_eq!(examples.lines().count(), 3, "{examples}");
        for line in examples.lines() {
            let (command, _) = line.trim().split_once("  ").expect("a description");
            let parsed = Rmctl::command().try_get_matches_from(command.split(' '));
            assert!(parsed.is_ok(), "{command}");
        }
    }

    /// Clap keeps the line breaks of these texts, so longer lines wrap badly on a narrow terminal.
    #[test]
    fn no_after_help_line_exceeds_80_columns() {
        let mut commands = vec![Rmctl::command(), Rmd::command()];
        while let Some(command) = commands.pop() {
            let name = command.get_name();
            let texts = [command.get_after_help(), command.get_after_long_help()];
            for text in texts.into_iter().flatten() {
                for line in text.to_string().lines() {
                    assert!(line.chars().count() <= 80, "{name}: {line}");
                }
            }
            commands.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn no_help_line_exceeds_100_columns() {
        fn check(command: &mut Command) {
            let short = command.render_help().to_string();
            let long = command.render_long_help().to_string();
            let name = command.get_name().to_owned();
            for line in short.lines().chain(long.lines()) {
                assert!(line.chars().count() <= WIDTH_MAX, "{name}: {line}");
            }
            for subcommand in command.get_subcommands_mut() {
                if !subcommand.is_hide_set() {
                    check(subcommand);
                }
            }
        }

        for mut command in [group_commands(Rmctl::command()), Rmd::command()] {
            command.build();
            check(&mut command);
        }
    }
}
