//! An open lockspace: its two sockets, and who reads its notices.

use core::ffi::c_int;
use std::collections::BTreeMap;
use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle, ThreadId};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, Shutdown, SocketAddrUnix, SocketFlags};
use rustix::net::{SocketType, connect, recv, send, shutdown, socket_with};

use crate::block::{StatusBlock, tell};
use crate::packet::{
    Answer, Code, Notice, Open, PACKET_MAX, Request, SOCKET, SOCKET_VARIABLE, VERSION,
};

/// The statuses that only `libdlm` has.
pub(crate) const ECANCEL: c_int = 0x10001;
pub(crate) const EUNLOCK: c_int = 0x10002;
pub(crate) const EINPROG: c_int = 0x10003;

/// The lockspaces that the program has open, by the handles that it has. One that it has closed is not found, so no harm is done.
static OPEN: Mutex<Handles> = Mutex::new(Handles {
    last: 0,
    spaces: BTreeMap::new(),
});

#[derive(Debug)]
struct Handles {
    last: usize,
    spaces: BTreeMap<usize, Arc<OpenSpace>>,
}

/// An open lockspace.
#[derive(Debug)]
pub(crate) struct OpenSpace {
    calls: Mutex<OwnedFd>,
    notices: OwnedFd,
    /// Whoever reads or writes status blocks has it, and keeps it through a call: so no outcome comes in between.
    blocks: Mutex<()>,
    turn: Mutex<ReadTurn>,
    /// Somebody has read a notice: it may be that of another.
    changed: Condvar,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// The turn to read notices, which one thread has at a time.
#[derive(Debug, Default)]
struct ReadTurn {
    is_taken: bool,
    /// The thread that the program wanted for it. Then no other takes the turn, so that routines run one after the other.
    dispatcher: Option<ThreadId>,
    /// No more notices come: the daemon is gone, or the lockspace was closed.
    is_over: bool,
}

impl ReadTurn {
    /// Returns whether this thread may read.
    fn is_free(&self) -> bool {
        let own = thread::current().id();
        !self.is_taken && self.dispatcher.is_none_or(|dispatcher| dispatcher == own)
    }
}

/// The manner of a reader: it waits for a notice, or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadMode {
    Yes,
    No,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The open lockspace that a handle stands for.
pub(crate) fn find(handle: usize) -> Result<Arc<OpenSpace>, Errno> {
    let open = lock(&OPEN);
    open.spaces.get(&handle).cloned().ok_or(Errno::NOTCONN)
}

/// The open lockspace whose notices come by that descriptor.
pub(crate) fn find_by_notices(fd: RawFd) -> Result<Arc<OpenSpace>, Errno> {
    let open = lock(&OPEN);
    let mut spaces = open.spaces.values();
    let found = spaces.find(|space| space.notices.as_raw_fd() == fd);
    found.cloned().ok_or(Errno::BADF)
}

/// Leaves a lockspace of which the program has no handle.
pub(crate) fn leave(request: &Request) -> Result<u64, Errno> {
    call(&dial()?, request)
}

/// Opens a lockspace. `how` is that of [`Open`].
pub(crate) fn open(name: &[u8], how: u32) -> Result<usize, Errno> {
    let name = crate::packet::Name::new(name).ok_or(Errno::NAMETOOLONG)?;
    let (calls, notices) = (dial()?, dial()?);
    let open = Open {
        version: VERSION,
        how,
        name,
    };
    let number = call(&calls, &Request::Open(open))?;
    call(&notices, &Request::Attach(number))?;
    let space = Arc::new(OpenSpace {
        calls: Mutex::new(calls),
        notices,
        blocks: Mutex::default(),
        turn: Mutex::default(),
        changed: Condvar::new(),
        thread: Mutex::default(),
    });
    let mut open = lock(&OPEN);
    open.last += 1;
    let handle = open.last;
    open.spaces.insert(handle, space);
    Ok(handle)
}

/// Closes a lockspace: all its locks go that are not persistent.
pub(crate) fn close(handle: usize) -> Result<(), Errno> {
    let space = lock(&OPEN).spaces.remove(&handle).ok_or(Errno::NOTCONN)?;
    // Whoever reads notices finds their end.
    let _ = shutdown(&space.notices, Shutdown::Both);
    let thread = lock(&space.thread).take();
    if let Some(thread) = thread
        && thread.thread().id() != thread::current().id()
    {
        // It panics where a routine of the program does, and has said so.
        drop(thread.join());
    }
    let _ = shutdown(&*lock(&space.calls), Shutdown::Both);
    Ok(())
}

fn dial() -> Result<OwnedFd, Errno> {
    let path = std::env::var_os(SOCKET_VARIABLE).filter(|path| !path.is_empty());
    let path = path.map_or_else(|| PathBuf::from(SOCKET), PathBuf::from);
    let flags = SocketFlags::CLOEXEC;
    let socket = socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
    connect(&socket, &SocketAddrUnix::new(path)?)?;
    Ok(socket)
}

/// Makes one call, and returns its result.
fn call(calls: &OwnedFd, request: &Request) -> Result<u64, Errno> {
    let lost = |error| match error {
        Errno::PIPE | Errno::CONNRESET => Errno::NOTCONN,
        error => error,
    };
    send(calls, &request.encode(), SendFlags::NOSIGNAL).map_err(lost)?;
    let mut room = [0; PACKET_MAX];
    let len = receive(calls, &mut room, RecvFlags::empty()).map_err(lost)?;
    let answer = Answer::decode(&room[..len]).ok_or(Errno::NOTCONN)?;
    match Code::of(answer.code) {
        Some(Code::Done) => Ok(answer.result),
        code => Err(Errno::from_raw_os_error(status(code))),
    }
}

fn receive(socket: &OwnedFd, room: &mut [u8], flags: RecvFlags) -> Result<usize, Errno> {
    loop {
        match recv(socket, &mut *room, flags) {
            Err(Errno::INTR) => {}
            received => return received.map(|(len, _)| len),
        }
    }
}

/// The number by which C programs know a status.
fn status(code: Option<Code>) -> c_int {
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

impl OpenSpace {
    /// Makes a call, and returns its result.
    pub(crate) fn call(&self, request: &Request) -> Result<u64, Errno> {
        call(&lock(&self.calls), request)
    }

    /// The right to read and write the status blocks of its locks. No routine of the program may run meanwhile.
    pub(crate) fn blocks(&self) -> MutexGuard<'_, ()> {
        lock(&self.blocks)
    }

    /// The descriptor by which notices come.
    pub(crate) fn fd(&self) -> RawFd {
        self.notices.as_raw_fd()
    }

    /// Waits until notices have made an end to `is_pending`, and takes them if nobody else does.
    pub(crate) fn wait_while(&self, is_pending: impl Fn() -> bool) -> Result<(), Errno> {
        let mut turn = lock(&self.turn);
        while is_pending() {
            if turn.is_over {
                return Err(Errno::NOTCONN);
            }
            if turn.is_free() {
                self.take_notice(turn, ReadMode::Yes)?;
                turn = lock(&self.turn);
            } else {
                let changed = self.changed.wait(turn);
                turn = changed.unwrap_or_else(PoisonError::into_inner);
            }
        }
        Ok(())
    }

    /// Takes the notices that are there, unless another thread does.
    pub(crate) fn dispatch(&self) -> Result<(), Errno> {
        loop {
            let turn = lock(&self.turn);
            if turn.is_over {
                return Err(Errno::NOTCONN);
            }
            if !turn.is_free() {
                return Ok(());
            }
            match self.take_notice(turn, ReadMode::No) {
                Err(Errno::AGAIN) => return Ok(()),
                taken => taken?,
            }
        }
    }

    /// Starts a thread that takes notices until the lockspace is closed.
    #[cfg(not(feature = "lt"))]
    pub(crate) fn start_thread(self: &Arc<Self>) -> Result<(), Errno> {
        let mut thread = lock(&self.thread);
        if thread.is_some() {
            return Err(Errno::EXIST);
        }
        let space = Arc::clone(self);
        let dispatch = move || {
            lock(&space.turn).dispatcher = Some(thread::current().id());
            let _ = space.wait_while(|| true);
        };
        let started = thread::Builder::new().name("libdlm".into()).spawn(dispatch);
        *thread = Some(started.map_err(|_| Errno::AGAIN)?);
        Ok(())
    }

    /// Takes one notice, and runs its routine without any lock.
    fn take_notice(&self, mut turn: MutexGuard<'_, ReadTurn>, wait: ReadMode) -> Result<(), Errno> {
        turn.is_taken = true;
        drop(turn);
        let notice = self.read(wait);
        // Before others look, who may wait for just this.
        let routine = notice.map(|notice| {
            let _blocks = self.blocks();
            tell(&notice, status(Code::of(notice.code)))
        });
        let mut turn = lock(&self.turn);
        turn.is_taken = false;
        turn.is_over |= matches!(routine, Err(error) if error != Errno::AGAIN);
        drop(turn);
        self.changed.notify_all();
        routine?.run();
        Ok(())
    }

    fn read(&self, wait: ReadMode) -> Result<Notice, Errno> {
        let flags = match wait {
            ReadMode::Yes => RecvFlags::empty(),
            ReadMode::No => RecvFlags::DONTWAIT,
        };
        let mut room = [0; PACKET_MAX];
        let len = loop {
            match receive(&self.notices, &mut room, flags) {
                // The program has the descriptor, and may have made it one that does not wait.
                Err(Errno::AGAIN) if wait == ReadMode::Yes => self.wait_for_notice()?,
                received => break received?,
            }
        };
        // None at all: the daemon is gone, or the lockspace is closed.
        Notice::decode(&room[..len]).ok_or(Errno::NOTCONN)
    }

    fn wait_for_notice(&self) -> Result<(), Errno> {
        match poll(&mut [PollFd::new(&self.notices, PollFlags::IN)], None) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// The status block of a call that is being made.
#[derive(Debug)]
pub(crate) struct PendingStatus {
    block: StatusBlock,
    pub(crate) before: c_int,
}

impl PendingStatus {
    pub(crate) fn with(block: StatusBlock) -> Self {
        let before = block.status();
        block.set_status(EINPROG);
        Self { block, before }
    }

    /// The call was refused. Another one that is under way with the same block goes on, and its outcome is still to come.
    pub(crate) fn refused(&self, error: Errno) {
        let goes_on = self.before == EINPROG && error != Errno::NOTCONN;
        self.block.set_status(if goes_on {
            EINPROG
        } else {
            error.raw_os_error()
        });
    }
}
