//! The host agent (`rmd --agent`): where it listens, and how `rmctl` discovers it.
//!
//! An agent is a relay (a server that borrows from another server) for the processes of one
//! machine, which reach it over a Unix socket. When a process releases a lock, the lock's credit
//! stays cached at the agent, under the agent's lease. The next process can then acquire the lock
//! without network traffic.
//!
//! # Default socket
//!
//! The agent's socket is named `agent.sock`. It is in the runtime directory that the service
//! manager created, if there is one. Otherwise it is in `/run/rm` for root, and in
//! `$XDG_RUNTIME_DIR/rm` for other users.
//!
//! # Trusted sockets
//!
//! A process that listens on the socket could grant locks that it does not have, so `rmctl` checks
//! the socket's owner. `rmctl` accepts a socket that belongs to root or to the current user. The
//! system agent's socket may also belong to the owner of its directory, because only root can
//! create directories in `/run`. Any other socket is ignored, as is a socket in a group- or
//! world-writable directory.

use std::env;
use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use rustix::process::getuid;

use crate::io::exit::{Exit, Failure};

/// File name of the agent's socket.
const SOCKET: &str = "agent.sock";
/// Socket directory of the system-wide agent.
const SYSTEM_DIR: &str = "/run/rm";
/// Socket directory of a per-user agent, relative to the user's runtime directory.
const USER_DIR: &str = "rm";
const ROOT: u32 = 0;
/// The group and world write bits of a file mode.
const GROUP_OR_WORLD_WRITE: u32 = 0o022;

/// Returns the default listen address of an agent that runs in this process.
pub(crate) fn own_address() -> &'static str {
    static ADDRESS: LazyLock<String> = LazyLock::new(|| {
        let path = own_socket(getuid().as_raw(), |name| env::var_os(name));
        format!("unix:{}", path.display())
    });
    &ADDRESS
}

/// Returns the default socket directory of an agent that runs in this process.
pub(crate) fn own_dir() -> PathBuf {
    let mut socket = own_socket(getuid().as_raw(), |name| env::var_os(name));
    socket.pop();
    socket
}

/// Fails if an agent or relay is configured to borrow from its own listen address.
pub(crate) fn reject_self_as_creditor(
    listen: &[String],
    creditors: &[String],
) -> Result<(), Failure> {
    let Some(own) = listen.iter().find(|one| creditors.contains(one)) else {
        return Ok(());
    };
    let error = format_args!("the server would borrow from itself at {own}");
    Err(Failure::new(Exit::CONFIG, error)
        .hint("set --creditor to the addresses of the cluster, not to the address of this server"))
}

/// Creates the default socket directory, if `listen` contains the default agent address.
pub(crate) fn make_dir(listen: &[String]) -> Result<(), Failure> {
    if listen.iter().any(|one| one == own_address()) {
        make_own_dir()
    } else {
        Ok(())
    }
}

/// Creates the agent's default socket directory, unless it already exists.
pub(crate) fn make_own_dir() -> Result<(), Failure> {
    let dir = own_dir();
    // The directory can be world-readable, because the socket's own mode controls access.
    let made = DirBuilder::new().recursive(true).mode(0o755).create(&dir);
    made.map_err(|error| {
        let what = format!("cannot create the directory {}", dir.display());
        Failure::system(&what, &error)
            .hint("choose another socket path with --listen unix:PATH or RM_LISTEN")
    })
}

/// Returns the address of a trusted agent on this machine, if there is one. The user's agent takes
/// precedence over the system agent.
pub(crate) fn found() -> Option<String> {
    let user = env::var_os("XDG_RUNTIME_DIR").map(|dir| user_socket(Path::new(&dir)));
    let system = Path::new(SYSTEM_DIR).join(SOCKET);
    let me = getuid().as_raw();
    let user = user.filter(|path| path.is_absolute() && is_trusted(path, &[ROOT, me]));
    let found = user.or_else(|| {
        let owner = fs::symlink_metadata(SYSTEM_DIR).ok()?.uid();
        is_trusted(&system, &[ROOT, me, owner]).then_some(system)
    })?;
    // Addresses are strings, so a path that is not valid UTF-8 cannot be used.
    Some(format!("unix:{}", found.to_str()?))
}

/// Returns `true` if `socket` is a socket, both it and its directory belong to one of `owners`, and
/// the directory is writable only by its owner.
fn is_trusted(socket: &Path, owners: &[u32]) -> bool {
    let dir = socket
        .parent()
        .and_then(|dir| fs::symlink_metadata(dir).ok());
    let is_theirs_alone = dir.is_some_and(|dir| {
        dir.is_dir() && dir.mode() & GROUP_OR_WORLD_WRITE == 0 && owners.contains(&dir.uid())
    });
    let file = fs::symlink_metadata(socket);
    let is_theirs =
        file.is_ok_and(|file| file.file_type().is_socket() && owners.contains(&file.uid()));
    is_theirs_alone && is_theirs
}

fn own_socket(user: u32, variable: impl Fn(&str) -> Option<OsString>) -> PathBuf {
    let absolute = |dir: &PathBuf| dir.is_absolute();
    // If the service requests several directories, the service manager separates them with colons.
    let given = variable("RUNTIME_DIRECTORY");
    let given = given.and_then(|dirs| env::split_paths(&dirs).next());
    if let Some(dir) = given.filter(absolute) {
        return dir.join(SOCKET);
    }
    let home = variable("XDG_RUNTIME_DIR").map(PathBuf::from);
    match home.filter(absolute) {
        Some(home) if user != ROOT => user_socket(&home),
        _ => Path::new(SYSTEM_DIR).join(SOCKET),
    }
}

fn user_socket(runtime_dir: &Path) -> PathBuf {
    runtime_dir.join(USER_DIR).join(SOCKET)
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;
    use std::os::unix::net::UnixListener;

    use super::*;

    fn socket(user: u32, variables: &[(&str, &str)]) -> String {
        let variable = |name: &str| {
            let mut variables = variables.iter();
            let found = variables.find(|(key, _)| *key == name);
            found.map(|(_, value)| OsString::from(value))
        };
        own_socket(user, variable).display().to_string()
    }

    #[test]
    fn default_socket_is_in_service_user_or_system_directory() {
        let service = ("RUNTIME_DIRECTORY", "/run/rm-2:/run/other");
        let user = ("XDG_RUNTIME_DIR", "/run/user/1000");
        assert_eq!(socket(1000, &[service, user]), "/run/rm-2/agent.sock");
        assert_eq!(socket(1000, &[user]), "/run/user/1000/rm/agent.sock");
        assert_eq!(socket(ROOT, &[user]), "/run/rm/agent.sock");
        assert_eq!(socket(1000, &[]), "/run/rm/agent.sock");
        assert_eq!(
            socket(1000, &[("XDG_RUNTIME_DIR", "x")]),
            "/run/rm/agent.sock"
        );
    }

    #[test]
    fn socket_is_trusted_only_with_trusted_owner_and_directory() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join(SOCKET);
        let me = getuid().as_raw();
        assert!(!is_trusted(&path, &[me]), "the file does not exist");
        fs::write(&path, "").expect("written");
        assert!(!is_trusted(&path, &[me]), "the file is not a socket");
        fs::remove_file(&path).expect("removed");
        let _listens = UnixListener::bind(&path).expect("bound");
        assert!(is_trusted(&path, &[me]));
        assert!(
            !is_trusted(&path, &[me.wrapping_add(1)]),
            "the socket belongs to another user"
        );
        fs::set_permissions(dir.path(), Permissions::from_mode(0o777)).expect("changed");
        assert!(!is_trusted(&path, &[me]), "the directory is world-writable");
    }

    #[test]
    fn an_agent_does_not_borrow_from_itself() {
        let own = ["unix:/tmp/a.sock".to_owned()];
        let failure =
            reject_self_as_creditor(&own, &own).expect_err("the agent is its own creditor");
        assert_eq!(failure.exit, Exit::CONFIG);
        let other = ["10.0.0.1:7600".to_owned()];
        assert_eq!(reject_self_as_creditor(&own, &other), Ok(()));
    }
}
