//! `rmctl wait`: waits until a lock is free, without acquiring it.
//!
//! The command polls, so it misses states that occur between two polls. It never blocks other
//! requests.
//!
//! The JSON output is one [`FreeLine`]. Its format is stable.

use std::time::{Duration, Instant};

use rm_core::modes::TypeDescription;
use rm_core::resource::ResourceType as _;
use rm_dlm::DlmType;
use rm_node::internal::any_lock::{AnyMode, find_mode};
use rm_rwlock::LockMode;
use rm_types::PathType;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::{sleep, timeout_at};

use super::lock::selection::Selection;
use super::poller::ChangePoller;
use crate::args::{WaitArgs, parse_type};
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, duration, hex, millis, readable};
use crate::remote::keys::ResourceId;
use crate::remote::types;
use crate::remote::wait_limit::CommandWait;
use crate::report::why::render;
use crate::report::why::subject::{Compatible, Conflicts, Subject};
use crate::report::why::survey::{Survey, Surveyed, Verdict};

/// The time by which a poll may exceed `--wait`.
const OVERTIME: Duration = Duration::from_secs(2);

/// The output of `wait`.
#[derive(JsonSchema, Serialize)]
pub(crate) struct FreeLine {
    /// The name in human-readable form. Non-text bytes are escaped as `\xNN`.
    name: String,
    /// The exact name, as hexadecimal bytes.
    name_hex: String,
    /// Always `free`.
    state: &'static str,
    /// How long the command waited, in milliseconds.
    waited_ms: u64,
}

pub(crate) async fn run(
    endpoints: &[String],
    args: &WaitArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let began = Instant::now();
    let limit = CommandWait::start(args.wait);
    let (subject, expected) = select(endpoints, args, limit).await?;

    let mut poller = ChangePoller::new(endpoints, subject, expected, output);
    let survey = until_free(&mut poller, args, limit).await;
    poller.close().await;
    survey?.notice(output);

    let waited = began.elapsed();
    let line = FreeLine {
        name: readable(args.name.as_bytes()),
        name_hex: hex(args.name.as_bytes()),
        state: "free",
        waited_ms: millis(waited),
    };
    output.print(&line, || {
        format!("{} is free, after {}", line.name, duration(waited))
    })?;
    Ok(Exit::OK)
}

/// Returns the first survey that finds the lock free.
async fn until_free(
    poller: &mut ChangePoller,
    args: &WaitArgs,
    limit: CommandWait,
) -> Result<Survey, Failure> {
    // The first poll always completes, because a limit of zero asks for one answer.
    let mut deadline = None;
    loop {
        let polled = match deadline {
            Some(deadline) => timeout_at(deadline, poller.poll()).await,
            None => Ok(poller.poll().await),
        };
        deadline = deadline.or_else(|| last_deadline(limit));

        let survey = match polled {
            Ok(Err(failure)) if limit.should_retry(&failure).await => continue,
            Ok(polled) => polled?,
            Err(_) => {
                let failure = Failure::unavailable("a server did not answer in time");
                Survey::failed(&args.name, failure)
            }
        };
        if let Verdict::Free(_) = survey.verdict() {
            return Ok(survey);
        }
        survey.require_decidable()?;

        let left = limit.left();
        if left.is_some_and(|left| left.is_zero()) {
            return Err(not_free_error(survey.decisive(), args));
        }
        sleep(left.map_or(args.interval, |left| left.min(args.interval))).await;
    }
}

/// Returns the time at which an unanswered poll is abandoned, if the wait is limited.
fn last_deadline(limit: CommandWait) -> Option<tokio::time::Instant> {
    tokio::time::Instant::now().checked_add(limit.left()?.saturating_add(OVERTIME))
}

/// Returns the lock that the flags select, and the first endpoint's description of its type if the
/// selection depends on it.
async fn select(
    endpoints: &[String],
    args: &WaitArgs,
    limit: CommandWait,
) -> Result<(Subject, Option<TypeDescription>), Failure> {
    let mode = args.mode.as_deref();
    let shared_mode = mode.and_then(|mode| find_mode(&["read", "write"], mode));
    let kind = match (args.lock_type.as_deref(), mode, shared_mode) {
        (Some(kind), ..) => kind,
        (None, None, _) => return Ok((Subject::named(&args.name, None), None)),
        (None, Some(_), None) => DlmType::NAME,
        (None, Some(_), Some(index)) => {
            // A name that is no valid path has no steps as a path.
            let mode = [LockMode::Read, LockMode::Write][index];
            let locks = [AnyMode::ReadWrite(mode), AnyMode::Path(mode)].map(Selection);
            let steps = locks.into_iter().flat_map(|lock| compatible(lock, args));
            let conflicts = Conflicts::Except(steps.flatten().collect());
            return Ok((Subject::named(&args.name, None).with(conflicts), None));
        }
    };
    let describe = || limit.retry(|| types::find(endpoints, kind));

    // Without a mode, every holder and waiter counts. Only the steps of a path validate its name.
    if mode.is_none() && parse_type(kind) != Ok(PathType::ID) {
        let (type_id, described) = match parse_type(kind) {
            Ok(type_id) => (type_id, None),
            Err(_) => describe().await.map(|found| (found.id, Some(found)))?,
        };
        return Ok((Subject::named(&args.name, Some(type_id)), described));
    }

    let lock = Selection::resolve(endpoints, kind, mode, limit).await?;
    let described = match lock.declared() {
        Some(_) => Some(describe().await?),
        None => None,
    };
    let subject = Subject::named(&args.name, Some(lock.type_id()));
    let conflicts = Conflicts::Except(compatible(lock, args)?);
    Ok((subject.with(conflicts), described))
}

/// Returns the modes that would not block a request for `lock`.
fn compatible(lock: Selection, args: &WaitArgs) -> Result<Vec<Compatible>, Failure> {
    let of_step = |(key, modes)| Compatible {
        resource: ResourceId::new(lock.type_id(), &key),
        modes,
    };
    Ok(lock.steps(&args.name)?.into_iter().map(of_step).collect())
}

fn not_free_error(resource: &Surveyed, args: &WaitArgs) -> Failure {
    let name = readable(args.name.as_bytes());
    let most = args.wait.unwrap_or_default();
    let by = render::describe_contention(resource);
    let error = format!("'{name}' was not free within {}: {by}", duration(most));
    if let Verdict::Unknown(_) = resource.verdict {
        return Failure::unavailable(error).hint("no conflicting holder is known; try again later");
    }
    Failure::new(Exit(args.conflict_exit_code), error).hint(format!(
        "run 'rmctl why {}' to see what blocks it",
        render::shell_word(resource.graph.key.as_bytes())
    ))
}
