//! Packet I/O on the agent's sockets, and the conversion of its codes to C status values.

use core::ffi::c_int;
use std::io::IoSlice;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, retry_on_intr};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketAddrUnix, SocketFlags, SocketType};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, connect, recv, sendmsg};
use rustix::net::{socket_with, socketpair};

use crate::kill_switch;
use crate::packet::{
    Answer, COUNTER_IS_STALE, COUNTER_OUT_OF_RANGE, Code, PACKET_MAX, REGISTER, Request,
};

/// Status codes specific to `libdlm`.
pub(crate) const ECANCEL: c_int = 0x10001;
pub(crate) const EUNLOCK: c_int = 0x10002;
pub(crate) const EINPROG: c_int = 0x10003;
/// The internal error of a wait that has reached its timeout. Programs never see it.
pub(crate) const STILL_PENDING: Errno = Errno::INPROGRESS;

pub(crate) fn dial(path: &Path) -> Result<OwnedFd, Errno> {
    let flags = SocketFlags::CLOEXEC;
    let socket = socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
    let address = SocketAddrUnix::new(path)?;
    retry_on_intr(|| connect(&socket, &address))?;
    Ok(socket)
}

/// Sends a request and returns the result.
pub(crate) fn call(calls: &OwnedFd, request: &Request) -> Result<u64, Errno> {
    send(calls, &request.encode(), &[])?;
    receive_result(calls, None)
}

/// Registers this process with the agent, and returns this process's end of the kill switch.
pub(crate) fn register(calls: &OwnedFd) -> Result<OwnedFd, Errno> {
    let (switch, agents_switch) = kill_switch::create()?;
    call_with_reply_socket(calls, REGISTER, Some(agents_switch))
        .and_then(result)
        .map(|_| switch)
}

/// Sends a packet with a socket for the answer and the descriptor `extra`, and returns the answer.
pub(crate) fn call_with_reply_socket(
    calls: &OwnedFd,
    packet: &[u8],
    extra: Option<OwnedFd>,
) -> Result<Answer, Errno> {
    let flags = SocketFlags::CLOEXEC;
    let (reply, agents_reply) =
        socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
    let fds = [&agents_reply].into_iter().chain(&extra);
    send(calls, packet, &fds.map(|fd| fd.as_fd()).collect::<Vec<_>>())?;
    drop((agents_reply, extra));
    // A concurrent fork may keep `agents_reply` open, so also watch the call socket in case the
    // agent disconnects.
    let mut fds = [
        PollFd::new(&reply, PollFlags::IN),
        PollFd::new(calls, PollFlags::empty()),
    ];
    retry_on_intr(|| poll(&mut fds, None))?;
    if fds[0].revents().is_empty() {
        return Err(Errno::NOTCONN);
    }
    receive_answer(&reply)
}

/// Maps the errors of a closed connection to `ENOTCONN`.
fn disconnected(error: Errno) -> Errno {
    match error {
        Errno::PIPE | Errno::CONNRESET => Errno::NOTCONN,
        error => error,
    }
}

/// Sends a packet with up to two descriptors.
pub(crate) fn send(socket: &OwnedFd, packet: &[u8], fds: &[BorrowedFd<'_>]) -> Result<(), Errno> {
    let mut control = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut control = SendAncillaryBuffer::new(&mut control);
    if !fds.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(fds));
    }
    let packet = [IoSlice::new(packet)];
    let sent = retry_on_intr(|| sendmsg(socket, &packet, &mut control, SendFlags::NOSIGNAL));
    sent.map(drop).map_err(disconnected)
}

fn receive_answer(socket: &OwnedFd) -> Result<Answer, Errno> {
    let mut room = [0; PACKET_MAX];
    let len = receive(socket, &mut room, RecvFlags::empty()).map_err(disconnected)?;
    Answer::decode(&room[..len]).ok_or(Errno::NOTCONN)
}

pub(crate) fn result(answer: Answer) -> Result<u64, Errno> {
    match Code::of(answer.code) {
        Some(Code::Done) => Ok(answer.result),
        Some(Code::Invalid) if answer.result == COUNTER_IS_STALE => Err(Errno::STALE),
        Some(Code::Invalid) if answer.result == COUNTER_OUT_OF_RANGE => Err(Errno::RANGE),
        code => Err(Errno::from_raw_os_error(status(code))),
    }
}

pub(crate) fn receive(socket: &OwnedFd, room: &mut [u8], flags: RecvFlags) -> Result<usize, Errno> {
    retry_on_intr(|| recv(socket, &mut *room, flags)).map(|(len, _)| len)
}

/// Converts a protocol code to the status that C programs expect.
pub(crate) fn status(code: Option<Code>) -> c_int {
    let known = match code {
        Some(Code::Done) => return 0,
        Some(Code::Unlocked) => return EUNLOCK,
        Some(Code::Cancelled) => return ECANCEL,
        Some(Code::WouldBlock) => Errno::AGAIN,
        Some(Code::TimedOut) => Errno::TIMEDOUT,
        Some(Code::Deadlock) => Errno::DEADLK,
        Some(Code::Busy) => Errno::BUSY,
        Some(Code::Invalid) => Errno::INVAL,
        Some(Code::NotFound) => Errno::NOENT,
        Some(Code::Exists) => Errno::EXIST,
        Some(Code::TooMany) => Errno::NOLCK,
        Some(Code::NotAllowed) => Errno::ACCESS,
        Some(Code::NotConnected) | None => Errno::NOTCONN,
    };
    known.raw_os_error()
}

/// Receives an answer and returns its result. Fails with [`STILL_PENDING`] after `timeout`.
pub(crate) fn receive_result(socket: &OwnedFd, timeout: Option<Duration>) -> Result<u64, Errno> {
    if let Some(timeout) = timeout {
        let started = Instant::now();
        let left = || Timespec::try_from(timeout.saturating_sub(started.elapsed())).ok();
        let mut fds = [PollFd::new(socket, PollFlags::IN)];
        if retry_on_intr(|| poll(&mut fds, left().as_ref())) == Ok(0) {
            return Err(STILL_PENDING);
        }
    }
    receive_answer(socket).and_then(result)
}
