//! One connection, whatever it is made of.
//!
//! It is written from whichever thread has something to say, and read by one task; both try, and wait only where the
//! socket is not ready. **Invariant:** after [`Stream::try_read_buf`] nothing that was read stays behind in the stream
//! unless [`Stream::readable`] says at once that there is something; after [`Stream::try_flush`] nothing that was written
//! stays behind at all.
//!
//! **Fork.** A forked child shares the socket and its registration with the poller. The child can
//! therefore neither use nor drop an inherited stream. The parent shuts the socket down before it
//! closes it, so that the peer sees the end even while a child has a copy.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};
use std::time::SystemTime;

use bytes::BytesMut;
#[cfg(feature = "objects")]
use rm_core::access::Identity;
use rm_process::ProcessBound;
use rustix::net::{Shutdown, shutdown};
use tokio::io::Interest;
use tokio::net::{TcpStream, UnixStream};

#[cfg(feature = "tls")]
use super::tls::TlsStream;
use crate::error::INHERITED;

/// What [`Stream::read_buf`] reads at most.
const ONE_READ_BYTES: usize = 4 << 10;

/// A connection. All of its methods may be used from several threads at once.
#[derive(Debug)]
pub(crate) struct Stream(ProcessBound<StreamKind>);

#[derive(Debug)]
enum StreamKind {
    Tcp(TcpStream),
    Unix(UnixStream),
    #[cfg(feature = "tls")]
    Tls(Box<TlsStream>),
}

impl Stream {
    /// Plain TCP.
    pub(crate) fn tcp(stream: TcpStream) -> Self {
        let _ = stream.set_nodelay(true);
        Self(ProcessBound::new(StreamKind::Tcp(stream)))
    }

    pub(crate) fn unix(stream: UnixStream) -> Self {
        Self(ProcessBound::new(StreamKind::Unix(stream)))
    }

    #[cfg(feature = "tls")]
    pub(super) fn tls(stream: TlsStream) -> Self {
        Self(ProcessBound::new(StreamKind::Tls(Box::new(stream))))
    }

    /// Returns `true` if the stream belongs to a process that this one was forked from.
    pub(crate) fn is_inherited(&self) -> bool {
        ProcessBound::is_inherited(&self.0)
    }

    /// Returns the connection for I/O, which only the process that opened it may do.
    fn usable(&self) -> io::Result<&StreamKind> {
        if self.is_inherited() {
            return Err(io::Error::other(INHERITED));
        }
        Ok(&self.0)
    }

    /// The addresses of its ends, this one first; `None` where they have none.
    pub(crate) fn ends(&self) -> Option<(SocketAddr, SocketAddr)> {
        let socket = match &*self.0 {
            StreamKind::Tcp(stream) => stream,
            StreamKind::Unix(_) => return None,
            #[cfg(feature = "tls")]
            StreamKind::Tls(stream) => stream.socket(),
        };
        // One that listens to both families has the older in the clothes of the newer.
        let plain = |end: SocketAddr| SocketAddr::new(end.ip().to_canonical(), end.port());
        let ends = (socket.local_addr().ok()?, socket.peer_addr().ok()?);
        Some((plain(ends.0), plain(ends.1)))
    }

    /// The number of files and connections that the process has open at least: a new one gets the lowest number that is free.
    pub(crate) fn open_files(&self) -> u64 {
        u64::try_from(self.as_fd().as_raw_fd()).unwrap_or(0)
    }

    /// The name in the other side's certificate, and until when it is good; if it showed one.
    pub(crate) fn certificate(&self) -> Option<(String, SystemTime)> {
        match &*self.0 {
            StreamKind::Tcp(_) | StreamKind::Unix(_) => None,
            #[cfg(feature = "tls")]
            StreamKind::Tls(stream) => stream.certificate(),
        }
    }

    /// Returns the identity that a dialed server has proved, by the same means as a caller.
    #[cfg(feature = "objects")]
    pub(crate) fn server_identity(&self) -> Identity {
        match &*self.0 {
            StreamKind::Tcp(_) => Identity::anonymous(),
            StreamKind::Unix(stream) => super::unix::identity(stream).unwrap_or_default(),
            #[cfg(feature = "tls")]
            StreamKind::Tls(stream) => stream.identity().unwrap_or_default(),
        }
    }

    /// Fails if the other side's certificate has expired, or if its CA is no longer trusted.
    #[cfg(feature = "objects")]
    pub(crate) fn check_certificate(&self, transport: &super::Transport) -> Result<(), String> {
        #[cfg(feature = "tls")]
        if let (StreamKind::Tls(stream), Some(config)) = (&*self.0, transport.tls_config()) {
            return stream.check_certificate(config);
        }
        let _ = transport;
        Ok(())
    }

    /// Waits until there may be something to read. Cancel safe.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        match self.usable()? {
            StreamKind::Tcp(stream) => stream.readable().await,
            StreamKind::Unix(stream) => stream.readable().await,
            #[cfg(feature = "tls")]
            StreamKind::Tls(stream) => stream.readable().await,
        }
    }

    /// Waits until something may be written. Cancel safe.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        match self.usable()? {
            StreamKind::Tcp(stream) => stream.writable().await,
            StreamKind::Unix(stream) => stream.writable().await,
            #[cfg(feature = "tls")]
            StreamKind::Tls(stream) => stream.socket().writable().await,
        }
    }

    /// Reads what there is, without waiting, up to `room` bytes; of what is encrypted, as many more as came in one record.
    /// 0 is the end.
    pub(crate) fn try_read_buf(&self, input: &mut BytesMut, room: usize) -> io::Result<usize> {
        match self.usable()? {
            StreamKind::Tcp(stream) => {
                let try_io = |read: Read<'_>| stream.try_io(Interest::READABLE, read);
                drain(stream, try_io, input, room)
            }
            StreamKind::Unix(stream) => {
                let try_io = |read: Read<'_>| stream.try_io(Interest::READABLE, read);
                drain(stream, try_io, input, room)
            }
            #[cfg(feature = "tls")]
            StreamKind::Tls(stream) => stream.try_read_buf(input, room),
        }
    }

    /// Takes some of `bytes` to write, without waiting. Some of what it took may stay behind until the next
    /// [`try_flush`](Self::try_flush).
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self.usable()? {
            StreamKind::Tcp(stream) => stream.try_write(bytes),
            StreamKind::Unix(stream) => stream.try_write(bytes),
            #[cfg(feature = "tls")]
            StreamKind::Tls(stream) => stream.try_write(bytes),
        }
    }

    /// Hands the system what stayed behind, without waiting.
    pub(crate) fn try_flush(&self) -> io::Result<()> {
        match self.usable()? {
            StreamKind::Tcp(_) | StreamKind::Unix(_) => Ok(()),
            #[cfg(feature = "tls")]
            StreamKind::Tls(stream) => stream.try_flush(),
        }
    }

    /// Nothing more is written: the other side sees the end.
    pub(crate) fn finish(&self) {
        self.shut(Shutdown::Write);
    }

    /// Nothing more is written or read.
    pub(crate) fn close(&self) {
        self.shut(Shutdown::Both);
    }

    fn shut(&self, how: Shutdown) {
        let Ok(kind) = self.usable() else {
            return;
        };
        // A connection that broke is closed already.
        let _ = match kind {
            StreamKind::Tcp(stream) => shutdown(stream, how),
            StreamKind::Unix(stream) => shutdown(stream, how),
            #[cfg(feature = "tls")]
            StreamKind::Tls(stream) => {
                stream.say_end();
                shutdown(stream.socket(), how)
            }
        };
    }

    /// Waits for something to read, and reads it. 0 is the end. Cancel safe.
    ///
    /// Against a peer that talks without end the socket is always ready, and whoever reads in a loop would never wait: no
    /// timeout around it would be looked at, and this thread of the runtime would do nothing else. So each try is a part of
    /// the task's budget.
    pub(crate) async fn read_buf(&self, input: &mut BytesMut) -> io::Result<usize> {
        loop {
            tokio::task::consume_budget().await;
            self.readable().await?;
            match self.try_read_buf(input, ONE_READ_BYTES) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read,
            }
        }
    }

    /// Writes all of it. Not cancel safe: some of it may have been written.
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
            let _ = shutdown(&*self, Shutdown::Write);
        }
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match &*self.0 {
            StreamKind::Tcp(stream) => stream.as_fd(),
            StreamKind::Unix(stream) => stream.as_fd(),
            #[cfg(feature = "tls")]
            StreamKind::Tls(stream) => stream.socket().as_fd(),
        }
    }
}

/// One read, which says that it would have to wait where nothing is left to read.
type Read<'a> = &'a mut dyn FnMut() -> io::Result<()>;

/// Reads up to `room` bytes off a socket.
///
/// A read that did not fill its room has emptied the socket. The runtime is told so, by way of `try_io`, which spares the next
/// read, that would find nothing. The room is the thread's, so `input` grows by what has come and no more.
fn drain(
    socket: &impl AsFd,
    try_io: impl FnOnce(Read<'_>) -> io::Result<()>,
    input: &mut BytesMut,
    room: usize,
) -> io::Result<usize> {
    thread_local! {
        static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    }
    // A thread that is being torn down has none any more.
    let mut buffer = BUFFER.try_with(Cell::take).unwrap_or_default();
    if buffer.len() < room {
        buffer = vec![0; room];
    }
    let mut count = 0;
    let tried = try_io(&mut || {
        let read = || rustix::io::read(socket, &mut buffer[..room]);
        count = rustix::io::retry_on_intr(read)?;
        if count == 0 || count == room {
            Ok(())
        } else {
            Err(io::ErrorKind::WouldBlock.into())
        }
    });
    input.extend_from_slice(&buffer[..count]);
    let _ = BUFFER.try_with(|place| place.set(buffer));
    match tried {
        Err(_) if count > 0 => Ok(count),
        tried => tried.map(|()| count),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn a_read_takes_memory_for_what_has_come_and_not_for_its_room() {
        let (mut theirs, ours) = UnixStream::pair().expect("sockets");
        theirs.write_all(b"hello").await.expect("written");
        let (stream, mut input) = (Stream::unix(ours), BytesMut::new());
        stream.readable().await.expect("readable");
        stream.try_read_buf(&mut input, 64 << 10).expect("read");
        assert_eq!(&input[..], b"hello");
        assert!(input.capacity() < 1 << 10, "{}", input.capacity());
    }
}
