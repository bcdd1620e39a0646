//! `rmctl wait`: waits until a lock is free, without acquiring it.
//!
//! The command polls, so it misses states that occur between two polls. It never blocks other
//! requests.
//!
//! The JSON output is one [`FreeLine`]. Its format is stable.

use std::time::Instant;

use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::sleep;

use super::doctor::services;
use super::poller::ChangePoller;
use crate::args::WaitArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, duration, hex, millis, readable};
use crate::remote::endpoints::addresses;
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
    loop {
        let graphs = match poller.poll().await {
            Err(failure) if limit.should_retry(&failure).await => continue,
            polled => polled?,
        };
        let taken = graphs.iter().filter(|graph| !graph.is_free());
        let Some(taken) = taken.min_by_key(|graph| graph.is_undecided()) else {
            break;
        };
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
    // The lock may be held at a second service.
    services::require_one(addresses(endpoints)?).await?;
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

fn not_free_error(graph: &Graph, args: &WaitArgs) -> Failure {
    let name = readable(args.name.as_bytes());
    let most = args.wait.unwrap_or_default();
    let by = render::describe_contention(graph);
    let error = format_args!("'{name}' was not free within {}: {by}", duration(most));
    if graph.is_undecided() {
        return Failure::new(Exit::UNAVAILABLE, error)
            .hint("the lock has no known holder; try again later");
    }
    Failure::new(Exit(args.conflict_exit_code), error).hint(format!(
        "run 'rmctl why {}' to see what blocks it",
        render::shell_word(args.name.as_bytes())
    ))
}
