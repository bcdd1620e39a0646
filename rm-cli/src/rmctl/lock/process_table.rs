//! The system's processes, as Linux's `/proc` lists them.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

/// The first argument of a watchdog process.
pub(super) const WATCHDOG: &str = "__watchdog";
/// Maximum number of attempts to list the processes while none of them forks.
const LISTINGS_MAX: usize = 16;
/// The kernel's flag for a thread that has begun to exit.
const PF_EXITING: u64 = 4;
/// The bit of SIGINT in a signal mask.
const SIGINT_BIT: u64 = 2;
/// The file names of common shells.
const SHELLS: [&str; 8] = ["sh", "ash", "bash", "busybox", "dash", "ksh", "mksh", "zsh"];

/// The state of one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ProcessEntry {
    pub(super) id: i32,
    /// The start time in clock ticks since boot. It distinguishes processes that reuse an ID.
    pub(super) started: u64,
    pub(super) parent: i32,
    pub(super) group: i32,
    pub(super) session: i32,
    pub(super) activity: ProcessActivity,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProcessActivity {
    Running,
    Stopped,
    /// The main thread has begun to exit. Other threads may still be running.
    Exiting,
    /// All threads have exited, and the process has not been reaped.
    Dead,
}

impl ProcessEntry {
    /// Reads the state of a process. Returns `None` if the process does not exist.
    pub(super) fn read(id: i32) -> Option<Self> {
        Self::parse(id, &read_text(&format!("/proc/{id}/stat"))?)
    }

    /// Reads the state of this process. Returns `None` if `/proc` is missing, or if it belongs to
    /// another PID namespace, whose IDs are meaningless here.
    pub(super) fn own() -> Option<Self> {
        let (id, status) = (std::process::id(), read_text("/proc/self/status")?);
        let ids = field(&status, "NSpid:").or_else(|| field(&status, "Pid:"))?;
        Self::read(id.cast_signed()).filter(|_| ids == id.to_string())
    }

    fn parse(id: i32, stat: &str) -> Option<Self> {
        let text = stat_fields(stat)?;
        let activity = match text(3)? {
            "Z" | "X" if text(20)? == "1" => ProcessActivity::Dead,
            _ if text(9)?.parse::<u64>().ok()? & PF_EXITING != 0 => ProcessActivity::Exiting,
            "T" | "t" => ProcessActivity::Stopped,
            _ => ProcessActivity::Running,
        };
        Some(Self {
            id,
            started: text(22)?.parse().ok()?,
            parent: text(4)?.parse().ok()?,
            group: text(5)?.parse().ok()?,
            session: text(6)?.parse().ok()?,
            activity,
        })
    }

    /// Returns `true` if the process still exists and is in the same process group.
    pub(super) fn is_current(&self) -> bool {
        Self::read(self.id).is_some_and(|it| (it.started, it.group) == (self.started, self.group))
    }

    /// Returns the soft limit on file locks, unless it is infinite.
    pub(super) fn file_lock_limit(&self) -> Option<u64> {
        let limits = read_text(&format!("/proc/{}/limits", self.id))?;
        let mut values = field(&limits, "Max file locks")?.split(' ');
        values.next()?.parse().ok()
    }

    /// Returns `true` if the process is the watchdog of any `rmctl`.
    pub(super) fn is_watchdog(&self) -> bool {
        let start = format!("rmctl\0{WATCHDOG}\0");
        let arguments = || fs::read(format!("/proc/{}/cmdline", self.id)).unwrap_or_default();
        self.id == self.group && arguments().starts_with(start.as_bytes())
    }

    /// Returns `true` if `parent` appears to be a script that has started this process with `&`.
    ///
    /// Such a job ignores SIGINT and reads from `/dev/null`, unless the job has changed that.
    pub(super) fn resembles_background_job(&self, parent: &Self) -> bool {
        let stat = read_text(&format!("/proc/{}/stat", self.id)).unwrap_or_default();
        let Some(text) = stat_fields(&stat) else {
            return false;
        };
        let has_terminal = text(7) != Some("0");
        let ignored_signals = text(33).and_then(|mask| mask.parse::<u64>().ok());
        let ignores_sigint = ignored_signals.is_some_and(|mask| mask & SIGINT_BIT != 0);

        let link = |id: i32, name: &str| fs::read_link(format!("/proc/{id}/{name}"));
        let has_no_input = link(self.id, "fd/0").is_ok_and(|file| file == Path::new("/dev/null"));
        let is_in_script = match link(parent.id, "exe") {
            Ok(program) => SHELLS.iter().any(|shell| program.ends_with(shell)),
            // A parent that is exiting may have been a shell.
            Err(error) => error.kind() == ErrorKind::NotFound,
        };

        !has_terminal && (ignores_sigint || (is_in_script && has_no_input))
    }

    /// Returns `true` if the process is blocked until a child exits, and has no child in its own
    /// session.
    pub(super) fn waits_only_for_other_sessions(&self) -> bool {
        let read = |name: &str| read_text(&format!("/proc/{}/{name}", self.id));
        let sleep_count = || field(&read("status")?, "voluntary_ctxt_switches:").map(str::to_owned);
        // The `wait` command of Dash and Zsh blocks in `sigsuspend`.
        let is_wait = |call: String| call.contains("do_wait") || call.contains("sigsuspend");
        let is_waiting = || read("wchan").is_some_and(is_wait);

        let sleeps_before = sleep_count();
        if !is_waiting() {
            return false;
        }

        let ids = list().unwrap_or_default();
        let mut processes = ids.into_iter().rev().filter_map(Self::read);
        let has_local_child =
            processes.any(|other| other.parent == self.id && other.session == self.session);

        // If the process woke up during the listing, it may now wait for an unlisted child.
        !has_local_child && is_waiting() && sleep_count() == sleeps_before
    }
}

/// Returns a function that looks up the fields of a `stat` file by their numbers in proc(5).
fn stat_fields<'a>(stat: &'a str) -> Option<impl Fn(usize) -> Option<&'a str>> {
    // The name, which is the second field, may contain any character.
    let fields: Vec<_> = stat.rsplit_once(") ")?.1.split(' ').collect();
    Some(move |number: usize| fields.get(number - 3).copied())
}

/// Lists the process IDs in ascending order. A process that forks and exits meanwhile can be
/// missing together with its child.
pub(super) fn list() -> Option<Vec<i32>> {
    let mut ids = Vec::new();
    for entry in fs::read_dir("/proc").ok()? {
        let name = entry.ok()?.file_name();
        ids.extend(name.to_str().and_then(|it| it.parse::<i32>().ok()));
    }
    Some(ids)
}

/// Lists the IDs of all processes that existed at one instant. Returns `None` if that fails.
pub(super) fn list_atomically() -> Option<Vec<i32>> {
    for _ in 0..LISTINGS_MAX {
        let (forks, ids) = (fork_count()?, list()?);
        if fork_count()? == forks {
            return Some(ids);
        }
    }
    None
}

/// Returns `true` if `/proc` may omit the processes of other users.
pub(super) fn may_hide_processes() -> bool {
    !shows_all_processes(&read_text("/proc/self/mounts").unwrap_or_default())
}

fn shows_all_processes(mounts: &str) -> bool {
    let mut of_proc = mounts
        .lines()
        .filter(|it| it.contains(" /proc proc "))
        .peekable();
    of_proc.peek().is_some() && of_proc.all(|mount| !mount.contains("hidepid="))
}

/// Returns the number of forks since boot. Some sandboxes always report zero.
fn fork_count() -> Option<u64> {
    let count = field(&read_text("/proc/stat")?, "processes ")?.parse();
    count.ok().filter(|count| *count > 0)
}

fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines()
        .find_map(|line| line.strip_prefix(name))
        .map(str::trim)
}

/// Reads a file that may contain names that are not UTF-8.
fn read_text(path: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn activity(name: &str, state: char, flags: u64, threads: u32) -> ProcessActivity {
        let stat =
            format!("7 ({name}) {state} 1 7 7 0 -1 {flags} 0 0 0 0 0 0 0 0 20 0 {threads} 0 9");
        ProcessEntry::parse(7, &stat).unwrap().activity
    }

    #[test]
    fn zombie_leader_with_a_live_thread_is_alive() {
        assert_eq!(activity("a", 'Z', PF_EXITING, 1), ProcessActivity::Dead);
        assert_eq!(activity("a", 'Z', PF_EXITING, 2), ProcessActivity::Exiting);
        assert_eq!(activity("a) Z 1", 'D', 0, 1), ProcessActivity::Running);
    }

    #[test]
    fn scan_is_not_trusted_if_processes_may_be_hidden() {
        assert!(shows_all_processes("proc /proc proc rw 0 0\n"));
        assert!(!shows_all_processes(
            "proc /proc proc rw,hidepid=invisible 0 0\n"
        ));
        assert!(!shows_all_processes(""));
    }
}
