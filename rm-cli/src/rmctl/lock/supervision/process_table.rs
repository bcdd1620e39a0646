//! The system's processes, as Linux's `/proc` lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use nix::unistd::{self, getpgid, getsid};
use procfs_core::FromRead as _;
use procfs_core::process::{Stat, Status};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process_group};

/// The process name of a keeper.
const KEEPER_NAME: &str = "rm-keeper";
/// The bits of two signals in a mask.
const SIGINT_BIT: u64 = 0b10;
const SIGQUIT_BIT: u64 = 0b100;
/// The kernel's flag `PF_EXITING`.
const EXITING_FLAG: u32 = 0x4;
/// The file names of common shells.
const SHELLS: [&str; 8] = ["sh", "ash", "bash", "busybox", "dash", "ksh", "mksh", "zsh"];

/// Whether `/proc` exists and belongs to this PID namespace. Otherwise, its IDs are meaningless.
static HAS_OWN_PROC: LazyLock<bool> = LazyLock::new(|| {
    let namespace_ids = read_status("/proc/self/status").and_then(|status| status.nspid);
    Stat::from_file("/proc/self/stat").is_ok_and(|stat| stat.pid == unistd::getpid().as_raw())
        && namespace_ids.is_none_or(|ids| ids.len() == 1)
});

/// The source of each process's children.
#[derive(Debug)]
pub(super) enum ProcessTable {
    /// The `children` file of each thread.
    ChildrenFiles,
    /// The parent IDs of all processes, for a kernel without those files.
    ByParent(BTreeMap<i32, Vec<i32>>),
    Unavailable,
}

impl ProcessTable {
    /// Prepares one walk of the processes.
    pub(super) fn read() -> Self {
        if !*HAS_OWN_PROC {
            Self::Unavailable
        } else if Path::new("/proc/thread-self/children").exists() {
            Self::ChildrenFiles
        } else {
            read_parents().map_or(Self::Unavailable, Self::ByParent)
        }
    }

    /// Returns the children of `parent`, or `None` if they cannot be read. The list is complete
    /// only if `parent` reaps no child meanwhile.
    pub(super) fn children(&self, parent: i32) -> Option<Vec<i32>> {
        match self {
            Self::ChildrenFiles => read_children(parent).ok(),
            Self::ByParent(children) => Some(children.get(&parent).cloned().unwrap_or_default()),
            Self::Unavailable => None,
        }
    }
}

fn read_children(parent: i32) -> io::Result<Vec<i32>> {
    let mut children = Vec::new();
    for thread in fs::read_dir(format!("/proc/{parent}/task"))? {
        let ids = read_unless_exited(thread?.path().join("children"))?;
        children.extend(ids.split(' ').filter_map(|id| id.parse::<i32>().ok()));
    }
    Ok(children)
}

/// Groups all processes by their parent. Returns `None` if a process may be missing.
fn read_parents() -> Option<BTreeMap<i32, Vec<i32>>> {
    if read_text("/proc/self/mounts").ok()?.contains("hidepid=") {
        return None;
    }

    let mut children = BTreeMap::<i32, Vec<i32>>::new();
    for entry in fs::read_dir("/proc").ok()? {
        let entry = entry.ok()?;
        let Ok(id) = entry.file_name().to_string_lossy().parse() else {
            continue;
        };
        let text = read_unless_exited(entry.path().join("stat")).ok()?;
        if !text.is_empty() {
            let parent = Stat::from_read(text.as_bytes()).ok()?.ppid;
            children.entry(parent).or_default().push(id);
        }
    }
    Some(children)
}

/// Returns `None` if the process has exited or is hidden.
fn stat_of(id: i32) -> Option<Stat> {
    Stat::from_file(file_of(id, "stat")?).ok()
}

/// Returns `true` if all threads have exited, and the process has not been reaped.
fn is_zombie(stat: &Stat) -> bool {
    stat.state == 'Z' && stat.num_threads == 1
}

pub(super) fn ignores_sigint(id: i32) -> Option<bool> {
    Some(stat_of(id)?.sigignore & SIGINT_BIT != 0)
}

/// Returns `true` if the process does not ignore SIGINT, and does not handle both SIGINT and
/// SIGQUIT.
pub(super) fn has_foreground_signals(id: i32) -> bool {
    let both = SIGINT_BIT | SIGQUIT_BIT;
    stat_of(id).is_some_and(|stat| stat.sigignore & SIGINT_BIT == 0 && stat.sigcatch & both != both)
}

/// Returns how often the process has gone to sleep, or `None` if it is not asleep now.
pub(super) fn sleep_count(id: i32) -> Option<u64> {
    let status = read_status(&file_of(id, "status")?)?;
    let is_asleep = status.state.starts_with('S');
    status.voluntary_ctxt_switches.filter(|_| is_asleep)
}

/// Returns the session of a process. The result is 0 for a session outside this PID namespace.
pub(super) fn session_of(id: i32) -> Option<i32> {
    let session = getsid(Some(unistd::Pid::from_raw(id)));
    session.ok().map(unistd::Pid::as_raw)
}

pub(super) fn group_of(id: i32) -> Option<Pid> {
    Pid::from_raw(getpgid(Some(unistd::Pid::from_raw(id))).ok()?.as_raw())
}

pub(super) fn group_exists(group: i32) -> bool {
    Pid::from_raw(group).is_some_and(|group| test_kill_process_group(group) != Err(Errno::SRCH))
}

pub(super) fn is_stopped(id: Pid) -> bool {
    stat_of(id.as_raw_pid()).is_some_and(|stat| stat.state == 'T')
}

/// Returns `false` if it is certain that a process has exited.
pub(super) fn is_alive(id: i32) -> bool {
    let exists = getsid(Some(unistd::Pid::from_raw(id))) != Err(nix::errno::Errno::ESRCH);
    exists && !stat_of(id).is_some_and(|stat| is_zombie(&stat))
}

/// Returns `true` if the process is the keeper of any `rmctl`.
pub(super) fn is_keeper(id: i32) -> bool {
    is_named(id, KEEPER_NAME)
}

pub(super) fn is_named(id: i32, name: &str) -> bool {
    stat_of(id).is_some_and(|stat| stat.comm == name)
}

pub(super) fn parent_of(id: i32) -> Option<i32> {
    Some(stat_of(id)?.ppid)
}

/// Returns `true` if it is certain that the process was started with this environment variable.
pub(super) fn has_variable(id: i32, name: &str, value: &str) -> bool {
    let wanted = format!("{name}={value}");
    let variables = file_of(id, "environ").and_then(|path| read_text(path).ok());
    variables.is_some_and(|variables| variables.split('\0').any(|it| it == wanted))
}

/// Returns `true` if the process may be running in other control groups than `other`.
pub(super) fn has_left_cgroups_of(id: i32, other: i32) -> bool {
    let cgroups = |id| read_text(file_of(id, "cgroup")?).ok();

    // With cgroups v1, a process that is exiting is listed in the root group.
    cgroups(id) != cgroups(other) && is_exiting(id) != Some(true) && is_alive(id)
}

fn is_exiting(id: i32) -> Option<bool> {
    Some(stat_of(id)?.flags & EXITING_FLAG != 0)
}

/// Returns `true` if it is certain that the process runs on without `file` as descriptor `number`.
pub(super) fn lacks_descriptor(id: i32, number: i32, file: &Path) -> bool {
    let differs = |link| match fs::read_link(link) {
        Ok(open) => open != file,
        Err(error) => error.kind() == ErrorKind::NotFound,
    };
    file_of(id, &format!("fd/{number}")).is_some_and(differs) && is_exiting(id) == Some(false)
}

/// Returns `true` if `/proc` does not show a process, as with the mount option `hidepid`.
pub(super) fn is_hidden(id: i32) -> bool {
    *HAS_OWN_PROC && stat_of(id).is_none()
}

/// Returns whether the process is a shell, or `None` if its program cannot be identified.
pub(super) fn is_shell(id: i32) -> Option<bool> {
    let program = fs::read_link(file_of(id, "exe")?).ok()?;
    Some(SHELLS.iter().any(|shell| program.ends_with(shell)))
}

/// Returns the name of the kernel function in which a process sleeps.
pub(super) fn wait_channel(id: i32) -> Option<String> {
    let channel = read_text(file_of(id, "wchan")?).ok();
    channel.filter(|name| !name.is_empty() && name != "0")
}

/// Returns the pipes among the standard streams of a process.
pub(super) fn pipes_of(id: i32) -> Option<BTreeSet<PathBuf>> {
    let mut pipes = BTreeSet::new();
    for stream in ["fd/0", "fd/1", "fd/2"] {
        match fs::read_link(file_of(id, stream)?) {
            Ok(file) if file.as_os_str().as_bytes().starts_with(b"pipe:") => {
                pipes.insert(file);
            }
            Err(error) if error.kind() != ErrorKind::NotFound => return None,
            Ok(_) | Err(_) => {}
        }
    }
    Some(pipes)
}

/// Replaces this process's name and arguments, so that `pkill` does not select it together with the
/// front, even with `-f`. Without `/proc`, nothing can select it.
pub(super) fn rename_to_keeper() {
    let _ = fs::write("/proc/self/comm", KEEPER_NAME);
    let _ = overwrite_arguments();
}

fn overwrite_arguments() -> Option<()> {
    let stat = Stat::from_file("/proc/self/stat").ok()?;
    let (start, end) = (stat.arg_start?, stat.arg_end?);

    // The last byte must remain zero.
    let mut title = KEEPER_NAME.as_bytes().to_vec();
    title.resize(usize::try_from(end.checked_sub(start + 1)?).ok()?, 0);
    let memory = fs::File::options().write(true).open("/proc/self/mem");
    memory.ok()?.write_all_at(&title, start).ok()
}

fn file_of(id: i32, name: &str) -> Option<String> {
    HAS_OWN_PROC.then(|| format!("/proc/{id}/{name}"))
}

/// Reads a `status` file. `Status::from_file` would reject a process name that is not UTF-8.
fn read_status(path: &str) -> Option<Status> {
    Status::from_read(read_text(path).ok()?.as_bytes()).ok()
}

/// Reads a file of a process or a thread. The file is empty if its owner has exited.
fn read_unless_exited(path: PathBuf) -> io::Result<String> {
    read_text(path).or_else(|error| match Errno::from_io_error(&error) {
        Some(Errno::NOENT | Errno::SRCH) => Ok(String::new()),
        _ => Err(error),
    })
}

/// Reads a file that may contain names that are not UTF-8.
fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&fs::read(path)?).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zombie_leader_with_a_live_thread_is_alive() {
        let line = format!("7 (job) Z{}", " 1".repeat(49));
        let mut zombie = Stat::from_read(line.as_bytes()).unwrap();
        assert!(is_zombie(&zombie));
        zombie.num_threads = 2;
        assert!(!is_zombie(&zombie));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn status_with_a_name_that_is_not_utf_8_is_read() {
        fs::write("/proc/thread-self/comm", b"b\xfcro").unwrap();
        assert!(read_status("/proc/thread-self/status").is_some());
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn parent_ids_show_a_child_that_has_not_been_reaped() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let table = read_parents().map_or_else(ProcessTable::read, ProcessTable::ByParent);
        let children = table.children(std::process::id().cast_signed()).unwrap();
        assert!(children.contains(&child.id().cast_signed()));
        child.wait().unwrap();
    }
}
