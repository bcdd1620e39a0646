//! Facts about this process and its machine.

use std::fs;

use rustix::process::{Resource, getrlimit};

/// The file in which Linux provides a random ID for the current boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Returns the host name, which may be empty.
pub(crate) fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

/// Returns the ID of the current boot, if the system provides one.
pub(crate) fn boot_id() -> Option<String> {
    let id = fs::read_to_string(BOOT_ID).ok()?;
    Some(id.trim().to_owned()).filter(|id| !id.is_empty() && !id.contains(char::is_whitespace))
}

/// Returns the clock offsets of this process's time namespace, if it has one.
pub(crate) fn clock_offsets() -> Option<String> {
    fs::read_to_string("/proc/self/timens_offsets").ok()
}

/// Returns the identity of this thread's network namespace, if the system has namespaces.
pub(crate) fn network_namespace() -> Option<String> {
    let link = fs::read_link("/proc/thread-self/ns/net").ok()?;
    Some(link.display().to_string())
}

/// Returns the maximum number of files that this process may open.
pub(crate) fn files_max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Returns the number of file descriptors that this process has open, or 0 if the operating system
/// does not report it.
pub(crate) fn open_files() -> u64 {
    let open = fs::read_dir("/proc/self/fd").map(Iterator::count);
    open.map_or(0, |count| count as u64)
}

/// Returns the number of threads in this process, or 0 if the system does not report it.
pub(crate) fn threads() -> usize {
    fs::read_dir("/proc/self/task").map_or(0, Iterator::count)
}
