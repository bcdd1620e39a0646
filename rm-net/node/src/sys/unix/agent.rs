//! The socket of the host's agent: where an agent listens, and how clients find it.
//!
//! # Default socket
//!
//! The agent's socket is named `agent.sock`. It is in the runtime directory that the service
//! manager created, if there is one. Otherwise it is in `/run/rm` for root, and in
//! `$XDG_RUNTIME_DIR/rm` for other users.
//!
//! A user who has no runtime directory and cannot write to `/run/rm` gets the *private directory*
//! `/tmp/rm-UID`. The path ignores `TMPDIR`, so that all of the user's processes find the agent.
//!
//! # Trusted sockets
//!
//! A process that listens on the socket could grant locks that it does not have, so clients check
//! the socket's owner. A client accepts a socket that belongs to root or to the current user. The
//! system agent's socket may also belong to the owner of its directory, because only root can
//! create directories in `/run`. Any other socket is ignored, as is a socket in a group- or
//! world-writable directory.
//!
//! Any user can create a name in `/tmp`. Agents and clients therefore use the private directory only
//! if it belongs to their user, and if no other user has access to it.

use std::ffi::OsString;
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use rustix::fs::{Access, access};
use rustix::process::getuid;

use super::unix_socket::check_directory;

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
    let me = getuid().as_raw();
    let usual = own_socket(me, |name| env::var_os(name));

    // An explicit runtime directory is never replaced, so that a mistake in a unit is reported.
    let is_fallback = usual.starts_with(SYSTEM_DIR) && env::var_os("RUNTIME_DIRECTORY").is_none();
    if is_fallback && me != ROOT && !can_use(Path::new(SYSTEM_DIR)) {
        return private_dir().join(SOCKET);
    }
    usual
}

/// Creates an agent's socket directory, unless it exists.
///
/// # Errors
///
/// Fails if the directory cannot be created, or if [`check_agent_dir`] rejects it.
pub fn create_agent_dir(dir: &Path) -> io::Result<()> {
    let mode = if dir == private_dir() { 0o700 } else { 0o755 };
    fs::DirBuilder::new()
        .recursive(true)
        .mode(mode)
        .create(dir)?;
    check_agent_dir(dir)
}

/// Checks an agent's existing socket directory.
///
/// # Errors
///
/// Fails if `dir` is the private directory, and another user could use or replace it.
pub fn check_agent_dir(dir: &Path) -> io::Result<()> {
    if dir != private_dir() {
        return Ok(());
    }

    let found = fs::symlink_metadata(dir)?;
    if !found.is_dir() || found.uid() != getuid().as_raw() || found.mode() & 0o077 != 0 {
        let text = "the directory must belong to this user, have mode 700 and not be a link: \
                    remove it, or set XDG_RUNTIME_DIR";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
    }
    check_directory(dir)
}

/// Returns the path at which a client expects the agent's further socket `name`.
#[must_use]
pub fn find_agent_socket(name: &str) -> PathBuf {
    let usual = own_socket(getuid().as_raw(), |name| env::var_os(name)).with_file_name(name);
    if usual.exists() {
        return usual;
    }
    private_socket(name).unwrap_or(usual)
}

/// Returns the address of a trusted agent on this machine, if there is one. The search order is
/// the user's runtime directory, the system directory and the private directory.
#[must_use]
pub fn find_agent() -> Option<String> {
    let user = env::var_os("XDG_RUNTIME_DIR").map(|dir| user_socket(Path::new(&dir)));
    let system = Path::new(SYSTEM_DIR).join(SOCKET);
    let me = getuid().as_raw();
    let user = user.filter(|path| path.is_absolute() && is_trusted(path, &[ROOT, me]));
    let found = user.or_else(|| {
        let owner = fs::symlink_metadata(SYSTEM_DIR).ok()?.uid();
        is_trusted(&system, &[ROOT, me, owner]).then_some(system)
    });
    let found = found.or_else(|| private_socket(SOCKET))?;
    // Addresses are strings, so a path that is not valid UTF-8 cannot be used.
    Some(format!("unix:{}", found.to_str()?))
}

fn private_dir() -> PathBuf {
    format!("/tmp/rm-{}", getuid().as_raw()).into()
}

/// Returns the socket `name` in the private directory, if it exists and can be trusted.
fn private_socket(name: &str) -> Option<PathBuf> {
    let dir = private_dir();
    check_agent_dir(&dir).ok()?;
    Some(dir.join(name)).filter(|socket| is_trusted(socket, &[getuid().as_raw()]))
}

/// Returns `true` if this process can write to `dir`, or can create it.
fn can_use(dir: &Path) -> bool {
    let nearest = dir.ancestors().find(|path| path.exists());
    let needed = Access::WRITE_OK | Access::EXEC_OK;
    nearest.is_some_and(|path| access(path, needed).is_ok())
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
