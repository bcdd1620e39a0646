//! A connected TCP socket, which stays registered with the runtime that opened it.
//!
//! Reads and writes bypass tokio, so that the lease thread can renew a lease while that runtime is
//! busy. Tokio watches a socket again only after one of its own calls would have blocked. Each wait
//! therefore probes the socket through tokio.

use std::io;
use std::net::SocketAddr;
use std::sync::Once;
use std::task::{Context, Poll};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fd::{AsFd, BorrowedFd};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, Shutdown};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use crate::handoff::input::InputFlag;

/// A registration with a second runtime, which cannot exist.
pub(crate) enum Registration {}

#[derive(Debug)]
pub(crate) struct Socket {
    stream: TcpStream,
    /// Canceled when both directions are shut down, because the poller does not report that.
    closed: CancellationToken,
    pub(crate) input: InputFlag,
}

impl Socket {
    pub(crate) const CAN_REGISTER: bool = false;

    pub(crate) fn tcp(stream: TcpStream) -> io::Result<Self> {
        // Rust 1.88 releases Winsock when `main` returns. A second reference keeps the sockets open
        // for the exit handler, which returns cached credit.
        static WINSOCK: Once = Once::new();
        WINSOCK.call_once(|| {
            let _ = rustix::net::wsa_startup();
        });

        let _ = stream.set_nodelay(true);
        Ok(Self {
            stream,
            closed: CancellationToken::new(),
            input: InputFlag::new(),
        })
    }

    pub(crate) fn ends(&self) -> Option<(SocketAddr, SocketAddr)> {
        let local = self.stream.local_addr().ok()?;
        Some((local, self.stream.peer_addr().ok()?))
    }

    pub(crate) const fn limit_unsent(&self, _bytes: i32) -> bool {
        false
    }

    pub(crate) const fn is_writable(&self) -> bool {
        true
    }

    pub(crate) const fn open_files(&self) -> u64 {
        0
    }

    pub(crate) fn shut_down(&self, how: Shutdown) {
        let _ = rustix::net::shutdown(self.as_fd(), how);
        if how == Shutdown::Both {
            self.closed.cancel();
        }
    }

    pub(crate) fn register(&self) -> io::Result<Registration> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) const fn deregister(&self) {}

    pub(crate) async fn readable(&self) -> io::Result<()> {
        if !self.input.is_set() {
            self.ready(Interest::READABLE, PollFlags::RDNORM).await?;
            self.input.set();
        }
        Ok(())
    }

    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.ready(Interest::WRITABLE, PollFlags::WRNORM).await
    }

    /// Waits until the socket has one of `events`, fails or is shut down. Cancel safe.
    async fn ready(&self, interest: Interest, events: PollFlags) -> io::Result<()> {
        let probe = || match poll(&mut [PollFd::new(self, events)], Some(&Timespec::default()))? {
            0 => Err(io::ErrorKind::WouldBlock.into()),
            _ => Ok(()),
        };

        let ready = self.stream.async_io(interest, probe);
        let outcome = self.closed.run_until_cancelled(ready).await;
        outcome.unwrap_or(Ok(()))
    }

    pub(crate) fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let room = buffer.len();
        let read = || rustix::net::recv(self.as_fd(), &mut *buffer, RecvFlags::empty());
        let is_empty = |result: &_| !matches!(*result, Ok((count, _)) if count == room);
        match self.input.read(read, is_empty) {
            Ok((count, _)) => Ok(count),
            Err(Errno::WOULDBLOCK | Errno::SHUTDOWN) if self.closed.is_cancelled() => Ok(0),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        Ok(rustix::net::send(self.as_fd(), bytes, SendFlags::empty())?)
    }

    #[cfg(feature = "rustls")]
    pub(crate) fn try_write_vectored(&self, parts: &[io::IoSlice<'_>]) -> io::Result<usize> {
        let first = parts.iter().find(|part| !part.is_empty());
        first.map_or(Ok(0), |part| self.try_write(part))
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

pub(crate) fn poll_input(registration: &Registration, _: &mut Context<'_>) -> Poll<bool> {
    match *registration {}
}
