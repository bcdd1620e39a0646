//! Detects servers that predate counters and six-mode locks.
//!
//! A server that predates a resource type refuses it without giving a reason, exactly as it refuses
//! a request that exceeds its limits. Only the server's status report distinguishes the two cases.

use std::time::Duration;

use rm_core::inspect::StatusView;
use rm_rwlock::AcquireError;

use super::servers::Servers;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, escape_text};

/// A statistic whose presence in a server's status shows that the server supports counters and
/// six-mode locks.
const MARKER: &str = "grants";

/// Timeout for the status query, which delays the report of a refusal.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs `command`. If the command uses `feature` and is refused by a server that predates it,
/// returns a failure that explains this, with an exit code that discourages retries.
pub(crate) async fn explain(
    endpoints: &[String],
    feature: Option<&str>,
    command: impl Future<Output = Result<Exit, Failure>>,
) -> Result<Exit, Failure> {
    let done = command.await;
    let is_refused = done.as_ref().is_err_and(is_refusal);
    if let Some(feature) = feature.filter(|_| is_refused)
        && let Ok(old) = tokio::time::timeout(QUERY_TIMEOUT, find(endpoints)).await
        && !old.is_empty()
    {
        let error = format!("the server is too old for {feature}");
        let hint = format!("upgrade rmd on {}", old.join(", "));
        return Err(Failure::new(Exit::PROTOCOL, error).hint(hint));
    }
    done
}

/// Returns `true` if a server refused the request without giving a reason.
pub(super) fn is_refusal(failure: &Failure) -> bool {
    failure.error.ends_with(&AcquireError::Refused.to_string())
}

/// Returns the names of servers that predate counters and six-mode locks, or none if the query
/// fails.
async fn find(endpoints: &[String]) -> Vec<String> {
    let Ok(mut servers) = Servers::open(endpoints, Output::new(false).quiet()).await else {
        return Vec::new();
    };
    let statuses = servers.statuses().await.unwrap_or_default();
    servers.close().await;
    let is_old = |status: &&StatusView| status.counters.iter().all(|(name, _)| name != MARKER);
    let old = statuses.iter().filter(is_old);
    old.map(|status| escape_text(&status.name)).collect()
}
