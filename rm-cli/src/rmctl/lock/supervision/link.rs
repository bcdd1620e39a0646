//! The descriptors that connect the front and the keeper.
//!
//! # Proof of exit
//!
//! Work can outlive either process, so a server must not reclaim the locks when one of them exits.
//! Instead, the keeper passes the server an eventfd. If one process dies, the other signals the
//! eventfd once no work is left. If both die, the server waits for the lease.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;

use nix::libc;
use rustix::io::Errno;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize};

use super::work::Work;

/// Maximum size of a report, which fits [`DAEMONS_MAX`](super::daemons::DAEMONS_MAX) sessions.
const REPORT_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of descriptors in one message. Linux allows 253.
const DESCRIPTORS_MAX: usize = 128;
const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX));

/// A command that may be running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) work: Work,
    /// When the work is due for SIGTERM, in milliseconds of the boot clock.
    pub(super) term_at_ms: Option<u64>,
    /// When the work is due for SIGKILL, in milliseconds of the boot clock.
    pub(super) kill_at_ms: Option<u64>,
}

/// One process's end of the link. No method blocks, because the other process may be suspended.
#[derive(Debug)]
pub(super) struct Link {
    /// Carries reports to the front. Carries locked files, and then interventions, to the keeper.
    pub(super) socket: UnixDatagram,
    /// One end of a pipe that carries no data, and that closes when the keeper exits.
    lifeline: OwnedFd,
    pub(super) proof: Option<Arc<OwnedFd>>,
    /// The latest report that was sent or received. `None` if no command is running.
    pub(super) report: Option<Report>,
}

impl Link {
    /// Creates both ends. An exit can be proved only if the processes adopt orphans.
    pub(super) fn pair(adopts_orphans: bool) -> io::Result<(Self, Self)> {
        let proof = adopts_orphans.then(open_event).flatten().map(Arc::new);
        let end = |socket: UnixDatagram, lifeline: OwnedFd| {
            socket.set_nonblocking(true)?;
            io::Result::Ok(Self {
                socket,
                lifeline,
                proof: proof.clone(),
                report: None,
            })
        };

        let (front, keeper) = UnixDatagram::pair()?;
        let (reader, writer) = io::pipe()?;
        Ok((end(front, reader.into())?, end(keeper, writer.into())?))
    }

    /// Makes the kernel send SIGCONT to the front when the keeper exits, so that even a suspended
    /// front kills the work. Only Linux supports this.
    #[expect(unsafe_code, reason = "no safe wrapper has these `fcntl` commands")]
    pub(super) fn resume_when_closed(&self) {
        const F_SETSIG: libc::c_int = 10;
        let pipe = self.lifeline.as_raw_fd();

        // SAFETY: These commands take integers, and access no memory. `O_ASYNC` is set last, because
        // the default signal would end the process.
        let _ = cfg!(target_os = "linux")
            && unsafe {
                libc::fcntl(pipe, F_SETSIG, libc::SIGCONT) == 0
                    && libc::fcntl(pipe, libc::F_SETOWN, libc::getpid()) == 0
                    && libc::fcntl(pipe, libc::F_SETFL, libc::O_ASYNC) == 0
            };
    }

    /// Sends `report` to the front, unless the front already has it.
    pub(super) fn send_report(&mut self, report: Option<Report>) -> io::Result<()> {
        if report != self.report {
            self.socket.send(&serde_json::to_vec(&report)?)?;
            self.report = report;
        }
        Ok(())
    }

    /// Reads the reports that have arrived, and keeps the latest one.
    pub(super) fn receive_reports(&mut self) {
        let mut bytes = vec![0; REPORT_BYTES_MAX];
        while let Ok(length @ 1..) = self.socket.recv(&mut bytes) {
            if let Ok(report) = serde_json::from_slice(&bytes[..length]) {
                self.report = report;
            }
        }
    }

    /// Tells the keeper that the front is about to signal the work.
    pub(super) fn send_intervention(&self) {
        // This fails only if the keeper has died, or has not read earlier interventions.
        let _ = self.socket.send(b"!");
    }

    /// Returns `true` if the front has signaled the work.
    pub(super) fn receive_intervention(&self) -> bool {
        self.socket.recv(&mut [0]).is_ok()
    }

    /// Sends copies of the `files` to the keeper.
    pub(super) fn send_files(&self, files: &[BorrowedFd<'_>]) -> io::Result<()> {
        let chunks = files.chunks(DESCRIPTORS_MAX);
        let count = chunks.len();
        for (index, chunk) in chunks.enumerate() {
            let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
            let mut control = SendAncillaryBuffer::new(&mut space);
            control.push(SendAncillaryMessage::ScmRights(chunk));

            let is_last = [u8::from(index + 1 == count)];
            sendmsg(
                &self.socket,
                &[IoSlice::new(&is_last)],
                &mut control,
                SendFlags::empty(),
            )?;
        }
        Ok(())
    }

    /// Adds the files of one message to `files`. Returns `true` if that was the last message.
    pub(super) fn receive_files(&self, files: &mut Vec<OwnedFd>) -> io::Result<bool> {
        let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut is_last = [0];
        let mut data = [IoSliceMut::new(&mut is_last)];
        let received = recvmsg(&self.socket, &mut data, &mut control, RecvFlags::empty())?;
        if received.flags.contains(ReturnFlags::CTRUNC) {
            return Err(Errno::MFILE.into());
        }

        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(descriptors) = message {
                files.extend(descriptors);
            }
        }
        Ok(is_last == [1])
    }

    /// Tells the server that no work is left, so that it reclaims the locks.
    pub(super) fn prove_exit(&self) {
        if let Some(proof) = &self.proof {
            // If the write fails, the lease applies.
            let _ = rustix::io::write(proof, &1_u64.to_ne_bytes());
        }
    }
}

/// Opens an eventfd that the command does not inherit.
fn open_event() -> Option<OwnedFd> {
    #[cfg(target_os = "linux")]
    return rustix::event::eventfd(0, rustix::event::EventfdFlags::CLOEXEC).ok();
    #[cfg(not(target_os = "linux"))]
    None
}
