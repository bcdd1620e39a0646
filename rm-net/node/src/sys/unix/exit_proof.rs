//! Sends, receives and watches the descriptor of an [`ExitProof`].

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::ops::Deref;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use rm_process::{ProcessBound, Unpoisoned as _};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, recvmsg,
};
use tokio::io::Interest;
use tokio::net::UnixStream;

use super::process::files_max;
use super::socket::{Registration, Socket, register};
use crate::sys::exit_proof::{ExitProof, OfferedProof};

#[cfg(target_os = "linux")]
const RECV_FLAGS: RecvFlags = RecvFlags::CMSG_CLOEXEC;
#[cfg(not(target_os = "linux"))]
const RECV_FLAGS: RecvFlags = RecvFlags::empty();

impl ExitProof {
    fn open(&self) -> Option<Arc<OwnedFd>> {
        match self {
            #[cfg(target_os = "linux")]
            Self::OwnProcess => {
                use rustix::process::{PidfdFlags, getpid, pidfd_open};
                pidfd_open(getpid(), PidfdFlags::empty()).ok().map(Arc::new)
            }
            #[cfg(not(target_os = "linux"))]
            Self::OwnProcess => None,
            Self::Signaled(descriptor) => Some(Arc::clone(descriptor)),
        }
    }
}

/// A descriptor that becomes readable when a client has exited.
#[derive(Debug)]
pub struct ExitWatch(ProcessBound<Registration>);

impl ExitWatch {
    /// Watches a pidfd or an eventfd.
    ///
    /// # Errors
    ///
    /// Fails if the runtime cannot watch the descriptor, such as a file on disk.
    pub fn new(descriptor: OwnedFd) -> io::Result<Self> {
        let watched = register(Arc::new(descriptor), Interest::READABLE)?;
        Ok(Self(ProcessBound::new(watched)))
    }

    /// Watches a descriptor that a client has passed, if it can prove an exit.
    fn from_client(descriptor: OwnedFd) -> Option<Self> {
        // Keep the upper half of the descriptors for connections. Descriptor numbers are assigned
        // in ascending order.
        let most = files_max();
        let has_room = u64::try_from(descriptor.as_raw_fd()).is_ok_and(|open| open < most / 2);
        // A pipe or socket also becomes readable when its other end is merely closed.
        let kind = FileType::from_raw_mode(fstat(&descriptor).ok()?.st_mode);
        if !has_room || !matches!(kind, FileType::Unknown | FileType::RegularFile) {
            return None;
        }
        Self::new(descriptor).ok()
    }

    /// Waits until the client has exited. Returns `false` if the descriptor cannot be watched.
    pub async fn exited(&self) -> bool {
        // The runtime may report readiness spuriously, so only the kernel's answer counts.
        while self.0.readable().await.is_ok() {
            match self.0.try_io(Interest::READABLE, |_| self.confirm_exit()) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                confirmed => return confirmed.unwrap_or(false),
            }
        }
        false
    }

    /// Returns `true` if the descriptor is readable now, and `false` if it reports only an error.
    /// Fails with `WouldBlock` if it reports nothing.
    fn confirm_exit(&self) -> io::Result<bool> {
        let mut polled = [PollFd::new(&*self.0, PollFlags::IN)];
        match rustix::io::retry_on_intr(|| poll(&mut polled, Some(&Timespec::default())))? {
            0 => Err(io::ErrorKind::WouldBlock.into()),
            _ => Ok(polled[0].revents().contains(PollFlags::IN)),
        }
    }
}

/// A Unix stream whose first bytes can carry an [`ExitProof`].
#[derive(Debug)]
pub(crate) struct UnixConnection {
    stream: Socket,
    /// The identity of the user at the other end.
    #[cfg(feature = "objects")]
    pub(crate) identity: rm_core::access::Identity,
    /// The proof to send with the first write.
    offered: Mutex<Option<OfferedProof>>,
    received: Mutex<Option<ExitWatch>>,
}

impl UnixConnection {
    pub(crate) fn new(stream: UnixStream) -> io::Result<Self> {
        Ok(Self {
            #[cfg(feature = "objects")]
            identity: super::unix_socket::identity(&stream).unwrap_or_default(),
            stream: Socket::unix(stream)?,
            offered: Mutex::default(),
            received: Mutex::default(),
        })
    }

    pub(crate) fn offer(&self, proof: &OfferedProof) {
        *self.offered.lock().unpoisoned() = Some(Arc::clone(proof));
    }

    pub(crate) fn take_watch(&self) -> Option<ExitWatch> {
        self.received.lock().unpoisoned().take()
    }

    /// Writes a prefix of `bytes`, with the offered proof if this is the first write.
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let offered = self.offered.lock().unpoisoned().take();
        let descriptor = offered.and_then(|proof| proof.lock().unpoisoned().as_ref()?.open());
        if let Some(descriptor) = descriptor {
            let descriptors = [descriptor.as_fd()];
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            control.push(SendAncillaryMessage::ScmRights(&descriptors));
            // A new socket has buffer space. If the system forbids passing descriptors, continue
            // without the proof.
            if let Ok(count) = self.try_write_message(&[IoSlice::new(bytes)], &mut control) {
                return Ok(count);
            }
        }
        self.stream.try_write(bytes)
    }

    /// Reads the connection's first byte, and keeps any descriptor that it carries.
    pub(crate) async fn read_first(&self, input: &mut BytesMut) -> io::Result<()> {
        let mut receive = || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let (mut control, mut byte) = (RecvAncillaryBuffer::new(&mut space), [0]);
            let parts = &mut [IoSliceMut::new(&mut byte)];
            let read = recvmsg(self, parts, &mut control, RECV_FLAGS)?;
            input.extend_from_slice(&byte[..read.bytes]);
            let descriptor = control.drain().find_map(|message| match message {
                RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
                _ => None,
            });
            *self.received.lock().unpoisoned() = descriptor.and_then(ExitWatch::from_client);
            Ok(read.bytes)
        };
        loop {
            self.readable().await?;
            match self.try_read_with(1, &mut receive) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read.map(drop),
            }
        }
    }
}

impl Deref for UnixConnection {
    type Target = Socket;

    fn deref(&self) -> &Socket {
        &self.stream
    }
}

impl AsFd for UnixConnection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}
