//! The command's work: every descendant that is not known to be a daemon.

use std::collections::BTreeSet;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, getpid, kill_process, kill_process_group, waitid,
};
use serde::{Deserialize, Serialize};

use super::process_table::{
    ProcessTable, group_exists, group_of, has_left_cgroups_of, is_alive, is_keeper, session_of,
};
use crate::host::lease_watch::CHECK_INTERVAL_MAX;

/// How long signaled processes may take to exit before they are reported.
pub(super) const EXIT_GRACE: Duration = Duration::from_secs(2);
/// Minimum pause between two checks for remaining work.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// Maximum number of times that one walk reads the children of the root.
const ROOT_READS_MAX: usize = 8;
/// Maximum number of process IDs in a message.
const LISTED_MAX: usize = 16;

/// The processes that must not run without the locks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Work {
    /// The process from which all work descends.
    root: i32,
    /// The children of `root` that do not come from the command.
    unrelated: BTreeSet<i32>,
    /// The [command's process groups](super::groups), except those whose IDs may be reused.
    pub(super) groups: Vec<i32>,
    /// The sessions of the known [daemons](super::daemons).
    pub(super) daemons: BTreeSet<i32>,
}

impl Work {
    /// Returns the work of a command that this process is about to start.
    pub(super) fn new() -> Self {
        Self {
            root: getpid().as_raw_pid(),
            unrelated: BTreeSet::new(),
            groups: Vec::new(),
            daemons: BTreeSet::new(),
        }
    }

    /// Records that this process has adopted the work, and also has the `unrelated` children.
    pub(super) fn adopt(&mut self, unrelated: BTreeSet<i32>) {
        self.root = getpid().as_raw_pid();
        self.unrelated = unrelated;
    }

    /// Returns `false` if it is certain that no work is left. Only the root may call this method.
    ///
    /// Mutual exclusion depends on this test alone. A child stays listed until the root reaps it,
    /// and the root has adopted that child's children by then.
    pub(super) fn remains(&mut self) -> bool {
        // On a system without subreapers, only the groups show the orphans.
        self.forget_ended_groups();

        let has_work = |children: Vec<i32>| children.into_iter().any(|id| self.includes(id));
        !self.groups.is_empty() || own_children().is_none_or(has_work)
    }

    /// Removes the groups that are empty, and that the command can no longer create.
    pub(super) fn forget_ended_groups(&mut self) {
        self.groups.retain(|id| is_alive(*id) || group_exists(*id));
    }

    /// Sends `signal` to all work.
    pub(super) fn signal(&self, signal: Signal) {
        self.signal_group(signal);
        self.signal_other_groups(signal);
    }

    /// Sends `signal` to the command's process groups.
    pub(super) fn signal_group(&self, signal: Signal) {
        for group in self.groups.iter().copied().filter_map(Pid::from_raw) {
            // The group may be empty.
            let _ = kill_process_group(group, signal);
        }
    }

    /// Sends `signal` to the work outside the command's process groups, parents first.
    ///
    /// A nested keeper is only resumed. It gets the signal from its front, and must outlive its own
    /// work. SIGKILL has a deadline, so it does not wait for that keeper to pass it on.
    pub(super) fn signal_other_groups(&self, signal: Signal) {
        let processes = self.list(|id| signal == Signal::KILL || !is_keeper(id));
        let listed: BTreeSet<i32> = processes.iter().copied().collect();
        let own_session = session_of(self.root);

        let mut signaled = BTreeSet::from_iter(self.groups.iter().copied());
        for id in processes {
            let (Some(process), Some(group)) = (Pid::from_raw(id), group_of(id)) else {
                continue;
            };
            let group_id = group.as_raw_pid();
            if signaled.contains(&group_id) {
                continue;
            }

            // A signal to a group also reaches the children that its members are forking. However,
            // a descendant can join an unrelated group in the caller's session.
            let is_work_group = listed.contains(&group_id) || session_of(id) != own_session;

            // The process may have exited, or may belong to another user.
            let _ = if is_keeper(id) {
                kill_process(process, Signal::CONT)
            } else if is_work_group {
                signaled.insert(group_id);
                kill_process_group(group, signal)
            } else {
                kill_process(process, signal)
            };
        }
    }

    /// Returns `true` if all work is in the root's control groups. `su` and `systemd-run --scope`
    /// can move a process out of its service.
    pub(super) fn is_in_one_service(&self) -> bool {
        let processes = self.list(|id| !is_keeper(id));
        !processes
            .iter()
            .any(|id| has_left_cgroups_of(*id, self.root))
    }

    /// Lists the work, parents first. Includes the children of a process if `enters` accepts it.
    fn list(&self, enters: impl Fn(i32) -> bool) -> Vec<i32> {
        let table = ProcessTable::read();
        let work_below = |parent| {
            let children = table.children(parent).unwrap_or_default();
            children.into_iter().filter(|id| self.includes(*id))
        };

        // If a process dies during the walk, its children move to the root, so read the root again.
        let mut processes = Vec::new();
        let mut seen = BTreeSet::new();
        for _ in 0..ROOT_READS_MAX {
            let mut visited = processes.len();
            processes.extend(work_below(self.root).filter(|id| seen.insert(*id)));
            if visited == processes.len() {
                break;
            }

            while let Some(&parent) = processes.get(visited) {
                visited += 1;
                if enters(parent) {
                    processes.extend(work_below(parent).filter(|id| seen.insert(*id)));
                }
            }
        }
        processes
    }

    /// Returns `true` if the descendant `id` is work.
    fn includes(&self, id: i32) -> bool {
        let is_daemon = session_of(id).is_some_and(|session| self.daemons.contains(&session));
        !is_daemon && !self.unrelated.contains(&id)
    }

    /// Formats the process IDs for a message.
    pub(super) fn describe(&self) -> String {
        let ids = self.list(|_| true);
        let listed: Vec<_> = ids.iter().take(LISTED_MAX).map(i32::to_string).collect();
        match ids.len() {
            0 => "their PIDs are not visible in /proc".into(),
            1..=LISTED_MAX => format!("PID {}", listed.join(", ")),
            _ => format!("PID {} and more", listed.join(", ")),
        }
    }

    /// Returns the message for work that has survived its signals.
    pub(super) fn describe_failed_kill(&self) -> String {
        format!(
            "cannot stop all processes of the command ({}): kill them as their owner or as root",
            self.describe()
        )
    }
}

/// Returns all children of this process, or `None` if it has children that cannot be listed.
pub(super) fn own_children() -> Option<Vec<i32>> {
    let any_child = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    if matches!(waitid(WaitId::All, any_child), Err(Errno::CHILD)) {
        return Some(Vec::new());
    }

    let children = ProcessTable::read().children(getpid().as_raw_pid());
    children.filter(|children| !children.is_empty())
}

/// Returns the pause before the next check of work that was signaled `elapsed` ago.
pub(super) fn sweep_pause(elapsed: Duration) -> Duration {
    (elapsed / 8).clamp(PAUSE_MIN, CHECK_INTERVAL_MAX)
}
