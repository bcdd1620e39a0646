//! Graceful shutdown of `rmd`. A cluster member hands its resources over to the other members. An
//! agent or a standalone server leaves held locks to its successor, and any other server recalls
//! all credit. A second signal ends the wait early.

use std::time::{Duration, Instant};

use rm_core::driver::Driver;
use rm_node::internal::{HandoverExt as _, NodeExt as _, SavedCallers};
use rm_node::{Client, Node};

use super::event::ServeEvent;
use super::notify;
use crate::args::Rmd;
use crate::io::signals::Signals;

const LOG_TARGET: &str = "rm_net::cli::serve::stop";

/// Minimum time that the clients of an agent or relay get to return cached credit.
const RECALL_MIN: Duration = Duration::from_millis(500);
/// Maximum duration of a shutdown, not counting the wait for holders.
pub(super) const SHUTDOWN_MARGIN: Duration = Duration::from_secs(5);
/// Maximum time that a stopping agent waits for the answers to its claims.
const CLAIMS_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Hands this member's resources over to the members that will serve them next. Gives up after
/// `within`, or when another signal arrives.
pub(super) async fn hand_over(node: &Node, within: Duration, signals: &mut Signals) {
    if within.is_zero() {
        return;
    }
    let relieved = tokio::select! {
        relieved = node.drain(within) => relieved,
        _ = signals.next() => return,
    };
    if !relieved {
        tracing::warn!(
            target: LOG_TARGET,
            "the handover did not finish in time: locks that were not handed over are \
             unavailable until their leases expire"
        );
    }
}

/// Returns `true` if the node is an agent whose sessions the next agent can continue.
pub(super) fn may_have_successor(node: &Node, args: &Rmd) -> bool {
    // The locks of `libdlm` programs are held by this process itself.
    #[cfg(target_os = "linux")]
    if args.serving.dlm {
        return false;
    }
    args.agent && node.can_hand_over()
}

/// Maximum time for which a stopping server accepts returns of idle credit that keep arriving.
///
/// A stop in the middle of those returns loses their values. The server grants locks meanwhile, so
/// the limit only needs to be below the 30 s after which Kubernetes kills a process.
pub(super) const COLLECTION_TIMEOUT: Duration = Duration::from_secs(25);

/// Returns `true` if the node is a standalone server whose holders keep their locks in a restart.
pub(super) fn keeps_locks_in_restart(args: &Rmd) -> bool {
    // The locks of `libdlm` programs are held by this process itself.
    #[cfg(target_os = "linux")]
    if args.serving.dlm {
        return false;
    }
    args.creditor.is_empty()
}

/// Takes back the idle credit of a standalone server's clients, without waiting for holders. Gives
/// up after [`COLLECTION_TIMEOUT`], or when another signal arrives.
pub(super) async fn collect_idle_credit(node: &Node, signals: &mut Signals) {
    let collected = async {
        if node.collect_idle_credit().await {
            // A complete shutdown makes the stop clean, even though clients are connected.
            node.leave_clients_waiting();
            let _ = node.shut_down_gracefully(Duration::ZERO).await;
        }
    };
    tokio::select! {
        _ = tokio::time::timeout(COLLECTION_TIMEOUT, collected) => {}
        _ = signals.next() => {}
    }
}

/// How long a stopping agent waits for its clients to return their locks.
#[derive(Clone, Copy, Debug)]
pub(super) enum RecallLimit {
    /// The operator has set this time.
    Explicit(Duration),
    /// The agent waits at most this long, and only while locks keep arriving. It grants nothing
    /// meanwhile, and a leader or a watcher never releases.
    WhileLocksArrive(Duration),
}

impl RecallLimit {
    async fn reached(self, node: &Node) {
        match self {
            Self::Explicit(within) => tokio::time::sleep(within.max(RECALL_MIN)).await,
            Self::WhileLocksArrive(within) => {
                let _elapsed = tokio::time::timeout(within, node.recall_stalled()).await;
            }
        }
    }
}

/// Waits until `limit` for the agent's clients to release their locks. If some are still held, also
/// waits for the agent's claims and their consequences, which a successor could not continue.
pub(super) async fn recall_idle_loans(node: &Node, limit: RecallLimit, signals: &mut Signals) {
    let recalled = async {
        tokio::select! {
            biased;
            () = node.recall_idle_loans() => {}
            () = limit.reached(node) => {}
        }

        let must_wait = || Driver::of(node.domain()).is_recovering() && node.totals().loans > 0;
        if !must_wait() {
            return;
        }

        tracing::warn!(target: LOG_TARGET, "the agent stops once the servers have confirmed the locks that have moved: a second signal ends the wait, and the holders then lose their locks");
        notify::stopping(CLAIMS_TIMEOUT + SHUTDOWN_MARGIN);
        let started = Instant::now();
        while must_wait() && started.elapsed() < CLAIMS_TIMEOUT {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = recalled => {}
        _ = signals.next() => {}
    }
}

/// If any lock is still held, or `proxy` has callers, stops the agent, saves its sessions and
/// returns the event to print.
pub(super) async fn leave_to_successor(
    node: &Node,
    proxy: Option<(&Client, SavedCallers)>,
) -> Option<ServeEvent> {
    let loans = node.totals().loans;
    if loans == 0 && proxy.is_none() {
        return None;
    }
    match node.hand_over(proxy).await {
        Ok(()) if loans == 0 => {}
        Ok(()) => {
            tracing::warn!(target: LOG_TARGET, loans, "locks are still held: their holders keep them if the agent restarts before their leases expire")
        }
        Err(error) => {
            tracing::error!(target: LOG_TARGET, %error, loans, "cannot save the sessions for the next agent: the holders lose their locks when their leases expire")
        }
    }
    let clean = loans == 0;
    Some(ServeEvent::Stopped { clean, loans })
}

/// Recalls all credit before the server stops. Gives up after `within`, or when another signal
/// arrives. Returns events for the holds and loans that were still outstanding at the timeout.
pub(super) async fn drain(
    node: &Node,
    args: &Rmd,
    within: Duration,
    signals: &mut Signals,
) -> Vec<ServeEvent> {
    let drained = async {
        let events = wait_for_holders(node, within).await;

        // Credit that a relay's clients only cache would otherwise stay blocked for a lease.
        if !args.creditor.is_empty() && within < RECALL_MIN {
            let left = RECALL_MIN.saturating_sub(within);
            let _ = tokio::time::timeout(left, node.recall_idle_loans()).await;
        }
        events
    };
    tokio::select! {
        events = drained => events,
        _ = signals.next() => Vec::new(),
    }
}

async fn wait_for_holders(node: &Node, within: Duration) -> Vec<ServeEvent> {
    if within.is_zero() {
        return Vec::new();
    }
    node.leave_clients_waiting();
    let report = node.shut_down_gracefully(within).await;
    let mut events = Vec::from_iter(report.in_the_way.into_iter().map(ServeEvent::from));
    if let count @ 1.. = report.omitted {
        events.push(ServeEvent::MoreInTheWay { count });
    }
    events
}
