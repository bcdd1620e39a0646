//! The system's processes, as Linux's `/proc` lists them.

use std::fs;

/// Maximum number of attempts to list the processes while none of them forks.
const LISTINGS_MAX: usize = 16;
/// The kernel's flag for a thread that has begun to exit.
const PF_EXITING: u64 = 4;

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
        // The name may contain any character. The indices are the field numbers of proc(5).
        let fields: Vec<_> = stat.rsplit_once(") ")?.1.split(' ').collect();
        let text = |index: usize| fields.get(index - 3).copied();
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

    /// Returns the arguments, each followed by a zero byte.
    pub(super) fn command_line(&self) -> Vec<u8> {
        fs::read(format!("/proc/{}/cmdline", self.id)).unwrap_or_default()
    }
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
