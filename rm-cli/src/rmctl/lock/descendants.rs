//! Finds the descendants of the command, signals them, and proves that none is left.
//!
//! A scan classifies every process as a descendant, as unrelated, or as uncertain. A process
//! inherits the class of its parent. An orphan needs other [evidence](super::lineage), or must have
//! been classified by an earlier scan.
//!
//! # Invariants
//!
//! - Only descendants in `rmctl`'s session are signaled. A process that called `setsid` has
//!   detached on purpose. The watchdog of a nested `rmctl` is spared, because it has its own proof
//!   to make.
//! - Sending `SIGKILL` proves nothing, because a process may belong to another user or be inside a
//!   system call. A proof needs a scan in which every live process is unrelated.
//! - A process can fork and exit during a scan. A scan is therefore complete only if the processes
//!   were listed atomically, and if every listed process that has exited was already unrelated or
//!   dead in the previous scan.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nix::unistd::getppid;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::lineage::{CommandLineage, OrphanAdoption};
use super::process_table::{self, ProcessActivity, ProcessEntry};

/// The first argument of a watchdog process.
pub(super) const WATCHDOG: &str = "__watchdog";
/// Minimum pause between two scans of a sweep.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// A tracker of the command's descendants, for use in `rmctl` or in its watchdog.
#[derive(Debug)]
pub(super) struct Descendants {
    lineage: CommandLineage,
    /// This process, which is older than the command.
    own: ProcessEntry,
    /// The result of the latest scan, by process ID.
    known: BTreeMap<i32, (ProcessEntry, Ancestry)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ancestry {
    Descendant,
    Unrelated,
    Uncertain,
}

/// The live processes that may be working under the locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Survivors {
    /// Provably none.
    Absent,
    /// Only processes that must not be signaled, or that cannot be listed.
    Spared,
    /// Processes that can be signaled, or children of a process that exited during the scan.
    Reachable,
}

impl Descendants {
    /// Creates a tracker. Returns `None` if the system's processes cannot be listed.
    pub(super) fn new(lineage: CommandLineage) -> Option<Self> {
        Some(Self {
            lineage,
            own: ProcessEntry::own()?,
            known: BTreeMap::new(),
        })
    }

    /// Classifies the current processes, so that later scans recognize them.
    pub(super) fn observe(&mut self) {
        if let Some(ids) = process_table::list() {
            self.scan(&ids);
        }
    }

    /// Sends `signal` once to the descendants outside `group`, the command's process group.
    pub(super) fn signal_other_groups(&mut self, group: Option<Pid>, signal: Signal) {
        self.observe();
        let mut skipped: BTreeSet<_> = group.iter().map(|it| it.as_raw_pid()).collect();
        skipped.extend(self.nested_commands());
        self.send(signal, skipped);
    }

    /// Kills the descendants that can be reached, and returns the survivors before that signal.
    pub(super) fn kill(&mut self) -> Survivors {
        // A scan takes time, which the known processes must not get.
        self.send(Signal::KILL, BTreeSet::new());
        let survivors = self.survivors();
        self.send(Signal::KILL, BTreeSet::new());
        survivors
    }

    /// Scans the processes and returns the survivors.
    pub(super) fn survivors(&mut self) -> Survivors {
        let ids = process_table::list_atomically();
        let may_omit = ids.is_none() || process_table::may_hide_processes();
        let ids = ids.or_else(process_table::list);
        let is_complete = ids.is_some_and(|ids| self.scan(&ids));
        // A watchdog does no work under the locks. Two unrelated watchdogs would otherwise wait for
        // each other.
        let may_work = |(process, kinship): &(ProcessEntry, Ancestry)| match kinship {
            _ if process.activity == ProcessActivity::Dead => false,
            Ancestry::Descendant => true,
            Ancestry::Unrelated => false,
            Ancestry::Uncertain => !is_watchdog(process),
        };
        let is_alive = |it: &ProcessEntry| it.activity != ProcessActivity::Dead;
        if !is_complete || self.reachable().any(is_alive) {
            Survivors::Reachable
        } else if may_omit || self.known.values().any(may_work) {
            Survivors::Spared
        } else {
            Survivors::Absent
        }
    }

    /// Classifies the processes in `ids`. Returns `false` if one of them may have left behind a
    /// descendant that is not in `ids`.
    fn scan(&mut self, ids: &[i32]) -> bool {
        let reaper = self.reaper();
        // New processes are the most likely to exit, so read them first.
        let entries = ids.iter().rev().filter_map(|id| ProcessEntry::read(*id));
        let mut processes: Vec<_> = entries.collect();
        processes.sort_unstable_by_key(|it| (it.started, it.id));
        let reaper = reaper.filter(|_| self.reaper() == reaper);
        let previous = self.classify(&processes, reaper, ProcessEntry::file_lock_limit);
        let is_settled = |(process, kinship): &(ProcessEntry, Ancestry)| {
            *kinship == Ancestry::Unrelated || process.activity == ProcessActivity::Dead
        };
        ids.iter()
            .all(|id| match (self.known.get(id), previous.get(id)) {
                (Some((now, kinship)), before) => {
                    now.activity != ProcessActivity::Dead
                        || *kinship == Ancestry::Unrelated
                        || before.is_some_and(|it| it.0.started == now.started && is_settled(it))
                }
                (None, before) => before.is_some_and(is_settled),
            })
    }

    /// Returns the process that adopts the command's orphans, unless it is unknown or exiting. The
    /// watchdog is adopted by the same process.
    fn reaper(&self) -> Option<i32> {
        if self.lineage.adoption == OrphanAdoption::Unsupported {
            return None;
        }
        if self.own.id == self.lineage.rmctl {
            return Some(self.own.id);
        }
        let parent = ProcessEntry::read(getppid().as_raw())?;
        match parent.activity {
            ProcessActivity::Running | ProcessActivity::Stopped => Some(parent.id),
            ProcessActivity::Exiting | ProcessActivity::Dead => None,
        }
    }

    /// Classifies `processes`, which are sorted by age. Returns the previous classification.
    fn classify(
        &mut self,
        processes: &[ProcessEntry],
        reaper: Option<i32>,
        limit_of: impl Fn(&ProcessEntry) -> Option<u64>,
    ) -> BTreeMap<i32, (ProcessEntry, Ancestry)> {
        let previous = std::mem::take(&mut self.known);
        let (mut other_groups, mut other_sessions) = (BTreeSet::new(), BTreeSet::new());
        for process in processes {
            let before = previous.get(&process.id);
            let before = before.filter(|(it, _)| it.started == process.started);
            let kinship = match before {
                Some((_, kinship)) if *kinship != Ancestry::Uncertain => *kinship,
                _ => match self.by_ancestry(process, reaper) {
                    Some(kinship) => kinship,
                    None if limit_of(process).is_some_and(|it| self.lineage.is_marker(it)) => {
                        Ancestry::Descendant
                    }
                    // A descendant cannot join another session, and has no reason to join an
                    // unrelated group.
                    None if other_groups.contains(&process.group)
                        || other_sessions.contains(&process.session) =>
                    {
                        Ancestry::Unrelated
                    }
                    None => Ancestry::Uncertain,
                },
            };
            if kinship == Ancestry::Unrelated {
                other_groups.insert(process.group);
                other_sessions.extend(Some(process.session).filter(|it| *it != self.own.session));
            }
            self.known.insert(process.id, (*process, kinship));
        }
        previous
    }

    /// Classifies a process by its age and its parent, if they are conclusive.
    fn by_ancestry(&self, process: &ProcessEntry, reaper: Option<i32>) -> Option<Ancestry> {
        let is_older = process.started < self.own.started || process.id == self.own.id;
        // A parent of 0 is outside this PID namespace.
        if is_older || process.parent == 0 || Some(process.id) == reaper {
            return Some(Ancestry::Unrelated);
        }
        if reaper == Some(process.parent) {
            let is_adopted = process.parent == self.lineage.rmctl
                && self.lineage.adoption == OrphanAdoption::Exclusive;
            return is_adopted.then_some(Ancestry::Descendant);
        }
        match self.known.get(&process.parent)?.1 {
            Ancestry::Descendant => Some(Ancestry::Descendant),
            Ancestry::Unrelated => reaper.and(Some(Ancestry::Unrelated)),
            Ancestry::Uncertain => None,
        }
    }

    fn with_kinship(&self, kinship: Ancestry) -> impl Iterator<Item = &ProcessEntry> {
        let matching = self.known.values().filter(move |it| it.1 == kinship);
        matching.map(|(process, _)| process)
    }

    /// Returns the descendants that may be signaled.
    fn reachable(&self) -> impl Iterator<Item = &ProcessEntry> {
        self.with_kinship(Ancestry::Descendant)
            .filter(|it| it.session == self.own.session && !is_watchdog(it))
    }

    /// Returns the process groups to which a nested `rmctl` forwards its signals.
    fn nested_commands(&self) -> impl Iterator<Item = i32> {
        let all = || self.with_kinship(Ancestry::Descendant);
        all()
            .filter(|it| is_watchdog(it))
            .filter_map(move |watchdog| {
                let rmctl = all().find(|it| it.id == watchdog.parent)?;
                let age = |it: &ProcessEntry| (it.started, it.id);
                // The command is the next child after the watchdog. Later children are adopted.
                let younger = all().filter(|it| it.parent == rmctl.id && age(it) > age(watchdog));
                let command = younger.min_by_key(|it| age(it))?;
                (rmctl.activity == ProcessActivity::Running).then_some(command.id)
            })
    }

    /// Signals the reachable descendants, except for the process groups in `skipped`.
    ///
    /// A signal to a group also reaches the children that its members are forking.
    fn send(&self, signal: Signal, mut skipped: BTreeSet<i32>) {
        let unrelated = self.with_kinship(Ancestry::Unrelated);
        let shared_groups: BTreeSet<_> = unrelated.map(|it| it.group).collect();
        for process in self.reachable() {
            if skipped.contains(&process.group) || !process.is_current() {
                continue;
            }
            // Ignore errors, because the process may have exited or may belong to another user.
            if process.group > 1 && !shared_groups.contains(&process.group) {
                skipped.insert(process.group);
                let _ = Pid::from_raw(process.group).map(|it| kill_process_group(it, signal));
            } else {
                let _ = Pid::from_raw(process.id).map(|it| kill_process(it, signal));
            }
        }
    }
}

/// Returns the pause before the next scan of a sweep that has lasted for `elapsed`.
pub(super) fn sweep_pause(elapsed: Duration) -> Duration {
    PAUSE_MIN.max(elapsed / 8)
}

fn is_watchdog(process: &ProcessEntry) -> bool {
    let start = format!("rmctl\0{WATCHDOG}\0");
    process.id == process.group && process.command_line().starts_with(start.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::Ancestry::{Descendant, Uncertain, Unrelated};
    use super::*;

    const INIT: i32 = 1;
    const RMCTL: i32 = 10;

    /// Returns the leader of a group in `rmctl`'s session. Its start time equals its ID.
    fn process(id: i32, parent: i32) -> ProcessEntry {
        ProcessEntry {
            id,
            started: id.cast_unsigned().into(),
            parent,
            group: id,
            session: INIT,
            activity: ProcessActivity::Running,
        }
    }

    fn watchdog(adoption: OrphanAdoption) -> Descendants {
        let mut lineage = CommandLineage::new();
        (lineage.rmctl, lineage.adoption) = (RMCTL, adoption);
        let (own, known) = (process(11, RMCTL), BTreeMap::new());
        Descendants {
            lineage,
            own,
            known,
        }
    }

    /// Classifies a process that has no marker.
    fn kinship(tracker: &mut Descendants, reaper: Option<i32>, it: ProcessEntry) -> Ancestry {
        tracker.classify(
            &[process(INIT, 0), process(RMCTL, INIT), it],
            reaper,
            |_| None,
        );
        tracker.known[&it.id].1
    }

    #[test]
    fn a_new_orphan_is_unrelated_only_while_rmctl_adopts() {
        for (reaper, expected) in [
            (Some(RMCTL), Unrelated),
            (Some(INIT), Uncertain),
            (None, Uncertain),
        ] {
            let tracker = &mut watchdog(OrphanAdoption::Exclusive);
            assert_eq!(kinship(tracker, reaper, process(20, INIT)), expected);
        }
    }

    #[test]
    fn adoption_is_no_evidence_if_rmctl_has_other_children() {
        let tracker = &mut watchdog(OrphanAdoption::Shared);
        assert_eq!(kinship(tracker, Some(RMCTL), process(20, RMCTL)), Uncertain);
    }

    #[test]
    fn a_descendant_is_remembered_until_its_id_is_reused() {
        let tracker = &mut watchdog(OrphanAdoption::Exclusive);
        assert_eq!(
            kinship(tracker, Some(RMCTL), process(20, RMCTL)),
            Descendant
        );
        let mut orphan = process(20, INIT);
        assert_eq!(kinship(tracker, Some(INIT), orphan), Descendant);
        orphan.started += 1;
        assert_eq!(kinship(tracker, Some(INIT), orphan), Uncertain);
    }
}
