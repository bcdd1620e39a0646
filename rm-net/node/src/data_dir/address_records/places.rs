//! The places of the address records.
//!
//! Every address has a record in `rmd-addresses` in the user's state directory. A Unix socket has a
//! second copy next to it, which lasts even if the state directory is lost with the data directory.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_128;

use super::time_limit::with_time_limit;
use super::{MissingRecord, naming};
use crate::sys::os;
use crate::transport::Address;

pub(super) const DIRECTORY: &str = "rmd-addresses";
/// The suffix that turns the path of a socket into the path of its record.
const SOCKET_SUFFIX: &str = ".address-record";

/// Returns the user's state directory. `variable` reads the environment.
pub fn state_home(variable: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let absolute = |name| (variable(name).map(PathBuf::from)).filter(|path| path.is_absolute());
    absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")))
}

/// The absolute path of a record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RecordPlace {
    /// A file in the private directory that all servers of a user share.
    StateHome(PathBuf),
    /// A file next to a Unix socket, in a directory where other users may create files.
    NextToSocket(PathBuf),
}

impl RecordPlace {
    pub(super) fn path(&self) -> &Path {
        let (Self::StateHome(path) | Self::NextToSocket(path)) = self;
        path
    }
}

/// Returns the directory for the records in `state_home`, unless it would be lost with `data_dir`
/// or depends on another process or machine.
pub(super) fn shared_dir(
    state_home: Option<&Path>,
    data_dir: &Path,
) -> Result<PathBuf, MissingRecord> {
    let unset = || io::Error::other("neither XDG_STATE_HOME nor HOME is an absolute path");
    let state_home = state_home.ok_or_else(|| MissingRecord::Unusable(unset()))?;
    let dir = state_home.join(DIRECTORY);
    let unusable = |error| MissingRecord::Unusable(naming(&dir, &error));

    let data_dir = data_dir.canonicalize().map_err(unusable)?;
    let path = dir.clone();
    let inspected = with_time_limit(move || {
        let existing = path
            .ancestors()
            .find_map(|ancestor| ancestor.canonicalize().ok());
        let existing = existing.unwrap_or_default();
        let is_remote = os::file::is_remote(&existing);
        Ok((existing.starts_with(data_dir), is_remote))
    });

    let (is_inside, is_remote) = inspected.map_err(unusable)?;
    if is_inside {
        return Err(MissingRecord::InsideDataDir);
    }
    // While such a file system is down, the record would show valid loans as expired, and an open
    // file could keep the process from exiting.
    if is_remote {
        let text = "it is on a network or FUSE file system";
        return Err(unusable(io::Error::other(text)));
    }
    Ok(dir)
}

/// Returns the places of the records for the bound `addresses`.
pub(super) fn of(
    addresses: &[Address],
    shared_dir: Option<&Path>,
    data_dir: &Path,
) -> BTreeSet<RecordPlace> {
    let names = addresses.iter().flat_map(file_names);
    let shared = names.filter_map(|name| Some(RecordPlace::StateHome(shared_dir?.join(name))));
    let copies = (addresses.iter()).filter_map(|address| next_to_socket(address, data_dir));
    shared.chain(copies).collect()
}

/// Returns the place of a Unix socket's second record, unless it would be lost with `data_dir`.
fn next_to_socket(address: &Address, data_dir: &Path) -> Option<RecordPlace> {
    let Address::Unix(socket) = address else {
        return None;
    };
    let socket = socket.canonicalize().ok()?;
    if socket.starts_with(data_dir.canonicalize().ok()?) {
        return None;
    }

    let mut path = socket.into_os_string();
    path.push(SOCKET_SUFFIX);
    Some(RecordPlace::NextToSocket(path.into()))
}

/// Returns the names of the records for a bound address.
fn file_names(address: &Address) -> Vec<String> {
    let network = os::process::network_namespace().unwrap_or_default();
    let places = match address {
        Address::Tcp(tcp) => (tcp.as_str().parse().into_iter().flat_map(local_names))
            .map(|socket| format!("{network} {socket}"))
            .collect(),
        Address::Abstract(_) => vec![format!("{network} {address}")],
        // Every network namespace reaches the same socket at a path.
        Address::Unix(path) => {
            let resolved = path.canonicalize().unwrap_or_else(|_| path.clone());
            vec![resolved.display().to_string()]
        }
    };

    let host = os::process::host_name();
    let name = |place| format!("{:032x}", xxh3_128(format!("{host}\n{place}").as_bytes()));
    places.into_iter().map(name).collect()
}

/// Replaces a wildcard with the loopback addresses that it covers, because a successor that listens
/// only there has the same local clients.
fn local_names(socket: SocketAddr) -> Vec<SocketAddr> {
    let v4 = (Ipv4Addr::LOCALHOST, socket.port()).into();
    match socket {
        _ if !socket.ip().is_unspecified() => vec![socket],
        SocketAddr::V4(_) => vec![v4],
        SocketAddr::V6(_) => vec![v4, (Ipv6Addr::LOCALHOST, socket.port()).into()],
    }
}
