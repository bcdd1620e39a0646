//! The servers' coordinator: a real single-member `etcd` with its data on disk.
//!
//! One member is enough, because the servers assume only that etcd is linearizable and may be
//! unavailable. The etcd process is killed, paused and partitioned like any other.

use std::path::{Path, PathBuf};

/// The text that etcd logs when it is ready.
pub(crate) const READY: &str = "ready to serve";

/// Finds the etcd program through `RM_ETCD`, or otherwise on `PATH`.
///
/// # Errors
///
/// Fails with installation instructions if etcd is not found.
pub(crate) fn program() -> Result<PathBuf, String> {
    if let Some(named) = std::env::var_os("RM_ETCD") {
        return Ok(named.into());
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|dir| dir.join("etcd"));
    found.into_iter().find(|program| program.is_file()).ok_or_else(|| {
        "etcd is not installed; install it (Debian: etcd-server) or pass --coordinator standalone".into()
    })
}

/// Returns the arguments for an etcd that listens on `address` and stores its data in `dir`.
pub(crate) fn arguments(address: &str, dir: &Path) -> Vec<String> {
    let client = format!("http://{address}");
    // etcd requires a peer address even if it has no peers.
    let peer = "http://127.0.0.1:0";
    let words = [
        ("--name", "chaos"),
        ("--data-dir", &dir.display().to_string()),
        ("--listen-client-urls", &client),
        ("--advertise-client-urls", &client),
        ("--listen-peer-urls", peer),
        ("--initial-advertise-peer-urls", peer),
        ("--initial-cluster", &format!("chaos={peer}")),
        ("--log-outputs", "stdout"),
    ];
    let words = words.map(|(name, value)| [name.to_owned(), value.to_owned()]);
    words.into_iter().flatten().collect()
}
