//! `SOCK_SEQPACKET` Unix sockets for tokio, whose own connection-oriented sockets are stream-only.

use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::net as sync;
use std::path::Path;

use rm_node::internal::{SocketFile, place};
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendFlags, SocketAddrUnix,
    SocketFlags, SocketType, bind, listen, recvmsg, send, socket_with, sockopt,
};
use rustix::process::Pid;
use tokio::io::Interest;
use tokio::net::{UnixListener, UnixStream};

/// Maximum number of connections waiting to be accepted.
const BACKLOG: i32 = 128;

/// A listener for `libdlm` programs. The socket file is removed on drop.
#[derive(Debug)]
pub(crate) struct DlmListener {
    socket: UnixListener,
    /// A descriptor that is closed in order to turn a program away when no other is left.
    spare: Option<OwnedFd>,
    _file: SocketFile,
}

impl DlmListener {
    pub(crate) async fn bind(path: &Path, mode: u32) -> io::Result<Self> {
        let bound = |path: &Path| {
            let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
            let socket = socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
            bind(&socket, &SocketAddrUnix::new(path)?)?;
            Ok(socket)
        };
        let (socket, file): (OwnedFd, _) = place(path, mode, bound).await?;
        listen(&socket, BACKLOG)?;
        Ok(Self {
            spare: socket.try_clone().ok(),
            socket: UnixListener::from_std(sync::UnixListener::from(socket))?,
            _file: file,
        })
    }

    /// Accepts a connection. If that fails, closes a waiting connection, so that its program gets
    /// an error and does not hang.
    pub(crate) async fn accept(&mut self) -> io::Result<PacketSocket> {
        let accepted = self.socket.accept().await;
        if accepted.is_err() {
            self.spare = None;
            drop(rustix::net::accept_with(&self.socket, SocketFlags::CLOEXEC));
            self.spare = rustix::io::fcntl_dupfd_cloexec(&self.socket, 0).ok();
        }
        let (socket, _) = accepted?;
        sockopt::set_socket_passcred(&socket, true)?;
        Ok(PacketSocket(socket))
    }
}

/// A connection to a program. Each read or write transfers exactly one packet.
#[derive(Debug)]
pub(crate) struct PacketSocket(UnixStream);

impl PacketSocket {
    /// Returns the process ID of the peer.
    pub(crate) fn process(&self) -> io::Result<Pid> {
        let process = self.0.peer_cred()?.pid().and_then(Pid::from_raw);
        process.ok_or_else(|| io::Error::other("the program runs in another PID namespace"))
    }

    /// Receives the next packet, truncated to the size of `room`. An empty result means that the
    /// peer has closed the connection.
    pub(crate) async fn receive<'a>(&self, room: &'a mut [u8]) -> io::Result<&'a [u8]> {
        let read = || Ok(rustix::io::read(&self.0, &mut *room)?);
        let len = self.0.async_io(Interest::READABLE, read).await?;
        Ok(&room[..len])
    }

    /// Receives a packet like [`receive`](Self::receive), and also returns its sender and any
    /// attached file descriptors.
    pub(crate) async fn receive_from<'a>(
        &self,
        room: &'a mut [u8],
    ) -> io::Result<(&'a [u8], PacketOrigin)> {
        let receive = || {
            let mut control =
                [MaybeUninit::uninit(); rustix::cmsg_space!(ScmCredentials(1), ScmRights(2))];
            let mut control = RecvAncillaryBuffer::new(&mut control);
            let packet = &mut [IoSliceMut::new(room)];
            let received = recvmsg(&self.0, packet, &mut control, RecvFlags::CMSG_CLOEXEC)?;
            let mut origin = PacketOrigin::default();
            control.drain().for_each(|message| origin.add(message));
            Ok((received.bytes, origin))
        };
        let (len, origin) = self.0.async_io(Interest::READABLE, receive).await?;
        Ok((&room[..len], origin))
    }

    /// Sends a packet, waiting if the socket's buffer is full.
    pub(crate) async fn send(&self, packet: &[u8]) -> io::Result<()> {
        let write = || Ok(send(&self.0, packet, SendFlags::NOSIGNAL)?);
        self.0.async_io(Interest::WRITABLE, write).await.map(drop)
    }
}

/// The sender of a packet, and the descriptors that it attached.
#[derive(Debug, Default)]
pub(crate) struct PacketOrigin {
    pub(crate) process: Option<Pid>,
    pub(crate) descriptors: Vec<OwnedFd>,
}

impl PacketOrigin {
    fn add(&mut self, message: RecvAncillaryMessage<'_>) {
        match message {
            RecvAncillaryMessage::ScmCredentials(sender) => self.process = Some(sender.pid),
            RecvAncillaryMessage::ScmRights(descriptors) => self.descriptors.extend(descriptors),
            _ => {}
        }
    }
}

/// A blocking connection from `rmctl` to the daemon, which makes one call at a time.
#[derive(Debug)]
pub(crate) struct DlmCaller(OwnedFd);

impl DlmCaller {
    pub(crate) fn connect(path: &Path) -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC;
        let socket = socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        rustix::net::connect(&socket, &SocketAddrUnix::new(path)?)?;
        Ok(Self(socket))
    }

    /// Sends a packet and returns the reply.
    pub(crate) fn call<'a>(&self, packet: &[u8], room: &'a mut [u8]) -> io::Result<&'a [u8]> {
        send(&self.0, packet, SendFlags::NOSIGNAL)?;
        let len = rustix::io::retry_on_intr(|| rustix::io::read(&self.0, &mut *room))?;
        Ok(&room[..len])
    }
}
