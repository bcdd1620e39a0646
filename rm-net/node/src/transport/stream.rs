//! A connection over TCP, TLS or a Unix socket.
//!
//! Any thread may write to a stream, and one task at a time reads from it. Both attempt the
//! I/O first and wait only if the socket is not ready.
//!
//! **Invariant.** If input remains buffered in the stream after [`Stream::try_read_buf`], then
//! [`Stream::readable`] completes immediately. After a successful [`Stream::try_flush`], no output
//! remains buffered.
//!
//! **Fork.** A forked child shares the socket and its registration with the poller. The child can
//! therefore neither use nor drop an inherited stream. The parent shuts the socket down before
//! closing it, so that the peer sees the end of the stream even while a child has a copy.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::time::SystemTime;

use bytes::BytesMut;
#[cfg(feature = "objects")]
use rm_core::access::Identity;
use rm_process::ProcessBound;
use tokio::net::TcpStream;

#[cfg(feature = "rustls")]
use super::tls::TlsStream;
use crate::error::INHERITED;
use crate::sys::exit_proof::OfferedProof;
use crate::sys::os::exit_proof::{ExitWatch, UnixConnection};
use crate::sys::os::socket::Socket;
use crate::sys::os::unix_socket::UnixStream;
use crate::sys::{AsFd, BorrowedFd, Shutdown};

/// Maximum number of bytes that [`Stream::read_buf`] reads per call.
const ONE_READ_BYTES: usize = 4 << 10;

/// A connection. All methods may be called concurrently from several threads.
#[derive(Debug)]
pub(crate) struct Stream(ProcessBound<StreamKind>);

#[derive(Debug)]
enum StreamKind {
    Tcp(Socket),
    Unix(Box<UnixConnection>),
    #[cfg(feature = "rustls")]
    Tls(Box<TlsStream>),
}

impl Stream {
    /// Wraps a plaintext TCP stream.
    pub(crate) fn tcp(stream: TcpStream) -> io::Result<Self> {
        let socket = Socket::tcp(stream)?;
        Ok(Self(ProcessBound::new(StreamKind::Tcp(socket))))
    }

    pub(crate) fn unix(stream: UnixStream) -> io::Result<Self> {
        let stream = Box::new(UnixConnection::new(stream)?);
        Ok(Self(ProcessBound::new(StreamKind::Unix(stream))))
    }

    pub(crate) fn socket(&self) -> &Socket {
        match &*self.0 {
            StreamKind::Tcp(socket) => socket,
            StreamKind::Unix(stream) => stream,
            #[cfg(feature = "rustls")]
            StreamKind::Tls(stream) => stream.socket(),
        }
    }

    #[cfg(feature = "rustls")]
    pub(super) fn tls(stream: TlsStream) -> Self {
        Self(ProcessBound::new(StreamKind::Tls(Box::new(stream))))
    }

    /// Returns `true` if this process inherited the stream from its parent through `fork`.
    pub(crate) fn is_inherited(&self) -> bool {
        ProcessBound::is_inherited(&self.0)
    }

    /// Returns the connection for I/O. Fails unless this process opened the connection.
    fn usable(&self) -> io::Result<&StreamKind> {
        if self.is_inherited() {
            return Err(io::Error::other(INHERITED));
        }
        Ok(&self.0)
    }

    fn as_unix(&self) -> Option<&UnixConnection> {
        match self.usable() {
            Ok(StreamKind::Unix(stream)) => Some(stream),
            _ => None,
        }
    }

    /// Returns `true` if the stream can carry proof of a client's exit.
    pub(crate) fn carries_exit_proof(&self) -> bool {
        self.as_unix().is_some()
    }

    /// Attaches `proof` to the first write, if the stream can carry it.
    pub(crate) fn offer_exit_proof(&self, proof: &OfferedProof) {
        if let Some(stream) = self.as_unix() {
            stream.offer(proof);
        }
    }

    /// Receives the proof that the client may have offered. This must be the first read.
    pub(crate) async fn receive_exit_proof(&self, input: &mut BytesMut) -> io::Result<()> {
        match self.as_unix() {
            Some(stream) => stream.read_first(input).await,
            None => Ok(()),
        }
    }

    /// Takes the proof that [`receive_exit_proof`](Self::receive_exit_proof) has received.
    pub(crate) fn take_exit_watch(&self) -> Option<ExitWatch> {
        self.as_unix()?.take_watch()
    }

    /// Returns the local and remote addresses, or `None` if they are unavailable, as for a Unix
    /// socket.
    pub(crate) fn ends(&self) -> Option<(SocketAddr, SocketAddr)> {
        // A dual-stack listener reports IPv4 addresses as IPv4-mapped IPv6 addresses.
        let plain = |end: SocketAddr| SocketAddr::new(end.ip().to_canonical(), end.port());
        let ends = self.socket().ends()?;
        Some((plain(ends.0), plain(ends.1)))
    }

    /// Returns a lower bound on the number of open file descriptors.
    pub(crate) fn open_files(&self) -> u64 {
        self.socket().open_files()
    }

    /// Returns the name and the expiry time of the peer's certificate, if it presented one.
    pub(crate) fn certificate(&self) -> Option<(String, SystemTime)> {
        match &*self.0 {
            StreamKind::Tcp(_) | StreamKind::Unix(_) => None,
            #[cfg(feature = "rustls")]
            StreamKind::Tls(stream) => stream.certificate(),
        }
    }

    /// Returns the authenticated identity of the server on an outgoing connection. The identity is
    /// determined in the same way as a client's.
    #[cfg(feature = "objects")]
    pub(crate) fn server_identity(&self) -> Identity {
        match &*self.0 {
            StreamKind::Tcp(_) => Identity::anonymous(),
            StreamKind::Unix(stream) => stream.identity.clone(),
            #[cfg(feature = "rustls")]
            StreamKind::Tls(stream) => stream.identity().unwrap_or_default(),
        }
    }

    /// Fails if the other side's certificate has expired, or if its CA is no longer trusted.
    #[cfg(feature = "objects")]
    pub(crate) fn check_certificate(&self, transport: &super::Transport) -> Result<(), String> {
        #[cfg(feature = "rustls")]
        if let (StreamKind::Tls(stream), Some(config)) = (&*self.0, transport.tls_config()) {
            return stream.check_certificate(config);
        }
        let _ = transport;
        Ok(())
    }

    /// Waits until the stream may be readable. Cancel safe.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        match self.usable()? {
            StreamKind::Tcp(stream) => stream.readable().await,
            StreamKind::Unix(stream) => stream.readable().await,
            #[cfg(feature = "rustls")]
            StreamKind::Tls(stream) => stream.readable().await,
        }
    }

    /// Waits until the stream may be writable. Cancel safe.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.usable()?;
        self.socket().writable().await
    }

    /// Reads up to `room` available bytes without blocking. With TLS, the read may exceed `room` by
    /// the rest of one record. Returns 0 at the end of the stream.
    pub(crate) fn try_read_buf(&self, input: &mut BytesMut, room: usize) -> io::Result<usize> {
        match self.usable()? {
            StreamKind::Tcp(_) | StreamKind::Unix(_) => drain(self.socket(), input, room),
            #[cfg(feature = "rustls")]
            StreamKind::Tls(stream) => stream.try_read_buf(input, room),
        }
    }

    /// Writes a prefix of `bytes` without blocking. Some of it may stay buffered until the next
    /// [`try_flush`](Self::try_flush).
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self.usable()? {
            StreamKind::Tcp(stream) => stream.try_write(bytes),
            StreamKind::Unix(stream) => stream.try_write(bytes),
            #[cfg(feature = "rustls")]
            StreamKind::Tls(stream) => stream.try_write(bytes),
        }
    }

    /// Limits the unsent data in the socket to about `bytes`. Returns `false` if the stream has no
    /// such limit, which needs TCP and Linux.
    pub(crate) fn limit_unsent(&self, bytes: i32) -> bool {
        // After a fork, the option would also change the parent's socket.
        !self.is_inherited() && self.as_unix().is_none() && self.socket().limit_unsent(bytes)
    }

    /// Writes buffered output to the socket without blocking.
    pub(crate) fn try_flush(&self) -> io::Result<()> {
        match self.usable()? {
            StreamKind::Tcp(_) | StreamKind::Unix(_) => Ok(()),
            #[cfg(feature = "rustls")]
            StreamKind::Tls(stream) => stream.try_flush(),
        }
    }

    /// Shuts down writing, so that the peer sees the end of the stream.
    pub(crate) fn finish(&self) {
        self.shut(Shutdown::Write);
    }

    /// Shuts down reading and writing.
    pub(crate) fn close(&self) {
        self.shut(Shutdown::Both);
    }

    fn shut(&self, how: Shutdown) {
        if self.is_inherited() {
            return;
        }

        #[cfg(feature = "rustls")]
        if let StreamKind::Tls(stream) = &*self.0 {
            stream.send_close_notify();
        }
        self.socket().shut_down(how);
    }

    /// Waits for data and reads it. Returns 0 at the end of the stream. Cancel safe.
    ///
    /// Each attempt consumes some of the task's cooperative scheduling budget. Otherwise a peer
    /// that sends continuously would keep the socket ready, so a read loop would never yield.
    /// Enclosing timeouts would then never fire, and the loop would monopolize the runtime thread.
    pub(crate) async fn read_buf(&self, input: &mut BytesMut) -> io::Result<usize> {
        self.read_up_to(input, ONE_READ_BYTES).await
    }

    /// Like [`read_buf`](Self::read_buf), but with `room` as the size of one read.
    pub(crate) async fn read_up_to(&self, input: &mut BytesMut, room: usize) -> io::Result<usize> {
        loop {
            tokio::task::consume_budget().await;
            self.readable().await?;
            match self.try_read_buf(input, room) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read,
            }
        }
    }

    /// Writes all of `bytes`. Not cancel safe, because part of the data may already have been
    /// written.
    pub(crate) async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        loop {
            let wrote = if bytes.is_empty() {
                self.try_flush().map(|()| 0)
            } else {
                self.try_write(bytes)
            };
            match wrote {
                Ok(_) if bytes.is_empty() => return Ok(()),
                Ok(count) => bytes = &bytes[count..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.writable().await?,
                Err(error) => return Err(error),
            }
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if !self.is_inherited() {
            self.socket().shut_down(Shutdown::Write);
        }
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket().as_fd()
    }
}

/// Reads up to `room` bytes from a socket. The read uses a thread-local buffer, so `input` grows only
/// by the number of bytes received.
fn drain(socket: &Socket, input: &mut BytesMut, room: usize) -> io::Result<usize> {
    thread_local! {
        static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    }
    // The buffer is unavailable while the thread is exiting.
    let mut buffer = BUFFER.try_with(Cell::take).unwrap_or_default();
    if buffer.len() < room {
        buffer = vec![0; room];
    }
    let read = socket.try_read(&mut buffer[..room]);
    if let Ok(count) = read {
        input.extend_from_slice(&buffer[..count]);
    }
    let _ = BUFFER.try_with(|place| place.set(buffer));
    read
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn read_allocates_only_for_received_bytes() {
        let (mut theirs, ours) = UnixStream::pair().expect("sockets");
        theirs.write_all(b"hello").await.expect("written");
        let (stream, mut input) = (Stream::unix(ours).expect("a stream"), BytesMut::new());
        stream.readable().await.expect("readable");
        stream.try_read_buf(&mut input, 64 << 10).expect("read");
        assert_eq!(&input[..], b"hello");
        assert!(input.capacity() < 1 << 10, "{}", input.capacity());
    }
}
