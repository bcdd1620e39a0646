//! The parsers of arguments: flags, names, types, reasons and spans of time. What is wrong is said in one sentence, to people and
//! to programs.

use std::convert::Infallible;
use std::ffi::OsString;
use std::ops::RangeInclusive;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use clap::error::ContextKind;
use clap::{Arg, Command, Parser};
use rm_core::command::REASON_BYTES_MAX;
use rm_core::id::{BadName, ResourceKey, TypeId};
use rm_core::resource::ResourceType as _;
use rm_dlm::DlmType;
use rm_rwlock::RwLockType;
use rm_types::{ByteRangeType, SemaphoreType};

use crate::io::exit::Exit;
use crate::io::output;

/// The longest span a flag takes: a year. Longer ones are typing errors.
const SPAN_SECS_MAX: f64 = 366.0 * 86_400.0;
/// How often a server may be looked at: each look is a question to it and to all who have credit.
const INTERVALS: RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(3_600);

/// The arguments of this process, or the code to end with after help, a version or a complaint.
pub(crate) fn parse<P: Parser>() -> Result<P, Exit> {
    let matches = without_empty(P::command()).try_get_matches();
    matches
        .and_then(|matches| P::from_arg_matches(&matches))
        .map_err(|error| refuse(&error))
}

/// The flags of a program, for which a variable with nothing in it is not set: compose files, units of systemd and CI set
/// those that nobody filled in.
pub(crate) fn without_empty(command: Command) -> Command {
    let is_empty = |arg: &Arg| {
        let value = arg.get_env().and_then(std::env::var_os);
        value.is_some_and(|value| value.is_empty())
    };
    command.mut_args(|arg| match is_empty(&arg) {
        true => arg.env(None::<&str>),
        false => arg,
    })
}

/// Says what is wrong with the arguments of this process, and returns the code to end with; help and a version are
/// printed, and nothing is wrong.
pub(crate) fn refuse(error: &clap::Error) -> Exit {
    if !error.use_stderr() {
        // If nobody reads it, so be it.
        drop(error.print());
        return Exit::OK;
    }
    let source = variable_of(error).map(|name| format!("the value comes from the variable {name}"));
    let mut before_command = std::env::args_os().take_while(|arg| arg != "--");
    if before_command.any(|arg| arg == "--json") {
        let hint = source.as_deref().unwrap_or("see --help");
        let line = serde_json::json!({ "error": in_one_line(error), "hint": hint });
        output::complain(&line.to_string());
    } else {
        drop(error.print());
        if let Some(source) = source {
            output::complain(&format!("note: {source}"));
        }
    }
    Exit::USAGE
}

/// Returns the environment variable that holds the value which `error` rejects, if there is one.
fn variable_of(error: &clap::Error) -> Option<String> {
    let argument = error.get(ContextKind::InvalidArg)?.to_string();
    let value = error.get(ContextKind::InvalidValue)?.to_string();
    let name = variable_name(argument.strip_prefix("--")?.split(' ').next()?);
    std::env::var(&name).ok()?.contains(&value).then_some(name)
}

/// Returns the conventional variable for a long flag: `RM_DATA_DIR` for `data-dir`.
pub(crate) fn variable_name(flag: &str) -> String {
    format!("RM_{}", flag.to_ascii_uppercase().replace('-', "_"))
}

/// The fault, without the usage that follows it.
pub(crate) fn in_one_line(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let text = text.strip_prefix("error: ").unwrap_or(&text);
    let lines = text.lines().map(str::trim);
    lines
        .take_while(|line| !line.is_empty())
        .collect::<Vec<_>>()
        .join(" ")
}

pub(crate) fn name_of(name: OsString) -> Result<ResourceKey, BadName> {
    ResourceKey::new(&name.into_vec())
}

/// An address as it was meant: lists are written with spaces, and files from elsewhere end lines with a carriage return.
pub(super) fn parse_address(text: &str) -> Result<String, Infallible> {
    Ok(text.trim().into())
}

/// The types that can be named; others have a number.
const TYPES: [(TypeId, &str); 4] = [
    (RwLockType::ID, RwLockType::NAME),
    (DlmType::ID, DlmType::NAME),
    (ByteRangeType::ID, ByteRangeType::NAME),
    (SemaphoreType::ID, SemaphoreType::NAME),
];

/// A type, by name or number.
pub(crate) fn parse_type(text: &str) -> Result<TypeId, &'static str> {
    let named = TYPES.iter().find(|(_, name)| *name == text);
    let number = || text.parse().ok().map(TypeId);
    let found = named.map(|(id, _)| *id).or_else(number);
    found.ok_or("write rw-lock, dlm, byte-range, semaphore, or the number of a type")
}

/// A type as [`parse_type`] reads it.
pub(crate) fn type_in_words(id: TypeId) -> String {
    let named = TYPES.iter().find(|(known, _)| *known == id);
    named.map_or_else(|| id.0.to_string(), |(_, name)| (*name).to_owned())
}

/// The name of a server that keeps objects, and its address.
#[cfg(feature = "objects")]
pub(super) fn parse_home(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=');
    let parts = parts.filter(|(name, _)| !name.trim().is_empty() && !name.contains(':'));
    let (name, address) = parts.ok_or("say NAME=HOST:PORT, such as n2=10.0.0.2:7600")?;
    let address = address.trim();
    address
        .parse::<rm_node::Address>()
        .map_err(|error| error.to_string())?;
    Ok((name.trim().into(), address.into()))
}

pub(super) fn parse_reason(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err("say why: others will want to know".into());
    }
    if text.len() > REASON_BYTES_MAX {
        return Err(format!(
            "it has {} bytes: at most {REASON_BYTES_MAX}",
            text.len()
        ));
    }
    Ok(text.into())
}

/// The mode of a file, in octal: permissions alone.
pub(super) fn parse_mode(text: &str) -> Result<u32, &'static str> {
    let text = text.trim();
    let mode = u32::from_str_radix(text.strip_prefix("0o").unwrap_or(text), 8).ok();
    mode.filter(|mode| *mode <= 0o777)
        .ok_or("write permissions in octal, such as 600, 660 or 666")
}

/// A span: a number, with `ms`, `s`, `m` or `h` behind it; seconds without.
pub(super) fn parse_span(text: &str) -> Result<Duration, &'static str> {
    const WRONG: &str = "not a span of time: write such as 10, 0.5, 250ms, 15s or 2m, up to a year";
    let text = text.trim();
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match &text[digits.len()..] {
        "" | "s" => 1.0,
        "ms" => 0.001,
        "m" => 60.0,
        "h" => 3_600.0,
        _ => return Err(WRONG),
    };
    let number: f64 = digits.trim_end().parse().map_err(|_| WRONG)?;
    let seconds = number * unit;
    // Also refuses what is no number.
    if !(0.0..=SPAN_SECS_MAX).contains(&seconds) {
        return Err(WRONG);
    }
    Duration::try_from_secs_f64(seconds).map_err(|_| WRONG)
}

/// Reads how often something is looked at: a span within [`INTERVALS`].
pub(super) fn parse_interval(text: &str) -> Result<Duration, &'static str> {
    let span = parse_span(text)?;
    if INTERVALS.contains(&span) {
        Ok(span)
    } else {
        Err("look no more often than every 50ms, and at least once an hour")
    }
}

#[cfg(test)]
mod tests {
    use super::super::Rmctl;
    use super::*;

    #[test]
    fn a_complaint_for_programs_names_what_is_missing() {
        let complaint = |args: &[&str]| {
            let all = ["rmctl", "lock"].iter().chain(args);
            in_one_line(&Rmctl::try_parse_from(all).unwrap_err())
        };
        assert_eq!(
            complaint(&["a"]),
            "the following required arguments were not provided: <CMD>..."
        );
        let text = complaint(&["-w", "x", "a", "--", "cmd"]);
        assert!(text.starts_with("invalid value 'x' for '--wait <SECS>': not a span"));
    }

    #[test]
    fn spans_take_decimals_and_units_and_refuse_the_rest() {
        assert_eq!(parse_span("15s"), Ok(Duration::from_secs(15)));
        assert_eq!(parse_span("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(parse_span("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(parse_span("0"), Ok(Duration::ZERO));
        for bad in [
            "",
            "s",
            "-1",
            "nan",
            "inf",
            "1e300",
            "5 minutes",
            "1d",
            "üms",
        ] {
            assert!(parse_span(bad).is_err(), "{bad}");
        }
    }
}
