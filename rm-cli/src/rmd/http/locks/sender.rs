//! Identifies the process that writes to a Unix socket.
//!
//! `SO_PEERCRED` names the process that connected, which may have passed the socket to a child.
//! With `SO_PASSCRED` on the listener, Linux names the sender of the bytes in each read. The HTTP
//! parser reads ahead, so a request has a known sender only if its whole connection has just one.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use rm_process::Unpoisoned as _;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::UnixStream;

/// The origin of the bytes that a connection has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sender {
    #[cfg_attr(
        not(target_os = "linux"),
        expect(dead_code, reason = "only Linux names senders")
    )]
    Process(i32),
    /// A process outside the agent's PID namespace, or on a system that does not name senders.
    Unknown,
    Several,
}

/// A handle to the sender of one connection.
#[derive(Clone, Debug, Default)]
pub(super) struct SenderRecord(Arc<Mutex<Option<Sender>>>);

impl SenderRecord {
    pub(super) fn get(&self) -> Sender {
        self.0.lock().unpoisoned().unwrap_or(Sender::Unknown)
    }

    fn add(&self, sender: Sender) {
        let mut recorded = self.0.lock().unpoisoned();
        let is_same = recorded.is_none_or(|earlier| earlier == sender);
        *recorded = Some(if is_same { sender } else { Sender::Several });
    }
}

/// A Unix stream that records the sender of the bytes that it reads.
#[derive(Debug)]
pub(super) struct SenderStream {
    stream: UnixStream,
    record: SenderRecord,
}

impl SenderStream {
    pub(super) fn new(stream: UnixStream) -> (Self, SenderRecord) {
        let record = SenderRecord::default();
        let handle = record.clone();
        (Self { stream, record }, handle)
    }
}

impl AsyncRead for SenderStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (count, sender) = loop {
            ready!(self.stream.poll_read_ready(cx))?;
            let read = || receive(&self.stream, buffer.initialize_unfilled());
            match self.stream.try_io(Interest::READABLE, read) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                received => break received?,
            }
        };

        // The end of the stream has no sender.
        if count > 0 {
            self.record.add(sender);
        }
        buffer.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SenderStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Reads bytes from one sender, and returns their number and that sender.
///
/// The credentials of rustix cannot represent the ID 0 of an invisible process, so this uses nix.
#[cfg(target_os = "linux")]
fn receive(stream: &UnixStream, bytes: &mut [u8]) -> io::Result<(usize, Sender)> {
    use std::os::fd::AsRawFd as _;

    use nix::sys::socket::{ControlMessageOwned, MsgFlags, UnixCredentials, recvmsg};

    // The credentials fill this buffer, so the kernel discards any attached descriptors.
    let mut control = nix::cmsg_space!(UnixCredentials);
    let mut slices = [io::IoSliceMut::new(bytes)];
    let (socket, flags) = (stream.as_raw_fd(), MsgFlags::MSG_CMSG_CLOEXEC);
    let received = recvmsg::<()>(socket, &mut slices, Some(&mut control), flags)?;

    let sender = match received.cmsgs().ok().and_then(|mut all| all.next()) {
        Some(ControlMessageOwned::ScmCredentials(sender)) if sender.pid() > 0 => {
            Sender::Process(sender.pid())
        }
        _ => Sender::Unknown,
    };
    Ok((received.bytes, sender))
}

#[cfg(not(target_os = "linux"))]
fn receive(stream: &UnixStream, bytes: &mut [u8]) -> io::Result<(usize, Sender)> {
    Ok((rustix::io::read(stream, bytes)?, Sender::Unknown))
}
