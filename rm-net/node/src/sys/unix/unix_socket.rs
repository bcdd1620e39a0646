//! Unix socket files and peer credentials.
//!
//! **Ownership.** A listening server holds a lock on a file that has the socket's name plus
//! `.lock`. The kernel releases that lock when the process exits for any reason. Only the lock
//! holder may replace a leftover file, and only if it is a socket that refuses connections. The
//! lock file is never removed, because two servers could then each lock a different file. The
//! socket file is removed when the server stops listening, unless it has been replaced by then.
//!
//! **Access.** The socket file's permissions control who can connect. They are set before the
//! socket starts listening.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{
    FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};

use rm_core::access::Identity;
use rm_process::{FixedPath, Process};
use rustix::fs::{FlockOperation, OFlags, flock};
use tokio::net::UnixSocket;

use super::file::try_lock;
pub(crate) use tokio::net::{UnixListener, UnixStream};

/// Maximum number of connections waiting to be accepted.
const BACKLOG: u32 = 1024;

/// The file of a listening socket. The process that created the file removes it on drop.
#[derive(Debug)]
pub struct SocketFile {
    path: FixedPath,
    owner: Process,
    /// The device and inode of the socket file.
    id: (u64, u64),
    /// The lock file, which stays locked until drop.
    lock: File,
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if !self.owner.is_current() {
            return;
        }
        let present = fs::symlink_metadata(self.path.resolved());
        if present.is_ok_and(|file| (file.dev(), file.ino()) == self.id) {
            let _ = fs::remove_file(self.path.resolved());
        }
        // Unlock explicitly, because closing the file does not unlock it while a forked child has a
        // copy.
        let _ = flock(&self.lock, FlockOperation::Unlock);
    }
}

/// Listens at `path`. Dropping the returned [`SocketFile`] removes the file.
pub(crate) async fn listen(path: &Path, mode: u32) -> io::Result<(UnixListener, SocketFile)> {
    let bind = |path: &Path| {
        let socket = UnixSocket::new_stream()?;
        socket.bind(path)?;
        Ok(socket)
    };
    let (socket, file) = place(path, mode, bind).await?;
    Ok((socket.listen(BACKLOG)?, file))
}

/// Creates the socket file at `path` with permissions `mode`. `bind` must bind the socket without
/// starting to listen.
pub async fn place<S>(
    path: &Path,
    mode: u32,
    bind: impl FnOnce(&Path) -> io::Result<S>,
) -> io::Result<(S, SocketFile)> {
    check_directory(path)?;
    let lock = lock(path)?;
    remove_stale(path).await?;
    let socket = bind(path)?;
    let file = fs::symlink_metadata(path)?;
    let file = SocketFile {
        path: FixedPath::new(path),
        owner: Process::current(),
        id: (file.dev(), file.ino()),
        lock,
    };
    // This is race free. No client can connect before the socket listens, and no other user can
    // replace the file.
    fs::set_permissions(path, Permissions::from_mode(mode))?;
    Ok((socket, file))
}

/// Listens on an abstract socket.
pub(crate) fn listen_abstract(name: &str) -> io::Result<UnixListener> {
    UnixListener::bind(abstract_path(name))
}

/// Returns the NUL-prefixed path that represents an abstract name in system calls.
pub(crate) fn abstract_path(name: &str) -> PathBuf {
    let bytes = [b"\0", name.as_bytes()].concat();
    OsStr::from_bytes(&bytes).into()
}

/// Returns two connected sockets that belong to no runtime yet.
pub(crate) fn pair() -> io::Result<(OwnedFd, OwnedFd)> {
    let (near, far) = std::os::unix::net::UnixStream::pair()?;
    Ok((near.into(), far.into()))
}

/// Registers one end of a [`pair`] with the current runtime.
pub(crate) fn register(end: OwnedFd) -> io::Result<UnixStream> {
    let end = std::os::unix::net::UnixStream::from(end);
    end.set_nonblocking(true)?;
    UnixStream::from_std(end)
}

/// Returns the identity of the peer's user.
pub(crate) fn identity(stream: &UnixStream) -> io::Result<Identity> {
    Ok(Identity::unix(stream.peer_cred()?.uid()))
}

/// Fails if any user could replace the socket at `path`, because its directory is world-writable
/// and not sticky.
pub fn check_directory(path: &Path) -> io::Result<()> {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    let mode = fs::metadata(parent.unwrap_or(Path::new(".")))?.mode();
    let (others_may_write, is_sticky) = (mode & 0o002 != 0, mode & 0o1000 != 0);
    if others_may_write && !is_sticky {
        let text = "any user can replace files in its directory: remove write permission for others, or \
         set the sticky bit";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
    }
    Ok(())
}

fn lock(path: &Path) -> io::Result<File> {
    let mut name = path.as_os_str().to_owned();
    name.push(".lock");
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600);
    // In a world-writable directory, another user may have planted a symbolic link.
    options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
    let file = options.open(&name)?;
    try_lock(&file)?.then_some(file).ok_or_else(in_use)
}

/// Removes a leftover socket file that has no listener. The caller must hold the lock.
async fn remove_stale(path: &Path) -> io::Result<()> {
    let file = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    if !file.file_type().is_socket() {
        let text = "the path exists but is not a socket, and is left alone";
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
    }
    match UnixStream::connect(path).await {
        // A server that does not use the lock file is listening.
        Ok(_) => Err(in_use()),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(error) => Err(error),
    }
}

fn in_use() -> io::Error {
    io::Error::new(io::ErrorKind::AddrInUse, "another server listens there")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn socket_has_its_mode_and_is_removed_with_listener() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("s");
        let (listener, file) = listen(&path, 0o660).await.expect("listens");
        let mode = fs::metadata(&path).expect("it is there").mode() & 0o777;
        assert_eq!(mode, 0o660);
        drop((listener, file));
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn leftover_socket_is_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("s");
        drop(std::os::unix::net::UnixListener::bind(&path).expect("bound"));
        assert!(path.exists(), "as after a crash");
        let (_listener, _file) = listen(&path, 0o600).await.expect("taken over");
        UnixStream::connect(&path)
            .await
            .expect("the socket accepts connections");
    }

    #[tokio::test]
    async fn socket_in_use_is_not_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        let (ours, theirs) = (dir.path().join("ours"), dir.path().join("theirs"));
        let _listens = listen(&ours, 0o600).await.expect("listens");
        let untrusted = std::os::unix::net::UnixListener::bind(&theirs).expect("bound");
        for path in [&ours, &theirs] {
            let error = listen(path, 0o600).await.expect_err("in use");
            assert_eq!(error.kind(), io::ErrorKind::AddrInUse, "{error}");
        }
        drop(untrusted);
        UnixStream::connect(&ours)
            .await
            .expect("the first one still listens");
    }

    #[tokio::test]
    async fn non_socket_file_is_not_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("s");
        fs::write(&path, "precious").expect("written");
        let error = listen(&path, 0o600).await.expect_err("no socket");
        assert!(error.to_string().contains("left alone"), "{error}");
        assert_eq!(fs::read_to_string(&path).expect("still there"), "precious");
    }

    #[tokio::test]
    async fn world_writable_directory_and_symlinked_lock_are_rejected() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("s");
        let set_mode = |mode| fs::set_permissions(dir.path(), Permissions::from_mode(mode));
        set_mode(0o777).expect("its mode");
        let error = listen(&path, 0o600).await.expect_err("open to all");
        assert_eq!(error.kind(), io::ErrorKind::PermissionDenied, "{error}");
        set_mode(0o1777).expect("its mode");
        let precious = dir.path().join("precious");
        let lock = dir.path().join("s.lock");
        std::os::unix::fs::symlink(&precious, &lock).expect("a link");
        listen(&path, 0o600).await.expect_err("a link");
        assert!(!precious.exists());
        fs::remove_file(&lock).expect("removed");
        listen(&path, 0o600).await.expect("listens");
    }

    #[tokio::test]
    async fn successor_keeps_its_socket_when_previous_server_stops() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("s");
        let (_former, file) = listen(&path, 0o600).await.expect("listens");
        fs::remove_file(&path).expect("removed by hand");
        let _later = std::os::unix::net::UnixListener::bind(&path).expect("bound");
        drop(file);
        assert!(path.exists());
    }
}
