//! Graceful shutdown of `rmd`. A cluster member hands its resources over to the other members, and
//! any other server recalls all credit. A second signal ends the wait early.

use std::time::Duration;

use rm_node::Node;
use rm_node::internal::NodeExt as _;

use super::event::ServeEvent;
use crate::io::signals::Signals;

const LOG_TARGET: &str = "rm_net::cli::serve::stop";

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

/// Recalls all credit before the server stops. Gives up after `within`, or when another signal
/// arrives. Returns events for the holds and loans that were still outstanding at the timeout.
pub(super) async fn drain(node: &Node, within: Duration, signals: &mut Signals) -> Vec<ServeEvent> {
    if within.is_zero() {
        return Vec::new();
    }
    node.leave_clients_waiting();
    let report = tokio::select! {
        report = node.shut_down_gracefully(within) => report,
        _ = signals.next() => return Vec::new(),
    };
    let mut events: Vec<_> = report
        .in_the_way
        .into_iter()
        .map(ServeEvent::from)
        .collect();
    if report.omitted > 0 {
        events.push(ServeEvent::MoreInTheWay {
            count: report.omitted,
        });
    }
    events
}
