//! The checks with which `--check-config` predicts whether the current user can start the server on
//! this host.
//!
//! Nothing is created or locked, and no connection is made or accepted. An address that is in use
//! only causes a warning, because settings are usually checked while the server is running.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

use rm_node::Address;
use rm_node::error::StartError;
use rm_node::internal::{check_agent_dir, check_data_dir, check_directory};
use rustix::fs::{Access, access};
use tokio::net::TcpSocket;

use super::plan::{Coordinator, ServePlan};
use super::settings::DaemonSettings;
use crate::args::agent;
use crate::io::exit::Failure;

/// Runs the checks and returns any warnings. Fails with the exit code that a real start would have.
pub(super) fn check(settings: &DaemonSettings, plan: &ServePlan) -> Result<Vec<String>, Failure> {
    let args = &settings.args;
    let addresses = std::iter::repeat("listen").zip(args.listen.clone());
    #[cfg(feature = "http")]
    let addresses = addresses.chain(args.http_addresses().map(|(key, it)| (key, it.into())));
    #[cfg(feature = "http")]
    let addresses = addresses.chain(args.lock_api.clone().map(|it| ("lock-api", it)));
    #[cfg(target_os = "linux")]
    let addresses = addresses.chain(args.serving.dlm.then(|| {
        let path = args.serving.dlm_socket.display();
        ("dlm-socket", format!("unix:{path}"))
    }));
    let mut warnings = Vec::new();
    for (key, address) in addresses {
        // An agent creates the directory of its default sockets.
        let creates_dir = match key {
            "listen" => args.agent && address == agent::own_address(),
            _ => Path::new(address.trim_start_matches("unix:")).parent() == Some(&agent::own_dir()),
        };
        match check_address(&address, creates_dir) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                let text = format!(
                    "{address} is in use: stop the process that listens there before starting"
                );
                warnings.push(settings.with_place(key, &text));
            }
            Err(error) => {
                let failure = Failure::system(&format!("cannot listen on {address}"), &error)
                    .hint("run the check on the server's host, as the server's user");
                return settings.locate(key, Err(failure));
            }
        }
    }
    if let Some(path) = &plan.data_dir {
        let checked = check_creatable_dir(path).map_err(|source| {
            let path = path.clone();
            StartError::DataDir { path, source }.into()
        });
        settings.locate("data-dir", checked)?;
        // A standalone server that is still running records the end of its loans when it stops.
        let is_member = !matches!(plan.coordinator, Coordinator::Standalone) && !is_served(path);
        let checked = check_data_dir(path, is_member);
        settings.locate("data-dir", checked.map_err(Failure::from))?;
        #[cfg(feature = "objects")]
        if args.objects {
            let checked = rm_node::internal::objects::check_database(path, args.name.as_deref());
            settings.locate("data-dir", checked.map_err(Failure::from))?;
        }
    }
    Ok(warnings)
}

/// Returns `true` if a running server is known to have locked `data_dir`. Reads the kernel's list of
/// file locks, because trying the lock could make a starting server fail.
pub(super) fn is_served(data_dir: &Path) -> bool {
    let Ok(file) = fs::metadata(data_dir.join("lock")) else {
        return false;
    };
    let locks = fs::read_to_string("/proc/locks").unwrap_or_default();
    locks.contains(&format!(":{} 0 EOF", file.ino()))
}

fn check_address(text: &str, creates_dir: bool) -> io::Result<()> {
    match text.parse().map_err(io::Error::other)? {
        Address::Tcp(_) => {
            let mut result = Err(io::Error::other("the host has no address"));
            for address in text.to_socket_addrs()? {
                result = result.or_else(|_| try_bind(address));
            }
            result
        }
        Address::Unix(path) => check_socket_path(&path, creates_dir),
        // An abstract socket has no file to check.
        _ => Ok(()),
    }
}

/// Binds to `address` without listening. Because of `SO_REUSEADDR`, this does not block a server
/// that is starting at the same time.
fn try_bind(address: SocketAddr) -> io::Result<()> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)
}

fn check_socket_path(path: &Path, creates_dir: bool) -> io::Result<()> {
    let dir = parent(path);
    if creates_dir && !dir.exists() {
        return check_creatable_dir(dir);
    }
    if creates_dir {
        check_agent_dir(dir)?;
    }
    check_writable_dir(dir)?;
    check_directory(path)?;
    match fs::symlink_metadata(path) {
        Ok(file) if !file.file_type().is_socket() => {
            Err(io::Error::other("the file exists and is not a socket"))
        }
        _ => Ok(()),
    }
}

/// Checks that `path` is a writable directory, or that one can be created there.
fn check_creatable_dir(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound && parent(path) != path => {
            check_creatable_dir(parent(path))
        }
        _ => check_writable_dir(path),
    }
}

fn check_writable_dir(path: &Path) -> io::Result<()> {
    if !fs::metadata(path)?.is_dir() {
        return Err(ErrorKind::NotADirectory.into());
    }
    Ok(access(path, Access::WRITE_OK | Access::EXEC_OK)?)
}

fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}
