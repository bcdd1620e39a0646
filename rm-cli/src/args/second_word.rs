//! Refuses a command line in which the words of a command that lacks its `--` could be read as
//! names or flags of `rmctl`.
//!
//! Once `rmctl lock` has a name, a further bare word may be a command or another name. A request for
//! help after a name may be the command's flag `-h`, and must not succeed in place of that command.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command, CommandFactory as _, FromArgMatches as _};
use rm_node::internal::mask_password;

use super::help::group_commands;
use super::parse::{refuse, without_empty};
use super::{LockArgs, OpCommand, Rmctl, RmctlCommand};
use crate::io::exit::Exit;
use crate::io::output::{excerpt, join};
use crate::io::shell::shell_quoted;

/// Maximum number of words in a corrected line.
const WORDS_MAX: usize = 32;
/// Maximum number of prefixes of a command line that are parsed.
const PREFIXES_MAX: usize = 128;

/// The reason why a command line is not run.
#[derive(Debug)]
struct Refusal {
    error: clap::Error,
    advice: Option<String>,
}

impl From<clap::Error> for Refusal {
    fn from(error: clap::Error) -> Self {
        let advice = None;
        Self { error, advice }
    }
}

/// Parses the arguments of `rmctl`. If this prints the help, the version or a usage error instead,
/// returns `Err` with the exit code.
pub(crate) fn parse() -> Result<Rmctl, Exit> {
    let words = Vec::from_iter(std::env::args_os());
    parse_unambiguous(&words).map_err(|refusal| refuse(&refusal.error, refusal.advice))
}

/// Returns the commands and flags of `rmctl`.
fn definition() -> Command {
    without_empty(group_commands(Rmctl::command()))
}

/// Parses the command line `words`.
fn parse_unambiguous(words: &[OsString]) -> Result<Rmctl, Refusal> {
    let error = match definition().try_get_matches_from(words) {
        Ok(matches) => match bare_word_after_name_flag(&matches) {
            Some(word) => unexpected(word),
            None => return Ok(Rmctl::from_arg_matches(&matches)?),
        },
        Err(error) => error,
    };

    let mut has_name = false;
    for (length, call) in named_prefixes(words) {
        has_name = true;
        if let RmctlCommand::Lock(lock) = call
            && is_bare(&words[length])
        {
            return Err(Refusal {
                error: unexpected(&words[length]),
                advice: Some(corrections(&lock, words, length)),
            });
        }
    }

    if has_name && error.kind() == ErrorKind::DisplayHelp {
        let text = "-h and --help cannot follow a name\n";
        return Err(Refusal {
            error: clap::Error::raw(ErrorKind::UnknownArgument, text),
            advice: Some("put -- before the command; for help, omit the name".into()),
        });
    }
    Err(error.into())
}

/// Returns the bare name of `rmctl lock`, if `--name` precedes it.
fn bare_word_after_name_flag(matches: &ArgMatches) -> Option<&OsString> {
    let lock = matches.subcommand_matches("lock")?;
    let follows_flag = lock.index_of("name")? > lock.index_of("more_names")?;
    if follows_flag {
        lock.get_one("name")
    } else {
        None
    }
}

/// Returns the length and the meaning of each proper prefix of `words` that has a name, and lacks
/// only its command.
fn named_prefixes(words: &[OsString]) -> impl Iterator<Item = (usize, RmctlCommand)> {
    let command = ["--", "true"].map(OsString::from);
    let lengths = (1..words.len()).take_while(|&length| words[length] != "--");

    lengths.take(PREFIXES_MAX).filter_map(move |length| {
        let matches = definition().try_get_matches_from(words[..length].iter().chain(&command));
        let call = Rmctl::from_arg_matches(&matches.ok()?).ok()?.command;
        let has_name = match &call {
            RmctlCommand::Lock(lock) => !lock.names().is_empty(),
            RmctlCommand::Op(OpCommand::Run(_)) => true,
            _ => false,
        };
        has_name.then_some((length, call))
    })
}

/// Returns clap's error for an unexpected `word`.
fn unexpected(word: &OsString) -> clap::Error {
    let mut error = clap::Error::new(ErrorKind::UnknownArgument).with_cmd(&definition());
    let word = ContextValue::String(word.to_string_lossy().into_owned());
    error.insert(ContextKind::InvalidArg, word);
    error
}

/// Returns both corrections of `words`, in which the bare word at `index` follows the call `lock`.
fn corrections(lock: &LockArgs, words: &[OsString], index: usize) -> String {
    if let Some(limit) = mistaken_limit(lock) {
        return format!("-n takes no value; for a limit, use --permits {limit}");
    }
    let (before, rest) = words.split_at(index);

    let separator = OsString::from("--");
    let as_command = before.iter().chain([&separator]).chain(rest);

    let flag = OsString::from("--name");
    let (names, after) = rest.split_at(rest.iter().take_while(|word| is_bare(word)).count());
    let named = names.iter().flat_map(|name| [&flag, name]);
    let as_names = before.iter().chain(named).chain(after);

    format!(
        "'rmctl lock' takes one name before --\n  to run a command:  {}\n  for several locks: {}",
        line(as_command),
        line(as_names),
    )
}

fn is_bare(word: &OsString) -> bool {
    !word.as_encoded_bytes().starts_with(b"-")
}

/// Returns the number in `-n 3 NAME`, which is a name here, but a limit in `consul lock`.
fn mistaken_limit(lock: &LockArgs) -> Option<u64> {
    match &lock.names()[..] {
        [name] if lock.wanted.nonblock && !lock.file => name.to_str()?.parse().ok(),
        _ => None,
    }
}

/// Formats a command line for a shell.
fn line<'a>(words: impl Iterator<Item = &'a OsString>) -> String {
    let mut arguments = words.skip(1);
    let shown = arguments.by_ref().take(WORDS_MAX).map(|word| {
        let text = excerpt(&mask_password(&word.to_string_lossy()));
        shell_quoted(text.as_bytes())
    });
    let shown = join(shown, " ");
    match arguments.next() {
        Some(_) => format!("rmctl {shown} ..."),
        None => format!("rmctl {shown}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice(line: &str) -> Option<Vec<String>> {
        let words = Vec::from_iter(line.split(' ').map(OsString::from));
        let text = parse_unambiguous(&words).unwrap_err().advice?;
        let lines = text.lines().filter_map(|line| line.split_once(": "));
        Some(lines.map(|(_, line)| line.trim().to_owned()).collect())
    }

    #[test]
    fn second_word_gets_both_corrections() {
        assert_eq!(
            advice("rmctl lock -w 5 deploy ssh web1 -- rm cache").unwrap(),
            [
                "rmctl lock -w 5 deploy -- ssh web1 -- rm cache",
                "rmctl lock -w 5 deploy --name ssh --name web1 -- rm cache",
            ]
        );
    }

    #[test]
    fn flags_after_the_second_word_are_not_parsed() {
        let lines = advice("rmctl lock job psql -h db").unwrap();
        assert_eq!(lines[0], "rmctl lock job -- psql -h db");
    }

    #[test]
    fn second_word_may_equal_the_name() {
        let lines = advice("rmctl lock sh sh -c id").unwrap();
        assert_eq!(lines[0], "rmctl lock sh -- sh -c id");
    }

    #[test]
    fn other_errors_get_no_corrections() {
        assert_eq!(advice("rmctl lock job --unknown -- true"), None);
        assert_eq!(advice("rmctl status extra"), None);
    }
}
