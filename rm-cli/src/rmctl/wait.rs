//! `rmctl wait`: waits until a lock is free, without acquiring it.
//!
//! The command polls, so it misses states that occur between two polls. It never blocks other
//! requests.
//!
//! The JSON output is one [`FreeLine`]. Its format is stable.

use std::time::Instant;

use rm_core::id::TypeId;
use rm_core::modes::TypeDescription;
use rm_core::resource::ResourceType as _;
use rm_dlm::DlmType;
use rm_types::{PathType, SemaphoreType};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::sleep;

use super::doctor::services;
use super::lock::selection::{Selection, Step};
use super::poller::ChangePoller;
use crate::args::{WaitArgs, parse_type};
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, duration, hex, millis, readable};
use crate::remote::servers::require_searchable;
use crate::remote::types;
use crate::remote::wait_limit::CommandWait;
use crate::report::why::graph::Graph;
use crate::report::why::render;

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
    let mut poller = ChangePoller::new(endpoints, &args.name, output);
    let mut ignored = Vec::new();
    if let Some(SelectedLock {
        type_id,
        described,
        steps,
    }) = select(endpoints, args, limit).await?
    {
        let keys;
        (keys, ignored) = steps.into_iter().unzip();
        poller.restrict(type_id, keys);
        if let Some(described) = described {
            poller.expect_type(described);
        }
    }
    loop {
        let graphs = match poller.poll().await {
            Err(failure) if limit.should_retry(&failure).await => continue,
            polled => polled?,
        };
        let taken = graphs.iter().enumerate().filter_map(|(index, graph)| {
            let ignored = ignored.get(index).map_or(&[][..], Vec::as_slice);
            (!graph.has_only(ignored)).then_some(graph)
        });
        let Some(taken) = taken.min_by_key(|graph| graph.is_undecided()) else {
            break;
        };
        poller.require_access(&graphs)?;
        let left = limit.left();
        if left.is_some_and(|left| left.is_zero()) {
            let failure = not_free_error(taken, args);
            poller.close().await;
            return Err(failure);
        }
        sleep(left.map_or(args.interval, |left| left.min(args.interval))).await;
    }
    poller.close().await;
    let waited = began.elapsed();
    services::require_one(endpoints, output).await?;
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

/// The lock that `--type` and `--mode` select.
struct SelectedLock {
    type_id: TypeId,
    /// The first endpoint's description of the type, if the selection depends on it.
    described: Option<TypeDescription>,
    steps: Vec<Step>,
}

/// Returns the lock that the flags select, or `None` for all types.
async fn select(
    endpoints: &[String],
    args: &WaitArgs,
    limit: CommandWait,
) -> Result<Option<SelectedLock>, Failure> {
    let (kind, mode) = match (args.lock_type.as_deref(), args.mode.as_deref()) {
        (None, None) => return Ok(None),
        (kind, mode) => (kind.unwrap_or(DlmType::NAME), mode),
    };
    let describe = || limit.retry(|| types::find(endpoints, kind));

    // A semaphore's resource is `NAME#UNITS`, which only the search of all types finds by its name.
    let is_semaphore = mode.is_none() && parse_type(kind) == Ok(SemaphoreType::ID);
    if is_semaphore && !args.name.as_bytes().contains(&b'#') {
        let check = || require_searchable(endpoints, SemaphoreType::ID, &args.name);
        limit.retry(check).await?;
        return Ok(None);
    }

    // Without a mode, every holder and waiter of the one resource counts.
    if mode.is_none() && parse_type(kind) != Ok(PathType::ID) {
        let (type_id, described) = match parse_type(kind) {
            Ok(type_id) => (type_id, None),
            Err(_) => describe().await.map(|found| (found.id, Some(found)))?,
        };
        let steps = vec![(args.name.clone(), Vec::new())];
        return Ok(Some(SelectedLock {
            type_id,
            described,
            steps,
        }));
    }

    let selection = Selection::resolve(endpoints, kind, mode, limit).await?;
    let described = match selection.declared() {
        Some(_) => Some(describe().await?),
        None => None,
    };
    Ok(Some(SelectedLock {
        type_id: selection.type_id(),
        described,
        steps: selection.steps(&args.name)?,
    }))
}

fn not_free_error(graph: &Graph, args: &WaitArgs) -> Failure {
    let name = readable(args.name.as_bytes());
    let most = args.wait.unwrap_or_default();
    let by = render::describe_contention(graph);
    let error = format!("'{name}' was not free within {}: {by}", duration(most));
    if graph.is_undecided() {
        return Failure::new(Exit::UNAVAILABLE, error)
            .hint("the lock has no known holder; try again later");
    }
    Failure::new(Exit(args.conflict_exit_code), error).hint(format!(
        "run 'rmctl why {}' to see what blocks it",
        render::shell_word(graph.key.as_bytes())
    ))
}
