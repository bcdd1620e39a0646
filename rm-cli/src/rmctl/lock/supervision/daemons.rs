//! Recognizes the daemons among the command's descendants.
//!
//! `su`, `sudo` and `script` run a job in a new session and wait for it. A daemon also has its own
//! session, but no process of the command waits for it. A session is *detached* if a keeper has
//! adopted its leader. If the leader's own parent has reaped it instead, the session is detached
//! once its adopted processes have closed the [marker](super::marker). The only other detached
//! sessions are those of [`setsid JOB &`](classify_child_of_shell). The session of the command's
//! first process is never detached.
//!
//! A signal can kill a job's parent, after which the job looks detached. A session is therefore a
//! daemon only if two consecutive walks find it detached before any stop has begun. A command may
//! also survive a signal. The sessions that are work just after that signal remain work, and only
//! later sessions can become daemons.
//!
//! Once the command has succeeded, its caller waits for the search. The walks are then more
//! frequent, unless there is an attached session that a signal could detach.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rustix::process::getpid;
use rustix::time::{ClockId, clock_gettime};

use super::marker::Marker;
use super::process_table::{
    ProcessTable, group_exists, has_foreground_signals, ignores_sigint, is_alive, is_keeper,
    is_shell, pipes_of, session_of, sleep_count, wait_channel,
};

/// Maximum number of daemons. Further sessions count as work.
pub(super) const DAEMONS_MAX: usize = 4096;
/// The usual pause between two walks.
const WALK_PAUSE: Duration = Duration::from_millis(250);
/// The first pause after the command has succeeded. It doubles up to [`WALK_PAUSE`].
const WALK_PAUSE_MIN: Duration = Duration::from_millis(1);
/// Minimum ratio of a pause to the CPU time of a walk, which limits the cost for a large tree.
const WALK_PAUSE_FACTOR: u32 = 50;
/// Number of walks after a signal whose sessions remain work.
const WALKS_AFTER_SIGNAL: u8 = 4;

/// The periodic search for daemons.
#[derive(Debug)]
pub(super) struct DaemonSearch {
    next_walk: Instant,
    /// The pause after the next walk, if that walk is cheap.
    next_pause: Duration,
    /// Whether the latest walk found a session that is work.
    has_attached_session: bool,
    /// The sessions that the latest walk found detached.
    candidates: BTreeSet<i32>,
    /// The sessions that a signal may have detached. None is removed, because a walk can miss one.
    interrupted: BTreeSet<i32>,
    /// The number of further walks that add to `interrupted`.
    walks_after_signal: u8,
    /// The adopted processes that have exited, and whose sessions may still exist.
    exited_orphans: BTreeSet<i32>,
    /// `None` under `--close`, which passes no descriptor to the command.
    marker: Option<Marker>,
}

/// What a walk has found out about a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evidence {
    Detached,
    /// A shell waits for its background jobs, which include the session's leader.
    Awaited,
    /// The session has no leader, and one of its processes has the marker.
    Marked,
    Inconclusive,
}

impl DaemonSearch {
    pub(super) fn new(marker: Option<Marker>) -> Self {
        Self {
            next_walk: Instant::now() + WALK_PAUSE,
            next_pause: WALK_PAUSE,
            has_attached_session: false,
            candidates: BTreeSet::new(),
            interrupted: BTreeSet::new(),
            walks_after_signal: 0,
            exited_orphans: BTreeSet::new(),
            marker,
        }
    }

    /// Records that the keeper has reaped an adopted process, which may have led a session.
    pub(super) fn on_orphan_exit(&mut self, id: i32) {
        self.exited_orphans.insert(id);
    }

    /// Records that the command has received a signal that may end it.
    pub(super) fn on_signal(&mut self) {
        self.walks_after_signal = WALKS_AFTER_SIGNAL;
        self.next_pause = WALK_PAUSE;
    }

    /// Records that the command has succeeded.
    pub(super) fn on_success(&mut self) {
        if !self.has_attached_session && self.walks_after_signal == 0 {
            self.next_walk = Instant::now();
            self.next_pause = WALK_PAUSE_MIN;
        }
    }

    /// Returns the time until the next walk is due.
    pub(super) fn pause(&self) -> Duration {
        self.next_walk.saturating_duration_since(Instant::now())
    }

    /// Walks the descendants if that is due, and removes the `daemons` that have ended or have
    /// become work. Returns the other sessions that qualify as daemons.
    pub(super) fn run(&mut self, command: i32, daemons: &mut BTreeSet<i32>) -> Vec<i32> {
        if !self.pause().is_zero() {
            return Vec::new();
        }
        let cpu_before = cpu_time();
        let found = self.walk(command);
        let cost = cpu_time().saturating_sub(cpu_before);
        self.schedule(&found, cost);

        let sessions_with = |wanted: Evidence| -> BTreeSet<i32> {
            let matching = found.iter().filter(|(_, evidence)| *evidence == wanted);
            matching.map(|(session, _)| *session).collect()
        };
        let detached = &sessions_with(Evidence::Detached) - &sessions_with(Evidence::Marked);
        let awaited = sessions_with(Evidence::Awaited);

        // The ID of a session that has ended can be reused for work. A walk can miss a session, so
        // its leader's process group is checked too.
        let exists = |session: &i32| detached.contains(session) || group_exists(*session);
        daemons.retain(|session| exists(session) && !awaited.contains(session));
        self.exited_orphans.retain(exists);

        if self.walks_after_signal > 0 {
            self.walks_after_signal -= 1;
            let sessions = found.iter().map(|(session, _)| *session);
            let work = sessions.filter(|session| !daemons.contains(session));
            self.interrupted.extend(work);
        }

        let detached = &detached - &self.interrupted;
        let confirmed = detached.intersection(&self.candidates).copied();
        let new = confirmed.filter(|session| !daemons.contains(session));
        let new = new.take(DAEMONS_MAX - daemons.len()).collect();
        self.candidates = detached;
        new
    }

    /// Sets the time of the next walk, after one that has taken the CPU time `cost`.
    fn schedule(&mut self, found: &[(i32, Evidence)], cost: Duration) {
        self.has_attached_session = found.iter().any(|(_, it)| *it != Evidence::Detached);
        if self.has_attached_session {
            self.next_pause = WALK_PAUSE;
        }

        // The short pauses are too few to need the limit on their cost.
        let pause = match self.next_pause {
            WALK_PAUSE => WALK_PAUSE.max(cost * WALK_PAUSE_FACTOR),
            short => short,
        };
        self.next_walk = Instant::now() + pause;
        self.next_pause = WALK_PAUSE.min(self.next_pause * 2);
    }

    /// Returns the evidence for each descendant whose session differs from its parent's.
    fn walk(&self, command: i32) -> Vec<(i32, Evidence)> {
        let table = ProcessTable::read();
        let root = getpid().as_raw_pid();
        let mut found = Vec::new();
        let mut parents = vec![root];
        while let Some(parent) = parents.pop() {
            for child in table.children(parent).unwrap_or_default() {
                let (Some(session), Some(parent_session)) = (session_of(child), session_of(parent))
                else {
                    continue;
                };
                if session == parent_session || session == command {
                    parents.push(child);
                    continue;
                }

                let is_adopted = parent == root || is_keeper(parent);
                let evidence = if is_adopted {
                    self.classify_orphan(child, session)
                } else {
                    classify_child_of_shell(&table, child, parent).unwrap_or(Evidence::Inconclusive)
                };

                found.push((session, evidence));
                if evidence != Evidence::Detached || self.interrupted.contains(&session) {
                    parents.push(child);
                }
            }
        }
        found
    }

    /// Returns the evidence that the adopted process `id` gives for its `session`.
    fn classify_orphan(&self, id: i32, session: i32) -> Evidence {
        if id == session || self.exited_orphans.contains(&session) {
            Evidence::Detached
        } else if is_alive(session) {
            Evidence::Inconclusive
        } else if self
            .marker
            .as_ref()
            .is_some_and(|marker| marker.may_be_open_in(id))
        {
            Evidence::Marked
        } else {
            Evidence::Detached
        }
    }
}

/// Recognizes `setsid JOB &`, which starts a job that must survive.
///
/// The session of `leader` is detached if `shell` has started it with `&`, and is not in `wait`.
/// State that both processes have inherited is no evidence. Returns `None` if there is no evidence,
/// or if any of it cannot be read.
fn classify_child_of_shell(table: &ProcessTable, leader: i32, shell: i32) -> Option<Evidence> {
    if !is_shell(shell)? || session_of(leader)? != leader {
        return None;
    }

    // Bash blocks in the same call for `wait` and for a foreground command. Only the latter gives
    // it a foreground child, which is younger than the job.
    let sleeps = sleep_count(shell)?;
    let shell_ignores_sigint = ignores_sigint(shell)?;
    let channel = wait_channel(shell)?;
    let children = table.children(shell)?.into_iter();
    let mut younger = children.skip_while(|child| *child != leader);
    let calls = ["do_wait", "wait4", "sigsuspend"];
    let waits_for_children = calls.iter().any(|call| channel.contains(call));
    let is_in_wait = waits_for_children && !younger.any(|child| is_foreground(child, shell));

    // These observations belong together only if the shell has slept through all of them.
    if sleep_count(shell)? != sleeps {
        return None;
    }
    if is_in_wait {
        return Some(Evidence::Awaited);
    }

    // `&` makes the job ignore SIGINT. A job can also do that by itself, so one that the shell has
    // put into a pipeline or a command substitution does not qualify.
    let is_background = ignores_sigint(leader)?
        && !shell_ignores_sigint
        && pipes_of(leader)?.is_subset(&pipes_of(shell)?);
    is_background.then_some(Evidence::Detached)
}

/// Returns `true` if it is evident that `shell` has started `child` without `&`.
fn is_foreground(child: i32, shell: i32) -> bool {
    // `&` makes a child ignore SIGINT and SIGQUIT. A program such as `timeout` replaces both actions,
    // which leaves no evidence.
    has_foreground_signals(child) && session_of(child) == session_of(shell)
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
