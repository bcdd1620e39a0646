//! The servers' coordinator: a real `etcd` with its data on disk.
//!
//! A random run needs only one member, because the servers assume only that etcd is linearizable
//! and may be unavailable. The [trials](crate::trials) run three, because elections take time.

use std::path::{Path, PathBuf};

/// The text that etcd logs when it is ready.
pub(crate) const READY: &str = "ready to serve";

/// The peer address that etcd requires even if it has no peers.
pub(crate) const NO_PEERS: &str = "127.0.0.1:0";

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
/// Its own peer address is at `index` in `peers`.
pub(crate) fn arguments(address: &str, dir: &Path, peers: &[String], index: usize) -> Vec<String> {
    let client = format!("http://{address}");
    let peer = &format!("http://{}", peers[index]);
    let member = |(index, peer)| format!("etcd-{index}=http://{peer}");
    let members: Vec<_> = peers.iter().enumerate().map(member).collect();

    let words = [
        ("--name", &*format!("etcd-{index}")),
        ("--data-dir", &dir.display().to_string()),
        ("--listen-client-urls", &client),
        ("--advertise-client-urls", &client),
        ("--listen-peer-urls", peer),
        ("--initial-advertise-peer-urls", peer),
        ("--initial-cluster", &members.join(",")),
        ("--log-outputs", "stdout"),
    ];
    let words = words.map(|(name, value)| [name.to_owned(), value.to_owned()]);
    words.into_iter().flatten().collect()
}
