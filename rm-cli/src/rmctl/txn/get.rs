//! `rmctl txn get`: reads a consistent snapshot of objects.
//!
//! Exit code 1 is used only when an object does not exist.

use std::io::{self, Write as _};
use std::time::Duration;

use rm_node::internal::objects::ObjectAdmin;
use rm_node::objects::{CommitError, Object, Seen};
use schemars::JsonSchema;
use serde::Serialize;

use super::names::{ArgumentSyntax, display};
use super::object_admin;
use crate::args::GetArgs;
use crate::io::escape::escape;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Listing, Output, duration, escape_text, hex, readable};
use crate::remote::wait_limit::CommandWait;

/// The line that `--raw --escaped` prints for an absent object. No actual value has this encoding.
const ABSENT: &str = r"\N";

/// A snapshot of one object.
#[derive(JsonSchema, Serialize)]
pub(crate) struct ObjectLine {
    /// The object's name, with backslash escapes in the syntax of `--escaped`.
    name: String,
    /// The server that stores the object.
    node: String,
    /// The key in hexadecimal.
    key_hex: String,
    /// The version, or 0 if the object does not exist.
    version: u64,
    /// The value with backslash escapes, or null if the object does not exist.
    value: Option<String>,
    /// The value in hexadecimal.
    value_hex: Option<String>,
}

impl From<&Seen> for ObjectLine {
    fn from(seen: &Seen) -> Self {
        Self {
            name: display(&seen.object),
            node: seen.object.node().into(),
            key_hex: hex(seen.object.key()),
            version: seen.version,
            value: seen.value.as_deref().map(readable),
            value_hex: seen.value.as_deref().map(hex),
        }
    }
}

pub(super) async fn run(
    endpoints: &[String],
    args: &GetArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let syntax = ArgumentSyntax {
        is_escaped: args.escaped,
    };
    let objects = args.objects.iter().map(|name| syntax.object(name));
    let objects = objects.collect::<Result<Vec<_>, _>>()?;
    let limit = CommandWait::start(args.wait);
    let admin = limit.retry(|| object_admin(endpoints)).await?;
    let seen = limit
        .retry(|| read(&admin, &objects, limit.for_request()))
        .await?;
    if args.raw {
        let bytes = raw_values(&seen, args.escaped)?;
        let mut out = io::stdout().lock();
        let written = out.write_all(&bytes).and_then(|()| out.flush());
        written.map_err(|error| Failure::system("cannot write to standard output", &error))?;
    } else {
        let mut listing = Listing::new(output, &["OBJECT", "VERSION", "VALUE"]);
        for object in &seen {
            listing.add(ObjectLine::from(object), |line| {
                let value = line.value.unwrap_or_else(|| "(does not exist)".into());
                vec![line.name, line.version.to_string(), value]
            })?;
        }
        listing.finish(None)?;
    }
    let all_exist = seen.iter().all(|seen| seen.version > 0);
    Ok(Exit::NOT_DONE.unless(all_exist))
}

/// Makes one attempt to read the objects, which takes at most `wait`.
async fn read(
    admin: &ObjectAdmin,
    objects: &[Object],
    wait: Option<Duration>,
) -> Result<Vec<Seen>, Failure> {
    let wait = wait.unwrap_or(Duration::MAX);
    let result = tokio::time::timeout(wait, admin.snapshot(objects.to_vec())).await;
    let result = result.unwrap_or_else(|_| {
        let text = format!("no answer within {}", duration(wait));
        Err(CommitError::Timeout { by: None, text })
    });
    result.map_err(not_read)
}

/// Converts a read error into a failure whose exit code cannot be mistaken for a missing object or
/// an unknown write outcome.
fn not_read(error: CommitError) -> Failure {
    let failure = Failure::from(error);
    if ![Exit::NOT_DONE, Exit::UNKNOWN].contains(&failure.exit) {
        return failure;
    }
    let error = format!("cannot read the objects now: {}", failure.error);
    Failure::unavailable(error)
        .hint("try again later; 'rmctl txn ls' shows the transactions that may block them")
}

/// Returns the output of `--raw`: the exact bytes of a single value, or one line per object.
fn raw_values(objects: &[Seen], is_escaped: bool) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    for seen in objects {
        let value = seen.value.as_deref();
        if is_escaped {
            let line = value.map_or_else(|| ABSENT.into(), |value| escape(value, &[]));
            bytes.extend_from_slice(line.as_bytes());
        } else if objects.len() == 1 {
            return Ok(value.unwrap_or_default().to_vec());
        } else if value.is_some_and(|value| value.contains(&b'\n')) {
            let name = escape_text(&display(&seen.object));
            let error = format!(
                "the value of {name} contains a newline, which is the separator between values"
            );
            return Err(Failure::usage(error).hint("add --escaped, or use --json"));
        } else {
            bytes.extend_from_slice(value.unwrap_or_default());
        }
        bytes.push(b'\n');
    }
    Ok(bytes)
}
