//! Finds the descendants of the command, signals them, and proves that none is left.
//!
//! A scan classifies every process as a descendant, as unrelated, or as uncertain. A process
//! inherits the class of its parent. An orphan needs other [evidence](super::lineage), or must have
//! been classified by an earlier scan.
//!
//! # Invariants
//!
//! - Only descendants in [attached sessions](super::sessions) are signaled. The watchdog of a
//!   nested `rmctl` is spared, because it has its own proof to make.
//! - Sending `SIGKILL` proves nothing, because a process may belong to another user or be inside a
//!   system call. A proof needs a scan in which every live process is unrelated.
//! - A process can fork and exit during a scan. A scan is therefore complete only if the processes
//!   were listed atomically, and if every listed process that has exited was already unrelated or
//!   dead in the previous scan.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use nix::unistd::getppid;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::lineage::{CommandLineage, OrphanAdoption};
use super::process_table::{self, ProcessActivity, ProcessEntry};
use super::sessions::AttachedSessions;
use crate::host::lease_watch::CHECK_INTERVAL_MAX;

/// Ratio of the pause between two routine scans to the duration of a scan.
const SCAN_PAUSE_FACTOR: u32 = 400;
/// Maximum pause between two routine scans.
const SCAN_PAUSE_MAX: Duration = Duration::from_secs(10);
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
    sessions: AttachedSessions,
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
        let own = ProcessEntry::own()?;
        Some(Self {
            lineage,
            own,
            known: BTreeMap::new(),
            sessions: AttachedSessions::new(own.session),
        })
    }

    /// Classifies the current processes, so that later scans recognize them.
    fn observe(&mut self) {
        if let Some(ids) = process_table::list() {
            self.scan(&ids);
        }
    }

    /// Records the sessions that the command waits for now. Call this before signaling the command,
    /// because the signal may kill the waiting processes.
    pub(super) fn prepare_signal(&mut self) {
        self.observe();
        self.sessions.retain();
    }

    /// Records the sessions that the command waited for in the latest scan. Call this if the
    /// command may have received a signal from elsewhere.
    pub(super) fn retain_sessions(&mut self) {
        self.sessions.retain();
    }

    /// Returns the retained sessions that still have processes.
    pub(super) fn retained_sessions(&self) -> BTreeSet<i32> {
        let descendants = self.with_kinship(Ancestry::Descendant);
        descendants
            .map(|process| process.session)
            .filter(|session| self.sessions.is_retained(*session))
            .collect()
    }

    /// Adds the retained sessions of another tracker.
    pub(super) fn adopt_sessions(&mut self, sessions: &[i32]) {
        let mut has_changed = false;
        for session in sessions {
            has_changed |= self.sessions.insert_retained(*session);
        }

        // The members of these sessions are easiest to recognize while `rmctl` is alive.
        if has_changed {
            self.observe();
        }
    }

    /// Suspends `group` and the known descendants, so that they do no work during the scan that
    /// precedes `SIGKILL`.
    pub(super) fn suspend(&self, group: Option<Pid>) {
        signal_group(group, Signal::STOP);
        self.send(Signal::STOP, BTreeSet::new());
    }

    /// Sends `signal` once to the descendants outside `group`, the command's process group.
    pub(super) fn signal_other_groups(&mut self, group: Option<Pid>, signal: Signal) {
        self.prepare_signal();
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
        self.sessions.retain();

        // A watchdog does no work under the locks. Two unrelated watchdogs would otherwise wait for
        // each other.
        let may_work = |(process, kinship): &(ProcessEntry, Ancestry)| match kinship {
            _ if process.activity == ProcessActivity::Dead => false,
            Ancestry::Descendant => true,
            Ancestry::Unrelated => false,
            Ancestry::Uncertain => !process.is_watchdog(),
        };
        if !is_complete || self.working().next().is_some() {
            Survivors::Reachable
        } else if may_omit || self.known.values().any(may_work) {
            Survivors::Spared
        } else {
            Survivors::Absent
        }
    }

    /// Returns the IDs of the live descendants in attached sessions, as of the latest scan.
    pub(super) fn working(&self) -> impl Iterator<Item = i32> {
        self.reachable()
            .filter(|process| process.activity != ProcessActivity::Dead)
            .map(|process| process.id)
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

        processes.retain(|process| self.known[&process.id].1 == Ancestry::Descendant);
        self.sessions.update(&processes);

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
            .filter(|process| self.sessions.contains(process.session) && !process.is_watchdog())
    }

    /// Returns the process groups to which a nested `rmctl` forwards its signals.
    fn nested_commands(&self) -> impl Iterator<Item = i32> {
        let all = || self.with_kinship(Ancestry::Descendant);
        all()
            .filter(|process| process.is_watchdog())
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

/// The schedule of the routine scans, which record the state before a process dies unexpectedly.
///
/// Scans are frequent at first, because a command usually starts its jobs early.
#[derive(Debug)]
pub(super) struct ScanSchedule {
    next: Instant,
    /// The upper limit of the next pause, which doubles with each scan.
    pause_limit: Duration,
}

impl ScanSchedule {
    pub(super) fn new() -> Self {
        Self {
            next: Instant::now() + CHECK_INTERVAL_MAX,
            pause_limit: CHECK_INTERVAL_MAX,
        }
    }

    /// Scans the processes if a scan is due.
    pub(super) fn run(&mut self, descendants: &mut Descendants) {
        let started = Instant::now();
        if started < self.next {
            return;
        }

        descendants.observe();
        self.next = started + self.pause_limit.min(started.elapsed() * SCAN_PAUSE_FACTOR);
        self.pause_limit = SCAN_PAUSE_MAX.min(self.pause_limit * 2);
    }
}

/// Returns the pause before the next scan of a sweep that has lasted for `elapsed`.
pub(super) fn sweep_pause(elapsed: Duration) -> Duration {
    PAUSE_MIN.max(elapsed / 8)
}

/// Signals the command's process group, if there is one.
pub(super) fn signal_group(group: Option<Pid>, signal: Signal) {
    if let Some(group) = group {
        // Ignore errors, because the group may have just exited.
        let _ = kill_process_group(group, signal);
    }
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
            sessions: AttachedSessions::new(own.session),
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
