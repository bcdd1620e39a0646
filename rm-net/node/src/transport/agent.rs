//! The socket of the host's agent: where an agent listens, and how clients find it.
//!
//! # Default socket
//!
//! The agent's socket is named `agent.sock`. It is in the runtime directory that the service
//! manager created, if there is one. Otherwise it is in `/run/rm` for root, and in
//! `$XDG_RUNTIME_DIR/rm` for other users.
//!
//! # Trusted sockets
//!
//! A process that listens on the socket could grant locks that it does not have, so clients check
//! the socket's owner. A client accepts a socket that belongs to root or to the current user. The
//! system agent's socket may also belong to the owner of its directory, because only root can
//! create directories in `/run`. Any other socket is ignored, as is a socket in a group- or
//! world-writable directory.

use std::ffi::OsString;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::{env, fs};

use rustix::process::getuid;

/// File name of the agent's socket.
const SOCKET: &str = "agent.sock";
/// Socket directory of the system-wide agent.
const SYSTEM_DIR: &str = "/run/rm";
/// Socket directory of a per-user agent, relative to the user's runtime directory.
const USER_DIR: &str = "rm";
const ROOT: u32 = 0;
/// The group and world write bits of a file mode.
const GROUP_OR_WORLD_WRITE: u32 = 0o022;

/// Returns the default socket of an agent that runs in this process.
#[must_use]
pub fn default_agent_socket() -> PathBuf {
    own_socket(getuid().as_raw(), |name| env::var_os(name))
}

/// Returns the addresses in `RM_ENDPOINTS`, or else the address of a trusted agent if there is one.
#[must_use]
pub fn discover_endpoints() -> Vec<String> {
    let listed = env::var_os("RM_ENDPOINTS").unwrap_or_default();
    let listed = crate::address::mask_password(&listed.to_string_lossy());
    let listed = listed.split(',').map(str::trim).filter(|it| !it.is_empty());
    let mut found: Vec<_> = listed.map(str::to_owned).collect();
    if found.is_empty() {
        found.extend(find_agent());
    }
    found
}

/// Returns the address of a trusted agent on this machine, if there is one. The user's agent takes
/// precedence over the system agent.
#[must_use]
pub fn find_agent() -> Option<String> {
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
}
