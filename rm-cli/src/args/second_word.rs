//! The advice for a second bare word in `rmctl lock`, which may be a command or another name.

use std::ffi::OsString;

use clap::Parser as _;
use clap::error::{ContextKind, ErrorKind};
use rm_node::internal::mask_password;

use super::{LockArgs, Rmctl, RmctlCommand};
use crate::io::output::{excerpt, join};
use crate::io::shell::shell_quoted;

/// Maximum number of words in a corrected line.
const WORDS_MAX: usize = 32;

/// Returns both corrections of the command line `words`, if `error` is about a second bare word.
pub(crate) fn corrections(error: &clap::Error, words: &[OsString]) -> Option<String> {
    if error.kind() != ErrorKind::UnknownArgument {
        return None;
    }
    let rejected = error.get(ContextKind::InvalidArg)?.to_string();
    let (index, lock) = (1..words.len())
        .filter(|&index| is_bare(&words[index]) && words[index].to_string_lossy() == rejected)
        .find_map(|index| Some((index, lock_with_name(&words[..index])?)))?;
    if let Some(limit) = mistaken_limit(&lock) {
        return Some(format!(
            "-n takes no value; for a limit, use --permits {limit}"
        ));
    }
    let (before, rest) = words.split_at(index);

    let separator = OsString::from("--");
    let as_command = before.iter().chain([&separator]).chain(rest);

    let flag = OsString::from("--name");
    let (names, after) = rest.split_at(rest.iter().take_while(|word| is_bare(word)).count());
    let named = names.iter().flat_map(|name| [&flag, name]);
    let as_names = before.iter().chain(named).chain(after);

    Some(format!(
        "'rmctl lock' takes one name before --\n  to run a command:  {}\n  for several locks: {}",
        line(as_command),
        line(as_names),
    ))
}

fn is_bare(word: &OsString) -> bool {
    !word.as_encoded_bytes().starts_with(b"-")
}

/// Parses `words` if they are a call of `rmctl lock` that has a name, and lacks only its command.
fn lock_with_name(words: &[OsString]) -> Option<LockArgs> {
    let command = ["--", "true"].map(OsString::from);
    match Rmctl::try_parse_from(words.iter().chain(&command))
        .ok()?
        .command
    {
        RmctlCommand::Lock(lock) if !lock.names().is_empty() => Some(lock),
        _ => None,
    }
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
        let error = Rmctl::try_parse_from(&words).unwrap_err();
        let text = corrections(&error, &words)?;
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
