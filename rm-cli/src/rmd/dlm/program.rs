//! Serves one program that has opened a lockspace: handles its calls, and sends it notices
//! (completion and blocking callbacks).
//!
//! One task serves both of the program's sockets, one for calls and one for notices. When the call
//! socket closes, for example because the program exits, the task ends and the program's locks are
//! released. Notices are queued here if the program reads them slowly. The queue is bounded,
//! because there are no more notices than calls, and calls are refused beyond a limit.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rm_core::runtime::AcquireError;
use rm_dlm::Mode;
use rm_dlm::manager::{
    Call, CallError, Completion, Flags, Follows, Join, JoinError, LeaveError, LockId, Lockspace,
    Notice, Session, Status, Unlock,
};
use rm_dlm::packet::{self, Answer, Code, Extension, Name, PACKET_MAX, Request, Value};
use rm_node::internal::task::TaskSet;
use rustix::net::SendFlags;
use rustix::process::Pid;
use tokio::sync::oneshot;

use super::processes::Processes;
use super::server::{DlmContext, Ending};
use super::{counters, lost};
use crate::args::LossPolicy;
use crate::host::dlm_files::HOST_NUMBER;
use crate::host::dlm_socket::{PacketOrigin, PacketSocket};

const LOG_TARGET: &str = "rm_net::cli::dlm::program";

/// How long a join waits for the agent to connect to a server, which is necessary right after
/// startup.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves a connection until the program closes it or sends an invalid packet.
pub(crate) async fn serve(shared: Arc<DlmContext>, socket: PacketSocket) -> io::Result<()> {
    let process = socket.process()?;
    // The extra byte makes an oversized packet detectable.
    let mut room = [0; PACKET_MAX + 1];
    loop {
        let (request, group) = match socket.receive(&mut room).await? {
            [] => return Ok(()),
            packet => match Extension::decode(packet) {
                Some(Extension::OpenGroup(call)) => {
                    let open = packet::Open {
                        version: call.version,
                        how: 0,
                        name: call.name,
                    };
                    (Some(Request::Open(open)), Some(call.group))
                }
                _ => (Request::decode(packet), None),
            },
        };
        let answer = match request {
            Some(Request::Open(open)) if open.version == packet::VERSION => {
                match enter(&shared, &open).await {
                    Ok(space) => {
                        let program = Program::new(shared, space, process, group);
                        return program.run(socket).await;
                    }
                    Err(code) => answer(Err(code)),
                }
            }
            Some(Request::Attach(number)) => {
                let Some(program) = shared.take_waiting(number, process) else {
                    socket.send(&answer(Err(Code::NotFound)).encode()).await?;
                    return Ok(());
                };
                let attached = answer(Ok(packet::ACCEPTS_REGISTER | packet::ACCEPTS_COUNT));
                socket.send(&attached.encode()).await?;
                // If the program has already exited, the socket is no longer needed.
                drop(program.send(socket));
                return Ok(());
            }
            Some(Request::Leave(leave)) => answer(self::leave(&shared, &leave).await),
            Some(Request::List(list)) if list.version == packet::VERSION => {
                shared.next_space(&list)
            }
            _ => {
                socket.send(&answer(Err(Code::Invalid)).encode()).await?;
                return Ok(());
            }
        };
        socket.send(&answer.encode()).await?;
    }
}

fn answer(result: Result<u64, Code>) -> Answer {
    Answer {
        code: result.as_ref().err().copied().unwrap_or(Code::Done) as u32,
        result: result.unwrap_or_default(),
        name: Name::default(),
    }
}

/// Sends an answer on a socket that came with its request.
fn reply_on(socket: &OwnedFd, answer: Answer) {
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    // If this fails, the process sees the socket close and treats that as a refusal.
    let _ = rustix::net::send(socket, &answer.encode(), flags);
}

/// Opens a lockspace, and joins it first if `open` requests that.
async fn enter(shared: &DlmContext, open: &packet::Open) -> Result<Lockspace, Code> {
    let name = open.name.as_slice();
    let space = match open.how {
        0 => shared.manager.find(name).ok_or(Code::NotFound)?,
        1 => join(shared, name, Join::Any).await?,
        2 => join(shared, name, Join::New).await?,
        _ => return Err(Code::Invalid),
    };
    if let Err(error) = shared.membership.show(&space).await {
        // Without the configfs files, lvmlockd would conclude that no other host is in the
        // lockspace.
        tracing::error!(target: LOG_TARGET, %error, "cannot create the files of a lockspace; refusing the join");
        if open.how != 0 {
            let _ = shared.leave(name, false).await;
        }
        return Err(Code::NotConnected);
    }
    Ok(space)
}

async fn join(shared: &DlmContext, name: &[u8], how: Join) -> Result<Lockspace, Code> {
    let started = Instant::now();
    let joined = loop {
        match shared.manager.join(name, how).await {
            // Each attempt waits briefly for a connection.
            Err(JoinError::Failed(AcquireError::Unavailable))
                if started.elapsed() < CONNECT_TIMEOUT => {}
            joined => break joined,
        }
    };
    joined.map_err(|error| match error {
        JoinError::BadName => Code::Invalid,
        JoinError::Exists => Code::Exists,
        JoinError::Failed(error) => code(Status::from(&error)),
        _ => Code::NotConnected,
    })
}

async fn leave(shared: &DlmContext, leave: &packet::Leave) -> Result<u64, Code> {
    let name = leave.name.as_slice();
    let left = shared.leave(name, leave.is_forced != 0).await;
    left.map(|()| 0).map_err(|error| match error {
        LeaveError::Busy => Code::Busy,
        _ => Code::NotFound,
    })
}

/// A program that has opened a lockspace.
struct Program {
    shared: Arc<DlmContext>,
    space: Lockspace,
    session: Session,
    /// The process that opened the lockspace.
    process: Pid,
    processes: Processes,
}

impl Program {
    fn new(shared: Arc<DlmContext>, space: Lockspace, process: Pid, group: Option<u32>) -> Self {
        let number = process.as_raw_nonzero().get().cast_unsigned();
        Self {
            session: group.map_or_else(|| space.session(number), |it| space.group_member(it)),
            shared,
            space,
            process,
            processes: Processes::default(),
        }
    }

    async fn run(self, calls: PacketSocket) -> io::Result<()> {
        let (send, attached) = oneshot::channel();
        let waiting = self.shared.wait_for_notices(self.process, send);
        calls.send(&answer(Ok(waiting.number)).encode()).await?;
        // This cannot fail, because the process list is still empty.
        let _ = self.processes.add(self.process, None);
        let lost = lost::watch_program(&self.shared, &self.space, &self.session, &self.processes);
        let leaves = tokio::select! {
            leaves = self.answer(&calls) => leaves?,
            ended = self.send_notices(attached) => return ended,
            () = lost => None,
        };
        let Some(leaves) = leaves else {
            return Ok(());
        };
        // Release the program's own locks first, so that they do not prevent leaving the lockspace.
        let shared = Arc::clone(&self.shared);
        drop(self);
        let left = leave(&shared, &leaves).await;
        calls.send(&answer(left).encode()).await
    }

    /// Handles calls until the program closes the socket or asks to leave the lockspace.
    async fn answer(&self, calls: &PacketSocket) -> io::Result<Option<packet::Leave>> {
        let mut room = [0; PACKET_MAX + 1];
        let mut operations = TaskSet::default();
        loop {
            let (request, origin) = match calls.receive_from(&mut room).await? {
                ([], _) => return Ok(None),
                (packet::REGISTER, origin) => {
                    self.register(origin);
                    continue;
                }
                (packet, origin) => {
                    if let Some(Extension::Count(call)) = Extension::decode(packet) {
                        self.count(call, origin, &mut operations);
                        continue;
                    }
                    (Request::decode(packet), origin)
                }
            };
            let caller = origin.process.unwrap_or(self.process);
            let added = self.processes.add(caller, None);
            let result = match request {
                Some(Request::Lock(call)) => added
                    .and_then(|()| self.admit(caller))
                    .and_then(|()| self.lock(&call)),
                Some(Request::Unlock(call)) => self.unlock(&call),
                Some(Request::Purge(call)) => self.purge(call),
                Some(Request::Deadlock(lock)) => self.end(lock, Unlock::end_deadlock()),
                Some(Request::Leave(call)) => return Ok(Some(call)),
                Some(Request::Open(_) | Request::Attach(_) | Request::List(_)) | None => {
                    calls.send(&answer(Err(Code::Invalid)).encode()).await?;
                    return Ok(None);
                }
            };
            calls.send(&answer(result).encode()).await?;
        }
    }

    /// Records a process that starts to use the connection. See [`packet::REGISTER`].
    fn register(&self, origin: PacketOrigin) {
        let caller = origin.process.unwrap_or(self.process);
        let mut descriptors = origin.descriptors.into_iter();
        let Some(reply) = descriptors.next() else {
            return;
        };
        let added = self.processes.add(caller, descriptors.next());
        let result = added.and_then(|()| self.admit(caller)).map(|()| 0);
        reply_on(&reply, answer(result));
    }

    /// Starts an operation on a counter. See [`packet::Count`].
    fn count(&self, call: packet::Count, origin: PacketOrigin, operations: &mut TaskSet<()>) {
        let Some(reply) = origin.descriptors.into_iter().next() else {
            return;
        };
        while operations.try_join_next().is_some() {}
        if operations.count() >= counters::OPERATIONS_MAX {
            return reply_on(&reply, answer(Err(Code::TooMany)));
        }
        let space = self.space.clone();
        operations.spawn(async move { reply_on(&reply, counters::count(&space, &call).await) });
    }

    /// Checks that the agent would be able to stop `caller` if one of its locks were lost.
    fn admit(&self, caller: Pid) -> Result<(), Code> {
        if self.processes.is_killed() || *self.shared.ending.borrow() == Ending::Ends {
            return Err(Code::NotConnected);
        }
        if self.shared.on_lost == LossPolicy::Kill && !self.processes.can_kill(caller) {
            tracing::warn!(
                target: LOG_TARGET,
                process = %caller,
                "refusing a program that this agent may not signal and that has provided no kill \
                 switch; give the agent CAP_KILL"
            );
            return Err(Code::NotAllowed);
        }
        Ok(())
    }

    fn lock(&self, call: &packet::Lock) -> Result<u64, Code> {
        // Linux ignores unknown flags in a lock call, but not in an unlock call.
        let flags = Flags::from_bits_truncate(call.flags);
        let mode = usize::try_from(call.mode).ok();
        let mode = mode.and_then(|mode| Mode::ALL.get(mode).copied());
        let mode = mode.ok_or(Code::Invalid)?;
        let made = if flags.contains(Flags::CONVERT) {
            Call::convert(lock_id(call.lock)?, mode)
        } else {
            Call::lock(call.name.as_slice(), mode)
        };
        let made = made.flags(flags).callback(call.callback);
        let made = made.timeout(Duration::from_millis(call.timeout.saturating_mul(10)));
        let made = made.transaction(call.transaction);
        let made = match value(call.has_value, &call.value) {
            Some(value) => made.value(value),
            None => made,
        };
        let lock = self.session.lock(made).map_err(refused)?;
        Ok(lock.0.get().into())
    }

    fn unlock(&self, call: &packet::Unlock) -> Result<u64, Code> {
        let flags = Flags::from_bits(call.flags).ok_or(Code::Invalid)?;
        let unlock = Unlock::release().flags(flags);
        let unlock = unlock.callback(call.status, call.argument);
        let unlock = match value(call.has_value, &call.value) {
            Some(value) => unlock.value(value),
            None => unlock,
        };
        self.end(call.lock, unlock)
    }

    fn end(&self, lock: u32, unlock: Unlock) -> Result<u64, Code> {
        let follows = self.session.unlock(lock_id(lock)?, unlock);
        Ok(match follows.map_err(refused)? {
            Follows::Outcome => 1,
            Follows::Nothing => 0,
        })
    }

    /// Releases the orphaned locks of processes on this host. Other hosts must purge their own.
    fn purge(&self, call: packet::Purge) -> Result<u64, Code> {
        let process = u32::try_from(call.process).map_err(|_| Code::Invalid)?;
        if call.node != 0 && call.node != HOST_NUMBER {
            return Err(Code::Invalid);
        }
        self.session.purge(process);
        Ok(0)
    }

    /// Waits for the program to connect its second socket, and then sends completion and blocking
    /// notices on it.
    async fn send_notices(&self, attached: oneshot::Receiver<PacketSocket>) -> io::Result<()> {
        let Ok(socket) = attached.await else {
            return std::future::pending().await;
        };
        loop {
            if let Some(notice) = to_packet(self.session.next().await) {
                socket.send(&notice.encode()).await?;
            }
        }
    }
}

fn value(has_value: u8, value: &Value) -> Option<&[u8]> {
    (has_value != 0).then(|| value.as_slice())
}

fn lock_id(number: u32) -> Result<LockId, Code> {
    let number = std::num::NonZero::new(number);
    number.map(LockId).ok_or(Code::Invalid)
}

/// Converts a notice to a packet for the C library. Returns `None` if `libdlm` has no such notice.
fn to_packet(notice: Notice) -> Option<packet::Notice> {
    match notice {
        Notice::Completed(done) => Some(outcome(&done)),
        Notice::Blocking { lock, callback, .. } => Some(packet::Notice {
            lock: lock.0.get(),
            callback,
            ..packet::Notice::default()
        }),
        // `libdlm` reports a demotion to the null mode as a flag on the grant, and has no notice
        // for a lost lock.
        _ => None,
    }
}

fn outcome(done: &Completion) -> packet::Notice {
    // If the lock's value is empty and possibly stale, leave the program's copy (its lock value
    // block) unchanged.
    let value = done.value.as_ref();
    let value = value.filter(|value| !value.may_be_stale() || !value.bytes.is_empty());
    let bytes = value.map(|value| {
        let len = value.bytes.len().min(packet::VALUE_BYTES);
        Value::new(&value.bytes[..len]).unwrap_or_default()
    });
    packet::Notice {
        lock: done.lock.0.get(),
        code: code(done.status) as u32,
        flags: done.flags.bits(),
        has_value: u8::from(bytes.is_some()),
        value: bytes.unwrap_or_default(),
        callback: done.callback,
    }
}

fn code(status: Status) -> Code {
    match status {
        Status::Granted => Code::Done,
        Status::Unlocked => Code::Unlocked,
        Status::Cancelled => Code::Cancelled,
        Status::Busy => Code::WouldBlock,
        Status::TimedOut => Code::TimedOut,
        Status::Deadlock => Code::Deadlock,
        Status::NotAllowed => Code::NotAllowed,
        Status::Refused => Code::TooMany,
        _ => Code::NotConnected,
    }
}

fn refused(error: CallError) -> Code {
    match error {
        CallError::Busy => Code::Busy,
        CallError::NoSuchLock => Code::NotFound,
        CallError::OtherMode => Code::WouldBlock,
        CallError::TooMany => Code::TooMany,
        _ => Code::Invalid,
    }
}
