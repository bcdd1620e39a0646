//! Proof that a process group has no live member, from Linux's `/proc`.
//!
//! Sending `SIGKILL` proves nothing. A member may belong to another user, or may still be inside a
//! system call. The group is dead in either of two cases:
//!
//! - The kernel reports that the group does not exist.
//! - Only zombies are left, which an init process may take seconds to reap. The scan counts only if
//!   `/proc` hides no process, and if no process forked during the scan. Otherwise a member could
//!   have created an unlisted child and then exited.
//!
//! A nested `rmctl lock` runs its command in another group. Its watchdog lives until that group is
//! dead, so that watchdog counts as a member of the enclosing group.

use std::time::{Duration, Instant};
use std::{fs, thread};

use nix::unistd::{self, getpgid, getsid};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process_group};

/// Maximum time to wait for a group to die.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Maximum duration of a successful proof. It is well below [`WAIT_MAX`], so that the timeout of a
/// nested watchdog is not mistaken for the death of that watchdog's group.
const PROOF_MAX: Duration = Duration::from_secs(15);
/// Minimum pause between two checks. The pause grows with the time that has passed.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// Waits until `group` has no live member. Returns `false` if that cannot be proved.
///
/// `nested` is the end of the command line of a watchdog that a member has started.
pub(super) fn wait_until_dead(group: Pid, nested: &[u8]) -> bool {
    let read = |path| read_text(path).unwrap_or_default();
    // The IDs in `/proc` are meaningless if it belongs to another PID namespace.
    if field(&read("/proc/self/status"), "NSpid:") != Some(&std::process::id().to_string()) {
        return false;
    }
    let is_visible = shows_all_processes(&read("/proc/self/mounts"));
    let started = Instant::now();
    while started.elapsed() < WAIT_MAX {
        let is_dead = test_kill_process_group(group) == Err(Errno::SRCH)
            || (is_visible && has_only_zombies(group));
        if is_dead && all_processes(|id| !is_nested_watchdog(id, nested)) {
            return started.elapsed() < PROOF_MAX;
        }
        thread::sleep(PAUSE_MIN.max(started.elapsed() / 8));
    }
    false
}

fn has_only_zombies(group: Pid) -> bool {
    let is_harmless = |id| match getpgid(Some(id)) {
        Ok(other) if other.as_raw() != group.as_raw_pid() => true,
        Ok(_) => read_text(&format!("/proc/{id}/status")).is_some_and(|it| is_zombie(&it)),
        Err(error) => error == nix::Error::ESRCH,
    };
    let forks = fork_count();
    forks.is_some() && all_processes(is_harmless) && fork_count() == forks
}

fn is_nested_watchdog(id: unistd::Pid, nested: &[u8]) -> bool {
    // Reading a command line can block, so read only those of this session's group leaders.
    getpgid(Some(id)) == Ok(id)
        && getsid(Some(id)) == getsid(None)
        && fs::read(format!("/proc/{id}/cmdline")).is_ok_and(|line| line.ends_with(nested))
}

/// Returns `true` if the processes can be listed and each of them satisfies `check`.
fn all_processes(check: impl Fn(unistd::Pid) -> bool) -> bool {
    let passes = |entry: fs::DirEntry| {
        let id = entry.file_name().to_str().and_then(|it| it.parse().ok());
        id.map(unistd::Pid::from_raw).is_none_or(&check)
    };
    fs::read_dir("/proc").is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(passes)))
}

/// Returns the number of forks since boot. Some sandboxes always report zero.
fn fork_count() -> Option<u64> {
    let count = field(&read_text("/proc/stat")?, "processes ")?.parse();
    count.ok().filter(|count| *count > 0)
}

/// Returns `true` if all threads have exited. The state describes only the main thread.
fn is_zombie(status: &str) -> bool {
    field(status, "State:").is_some_and(|state| state.starts_with('Z'))
        && field(status, "Threads:") == Some("1")
}

fn shows_all_processes(mounts: &str) -> bool {
    let mut of_proc = mounts
        .lines()
        .filter(|it| it.contains(" /proc proc "))
        .peekable();
    of_proc.peek().is_some() && of_proc.all(|mount| !mount.contains("hidepid="))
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

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::unix::process::CommandExt as _;
    use std::process::Command;

    use rm_test_support::process::{ChildGuard, pid};

    use super::*;

    #[test]
    fn group_is_dead_once_its_last_member_is_a_zombie() {
        let member = ChildGuard::spawn(Command::new("sleep").arg("1000").process_group(0));
        let mut member = member.unwrap();
        assert!(!has_only_zombies(pid(&member)));
        member.kill().unwrap();
        let is_visible = shows_all_processes(&read_text("/proc/self/mounts").unwrap());
        assert_eq!(wait_until_dead(pid(&member), b"\0none\0"), is_visible);
    }

    #[test]
    fn zombie_leader_with_a_live_thread_is_alive() {
        assert!(is_zombie("State:\tZ (zombie)\nThreads:\t1\n"));
        assert!(!is_zombie("State:\tZ (zombie)\nThreads:\t2\n"));
        assert!(!is_zombie(
            "Name:\tState: Z\nState:\tD (disk sleep)\nThreads:\t1\n"
        ));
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
