//! The remedies that `why` and the web page suggest.

use rm_core::id::ResourceKey;
use rm_core::inspect::NodeRef;
use rm_core::resource::ResourceType as _;
use rm_node::internal::HTTP_CALLERS;
use rm_rwlock::{LockMode, RwLockType};
use rm_types::SemaphoreType;

use super::explanation::Explanation;
use super::graph::{Graph, GraphHolder, GraphWait, Possession};
use super::paths::Path;
use super::render::{of_holder, shell_word, who};
use crate::io::output::{duration, escape_text};

/// Returns suggestions for unblocking the waiting requests, which name at most `named` holders.
pub(super) fn advice(explanation: &Explanation, named: usize) -> Vec<String> {
    let Explanation { graph, paths, .. } = explanation;
    if graph.waits.is_empty() {
        return Vec::new();
    }

    // Advice that rests on a hint follows the advice on the holders.
    let (confirmed, hinted): (Vec<_>, Vec<_>) = paths
        .iter()
        .partition(|path| path.is_deadlock() || (path.is_confirmed() && !path.is_cycle));
    let mut lines = advice_on_paths(&confirmed);
    let mut blocking = graph.holders_by_relevance();
    blocking.retain(|holder| !holder.wanted_by.is_empty());
    let is_leader = |holder: &&GraphHolder| graph.is_healthy_leader(holder);
    // A holder in a deadlock never finishes.
    if !paths.iter().any(Path::is_deadlock) {
        lines.extend(
            blocking
                .iter()
                .take(named)
                .map(|holder| advice_on_holder(graph, holder)),
        );
        lines.extend(advice_on_nested_read(graph, &blocking));
    }
    if confirmed.is_empty() {
        lines.extend(advice_on_paths(&hinted));
    }

    if let Some(relay) = &explanation.unasked_relay {
        let relay = escape_text(relay);
        lines.push(format!(
            "to check for a deadlock, run 'rmctl why' through {relay}"
        ));
    }

    if graph.is_revoked {
        lines.push(
            "wait: the lock has been revoked, and its former holders have at most a lease to stop"
                .into(),
        );
    } else if !blocking.is_empty() && !blocking.iter().any(is_leader) {
        lines.extend(advice_on_revocation(explanation, &blocking, named));
    }

    if let Some(other) = &explanation.other_limit {
        lines.push(format!(
            "use one limit in every client, or wait for the holders of the other limit: \
             rmctl why {}",
            shell_word(other.as_bytes())
        ));
    } else if blocking.is_empty() && graph.has_unexplained_wait() {
        // In a long queue, the servers do not report every edge.
        lines.push(
            "check again shortly; 'rmctl status' shows whether a server has just started and \
             is not granting locks yet"
                .into(),
        );
    }
    lines
}

/// Returns the commands that revoke only holders that must go. A revocation affects all holders of
/// its resource.
fn advice_on_revocation(
    explanation: &Explanation,
    blocking: &[&GraphHolder],
    named: usize,
) -> Vec<String> {
    let graph = &explanation.graph;
    let command = |key: &ResourceKey| {
        let kind = match graph.type_id {
            RwLockType::ID => String::new(),
            _ => format!(" --type {}", shell_word(graph.type_name.as_bytes())),
        };
        let name = shell_word(key.as_bytes());
        format!("rmctl release --force{kind} --reason TEXT {name}")
    };

    let count = graph.holders.len();
    let all_must_go = match graph.type_id {
        RwLockType::ID => true,
        // Any holder can supply the missing permits.
        SemaphoreType::ID => count == 1,
        _ => blocking.len() == count,
    };
    if !explanation.blocking_paths.is_empty() {
        let paths = explanation.blocking_paths.iter().take(named);
        return Vec::from_iter(paths.map(|path| format!("revoke the path: {}", command(path))));
    }
    vec![match all_must_go {
        true => format!("revoke the lock: {}", command(&graph.key)),
        false => format!("avoid a forced release, which would stop all {count} holders"),
    }]
}

fn advice_on_paths(paths: &[&Path]) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some((path, youngest)) = paths.iter().find_map(|path| Some((path, path.youngest()?))) {
        let wait = &path.links[youngest].wait;
        lines.push(format!(
            "wait: {} is the youngest transaction in the cycle and will be denied \
             automatically, usually within 30 s",
            who(&wait.node, "", &wait.label)
        ));
    } else if paths.iter().any(|path| path.is_deadlock()) {
        lines.push(
            "stop one of the waiters in the cycle, and acquire locks in the same order \
             everywhere ('rmctl lock a --name b', 'lock_all')"
                .into(),
        );
    } else if paths.iter().any(|path| path.is_cycle) {
        lines.push(
            "the cycle is harmless if one of its holders can finish; if a task holds one lock \
             while it requests another, use a lock transaction or 'lock_all'"
                .into(),
        );
    }

    if let Some(path) = paths.iter().find(|path| !path.is_cycle)
        && let Some(last) = path.links.last()
    {
        let next = shell_word(last.wait.key.as_bytes());
        lines.push(format!("inspect the next lock: rmctl why {next}"));
    }
    lines
}

/// Returns advice if a node waits to read a lock that it already reads. If one task has made both
/// requests, it never finishes.
fn advice_on_nested_read(graph: &Graph, blocking: &[&GraphHolder]) -> Option<String> {
    let read = LockMode::Read.name();
    let reads_again = |holder: &&&GraphHolder| {
        let is_second_read = |wait: &GraphWait| {
            wait.mode == read && holder.owner().is(NodeRef::new(&wait.node, wait.boot))
        };
        let is_program = !holder.node.ends_with(HTTP_CALLERS);
        holder.mode == read && is_program && graph.waits.iter().any(is_second_read)
    };

    let holder = blocking.iter().find(reads_again)?;
    (graph.type_id == RwLockType::ID).then(|| {
        let node = escape_text(&holder.node);
        format!("if one task on {node} reads twice, it waits forever: use 'read_recursive'")
    })
}

fn advice_on_holder(graph: &Graph, holder: &GraphHolder) -> String {
    let who = of_holder(holder);
    match (holder.has, holder.lease_left) {
        _ if graph.is_healthy_leader(holder) => format!(
            "{who} is a leader, and keeps the lock: cancel the waiting requests, or mark \
             candidates as standbys"
        ),
        (Possession::Held, None) => format!("let {who} finish, or stop it"),
        (Possession::Held | Possession::Cached | Possession::Unknown, Some(left)) => format!(
            "wait: {who} is unreachable and loses the lock when its lease expires, within {}",
            duration(left)
        ),
        (Possession::Cached, None) => {
            format!("check again shortly: {who} was asked to return the lock")
        }
        (Possession::Unknown, None) => format!(
            "check again: {who} is connected but did not answer in time; if that lasts, it is \
             busy, stopped or cut off, and loses the lock if its lease expires"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::explanation::tests::busy;
    use super::super::graph::tests::{crowd, night};
    use super::super::render::NAMED_MAX;
    use super::*;

    #[test]
    fn advice_starts_with_the_holder_and_ends_with_forced_release() {
        let advice = advice(&busy(night()), NAMED_MAX);
        assert_eq!(advice[0], "let nightly on n2 finish, or stop it");
        assert!(advice[1].contains("rmctl release --force --reason TEXT volumes/42"));
    }

    #[test]
    fn node_that_holds_and_waits_to_read_is_told_of_recursive_reads() {
        let mut view = night();
        let mentions = |view| {
            advice(&busy(view), NAMED_MAX)
                .concat()
                .contains("read_recursive")
        };
        assert!(!mentions(view.clone()));

        view.entries[2].node = "n2".into();
        assert!(mentions(view));
    }

    #[test]
    fn request_behind_a_standby_is_not_told_to_stop_the_leader() {
        let mut view = night();
        view.entries[3].is_standby = true;
        let explanation = busy(view);
        assert_eq!(explanation.graph.waits[0].holders, [0]);

        let advice = advice(&explanation, NAMED_MAX);
        assert_eq!(advice.len(), 1, "{advice:?}");
        assert!(advice[0].starts_with("nightly on n2 is a leader"));
    }

    #[test]
    fn omitted_entries_behind_a_standby_do_not_count_as_waiters() {
        let mut view = night();
        view.entries[3].is_standby = true;
        view.omitted = 1_000;
        assert_eq!(busy(view).graph.queue.to_string(), "at least 1");
    }

    #[test]
    fn no_command_revokes_all_permits_to_admit_one_waiter() {
        let mut view = crowd(3, 1);
        view.type_id = SemaphoreType::ID;
        let advice = advice(&busy(view), NAMED_MAX).concat();
        assert!(!advice.contains("rmctl release"), "{advice}");
    }
}
