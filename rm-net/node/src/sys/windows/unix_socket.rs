//! Placeholders for Unix sockets. No value of these types can exist.
//!
//! Users do not see these errors, because a `unix:` address already fails to parse.

use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::task::{Context, Poll};

use rm_core::access::Identity;
use rustix::fd::{AsFd, BorrowedFd, OwnedFd};

pub(crate) type SocketFile = Infallible;

#[derive(Debug)]
pub(crate) struct UnixStream(pub(super) Infallible);

impl UnixStream {
    pub(crate) async fn connect(_: impl AsRef<Path>) -> io::Result<Self> {
        Err(ErrorKind::Unsupported.into())
    }
}

#[derive(Debug)]
pub(crate) struct UnixListener(Infallible);

impl UnixListener {
    pub(crate) fn poll_accept(&self, _: &mut Context<'_>) -> Poll<io::Result<(UnixStream, ())>> {
        match self.0 {}
    }
}

impl AsFd for UnixListener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self.0 {}
    }
}

pub(crate) async fn listen(_: &Path, _: u32) -> io::Result<(UnixListener, SocketFile)> {
    Err(ErrorKind::Unsupported.into())
}

pub(crate) fn listen_abstract(_: &str) -> io::Result<UnixListener> {
    Err(ErrorKind::Unsupported.into())
}

pub(crate) fn abstract_path(name: &str) -> PathBuf {
    name.into()
}

pub(crate) fn pair() -> io::Result<(OwnedFd, OwnedFd)> {
    Err(ErrorKind::Unsupported.into())
}

pub(crate) fn register(_: OwnedFd) -> io::Result<UnixStream> {
    Err(ErrorKind::Unsupported.into())
}

pub(crate) fn identity(stream: &UnixStream) -> io::Result<Identity> {
    match stream.0 {}
}
