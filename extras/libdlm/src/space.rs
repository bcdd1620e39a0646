//! An open lockspace, with its two sockets and notice dispatch.

use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::{self, JoinHandle, ThreadId};
use std::time::{Duration, Instant};

use rm_process::Unpoisoned as _;
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use rustix::io::Errno;
use rustix::net::RecvFlags;
use rustix::process::{Pid, getpid};

use crate::block::StatusBlock;
use crate::exchange::CallExchange;
use crate::packet::{
    Count, Extension, Name, Notice, Open, OpenGroup, PACKET_MAX, Request, SOCKET, SOCKET_VARIABLE,
    VERSION,
};
use crate::socket::{
    STILL_PENDING, call, call_with_reply_socket, dial, receive, receive_result, register, result,
    send,
};

/// An open lockspace in one process.
#[derive(Debug)]
pub(crate) struct OpenSpace {
    /// The path of the agent's socket.
    path: PathBuf,
    process: Pid,
    /// Whether the lockspace was opened by an ancestor process and inherited through `fork`.
    is_inherited: bool,
    /// Whether the locks belong to a group of processes.
    pub(crate) is_group: bool,
    /// Whether this process has registered with the agent. Written only while `calls` is locked.
    is_registered: AtomicBool,
    /// The call socket, or `None` after the lockspace was closed.
    calls: Mutex<Option<CallSocket>>,
    /// A copy of the descriptor in `calls`. A forked child uses it because it cannot safely lock
    /// that mutex.
    calls_fd: RawFd,
    notices: OwnedFd,
    pub(crate) exchange: CallExchange,
    turn: Mutex<ReadTurn>,
    /// Signaled after each notice is read, because another thread may be waiting for that notice.
    changed: Condvar,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// The socket on which calls are sent to the agent. The agent releases the locks when the last
/// process closes this socket.
#[derive(Debug)]
struct CallSocket {
    socket: Arc<OwnedFd>,
    /// This process's end of its [`kill_switch`], once the process has registered.
    kill_switch: Option<OwnedFd>,
}

/// Tracks which thread may read notices. Only one thread reads at a time.
#[derive(Debug, Default)]
struct ReadTurn {
    is_taken: bool,
    /// The dispatch thread, if the program started one. Only that thread then reads notices, so
    /// callbacks run sequentially.
    dispatcher: Option<ThreadId>,
    /// Whether no more notices will arrive, because the daemon disconnected or the lockspace was
    /// closed.
    is_over: bool,
    /// An `eventfd` that wakes the reading thread when the lockspace is closed. It is created by
    /// the first wait.
    closed: Option<Arc<OwnedFd>>,
}

impl ReadTurn {
    /// Returns `true` if this thread may read notices now.
    fn is_free(&self) -> bool {
        let own = thread::current().id();
        !self.is_taken && self.dispatcher.is_none_or(|dispatcher| dispatcher == own)
    }

    fn closed_event(&mut self) -> Result<Arc<OwnedFd>, Errno> {
        let closed = match self.closed.take() {
            Some(closed) => closed,
            None => Arc::new(eventfd(0, EventfdFlags::CLOEXEC)?),
        };
        Ok(Arc::clone(self.closed.insert(closed)))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unpoisoned()
}

/// Returns the path of the agent's socket.
pub(crate) fn agent_path() -> PathBuf {
    let path = std::env::var_os(SOCKET_VARIABLE).filter(|path| !path.is_empty());
    path.map_or_else(|| PathBuf::from(SOCKET), PathBuf::from)
}

/// Makes one call on a new connection.
pub(crate) fn call_once(path: &Path, request: &Request) -> Result<u64, Errno> {
    call(&dial(path)?, request)
}

impl OpenSpace {
    /// Opens a lockspace. `how` is the open mode described in [`Open`].
    pub(crate) fn open(name: &[u8], how: u32) -> Result<Self, Errno> {
        let too_long = if how == 0 { Errno::NOENT } else { Errno::INVAL };
        let (version, name) = (VERSION, Name::new(name).ok_or(too_long)?);
        Self::connect(&Request::Open(Open { version, how, name }).encode())
    }

    /// Opens a lockspace as a member of a group.
    pub(crate) fn open_group(name: &[u8], group: u32) -> Result<Self, Errno> {
        let (version, name) = (VERSION, Name::new(name).ok_or(Errno::NOENT)?);
        let open = OpenGroup {
            version,
            group,
            name,
        };
        let space = Self::connect(&Extension::OpenGroup(open).encode())?;
        Ok(Self {
            is_group: true,
            ..space
        })
    }

    fn connect(open: &[u8]) -> Result<Self, Errno> {
        let path = agent_path();
        let (calls, notices) = (dial(&path)?, dial(&path)?);
        send(&calls, open, &[])?;
        let number = receive_result(&calls, None)?;
        call(&notices, &Request::Attach(number))?;
        Ok(Self::new(path, [calls, notices]))
    }

    /// Creates a fresh copy of this lockspace for a forked child, using the inherited `sockets`.
    pub(crate) fn inherit(&self, sockets: [OwnedFd; 2]) -> Self {
        Self {
            is_inherited: true,
            exchange: self.exchange.inherit(),
            is_group: self.is_group,
            ..Self::new(self.path.clone(), sockets)
        }
    }

    fn new(path: PathBuf, [calls, notices]: [OwnedFd; 2]) -> Self {
        Self {
            path,
            process: getpid(),
            is_inherited: false,
            is_group: false,
            is_registered: AtomicBool::new(false),
            calls_fd: calls.as_raw_fd(),
            calls: Mutex::new(Some(CallSocket {
                socket: Arc::new(calls),
                kill_switch: None,
            })),
            notices,
            exchange: CallExchange::default(),
            turn: Mutex::default(),
            changed: Condvar::new(),
            thread: Mutex::default(),
        }
    }

    /// Returns the path of the agent's socket.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the descriptors for calls and for notices, without locking a mutex.
    pub(crate) fn fds(&self) -> [RawFd; 2] {
        [self.calls_fd, self.fd()]
    }

    /// Ends all waits in this process and closes its copy of the connection.
    ///
    /// This must not call `shutdown`, which would also disconnect a parent or a child that shares
    /// the sockets.
    pub(crate) fn close(&self) {
        let mut turn = lock(&self.turn);
        turn.is_over = true;
        if let Some(closed) = &turn.closed {
            // Adding 1 to an `eventfd` fails only if its counter overflows.
            let _ = rustix::io::write(closed, &1_u64.to_ne_bytes());
        }
        drop(turn);
        self.changed.notify_all();
        let thread = lock(&self.thread).take();
        if let Some(thread) = thread
            && thread.thread().id() != thread::current().id()
        {
            // The thread panics only if a callback panics, which has already been reported.
            drop(thread.join());
        }
        *lock(&self.calls) = None;
    }

    /// Registers this process with the agent, so that the agent can kill it if its locks are lost.
    ///
    /// Only the first successful call in each process contacts the agent.
    pub(crate) fn supervise(&self) -> Result<(), Errno> {
        // Relaxed is enough, because the flag publishes no data.
        let is_registered = || self.is_registered.load(Ordering::Relaxed);
        if is_registered() {
            return Ok(());
        }
        let mut calls = lock(&self.calls);
        let calls = calls.as_mut().ok_or(Errno::NOTCONN)?;
        if is_registered() {
            return Ok(());
        }
        match register(&calls.socket) {
            Ok(switch) => {
                calls.kill_switch = Some(switch);
                self.is_registered.store(true, Ordering::Relaxed);
                Ok(())
            }
            Err(error) if self.is_inherited => Err(error),
            // Ignore the failure. The agent already knows the process that opened the lockspace,
            // and refuses to grant it locks if the agent cannot kill it.
            Err(_) => Ok(()),
        }
    }

    /// Sends a request and returns its result.
    pub(crate) fn call(&self, request: &Request) -> Result<u64, Errno> {
        self.call_for(request, StatusBlock::NONE)
    }

    /// Sends a request whose outcome goes to `block`, and returns its result.
    pub(crate) fn call_for(&self, request: &Request, block: StatusBlock) -> Result<u64, Errno> {
        let sequence = self.exchange.send(self.socket()?, request, block, None)?;
        self.exchange.result(sequence, None)
    }

    /// Returns the call socket.
    pub(crate) fn socket(&self) -> Result<Arc<OwnedFd>, Errno> {
        let calls = lock(&self.calls);
        Ok(Arc::clone(&calls.as_ref().ok_or(Errno::NOTCONN)?.socket))
    }

    /// Performs an operation on a counter, without delaying the calls of other threads.
    pub(crate) fn count(&self, count: Count) -> Result<u128, Errno> {
        let packet = Extension::Count(count).encode();
        let answer = call_with_reply_socket(&*self.socket()?, &packet, None)?;
        result(answer)?;
        let bytes = answer.name.as_slice().try_into();
        bytes.map(u128::from_ne_bytes).map_err(|_| Errno::NOTCONN)
    }

    /// Returns the descriptor on which notices arrive.
    pub(crate) fn fd(&self) -> RawFd {
        self.notices.as_raw_fd()
    }

    /// Creates the `eventfd` that waiting needs. Doing this in advance ensures that a wait cannot
    /// run out of descriptors after the agent has accepted the call.
    pub(crate) fn prepare_to_wait(&self) -> Result<(), Errno> {
        lock(&self.turn).closed_event().map(drop)
    }

    /// Blocks until `is_pending` returns `false`, processing notices unless another thread is doing
    /// so. Fails with [`STILL_PENDING`] after `timeout`.
    pub(crate) fn wait_while(
        &self,
        timeout: Option<Duration>,
        is_pending: impl Fn() -> bool,
    ) -> Result<(), Errno> {
        let started = Instant::now();
        let mut turn = lock(&self.turn);
        while is_pending() {
            if turn.is_over {
                return Err(Errno::NOTCONN);
            }
            if timeout.is_some_and(|timeout| started.elapsed() >= timeout) {
                return Err(STILL_PENDING);
            }
            if turn.is_free() {
                let closed = turn.closed_event()?;
                self.take_notice(turn, Some((&closed, timeout)))?;
                turn = lock(&self.turn);
            } else if let Some(timeout) = timeout {
                turn = self.changed.wait_timeout(turn, timeout).unpoisoned().0;
            } else {
                turn = self.changed.wait(turn).unpoisoned();
            }
        }
        Ok(())
    }

    /// Processes all pending notices, unless another thread is doing so.
    pub(crate) fn dispatch(&self) -> Result<(), Errno> {
        loop {
            let turn = lock(&self.turn);
            if turn.is_over {
                return Err(Errno::NOTCONN);
            }
            if !turn.is_free() {
                return Ok(());
            }
            match self.take_notice(turn, None) {
                Err(Errno::AGAIN) => return Ok(()),
                taken => taken?,
            }
        }
    }

    /// Starts a thread that processes notices until the lockspace is closed.
    #[cfg(not(feature = "lt"))]
    pub(crate) fn start_thread(self: &Arc<Self>) -> Result<(), Errno> {
        let mut thread = lock(&self.thread);
        if thread.is_some() {
            return Err(Errno::EXIST);
        }
        self.prepare_to_wait()?;
        let space = Arc::clone(self);
        let dispatch = move || {
            lock(&space.turn).dispatcher = Some(thread::current().id());
            let _no_cancel = crate::threads::NoCancel::new();
            let _ = space.wait_while(None, || true);
        };
        let builder = thread::Builder::new().stack_size(crate::threads::default_stack_size());
        let started = builder.name("libdlm".into()).spawn(dispatch);
        *thread = Some(started.map_err(|_| Errno::AGAIN)?);
        Ok(())
    }

    /// Reads one notice and runs its callback without holding a mutex.
    ///
    /// Waits for a notice only if `until` is given, and only until its event is signaled or its
    /// timeout expires.
    fn take_notice(
        &self,
        mut turn: MutexGuard<'_, ReadTurn>,
        until: Option<(&OwnedFd, Option<Duration>)>,
    ) -> Result<(), Errno> {
        turn.is_taken = true;
        drop(turn);
        let notice = self.read(until);
        // Update the status block before waking other threads, which may be waiting for this
        // notice.
        let routine = match notice {
            Err(error @ (Errno::AGAIN | STILL_PENDING)) => Err(error),
            notice => self.exchange.deliver(notice.ok()),
        };
        let mut turn = lock(&self.turn);
        turn.is_taken = false;
        turn.is_over |=
            matches!(routine, Err(error) if error != Errno::AGAIN && error != STILL_PENDING);
        drop(turn);
        self.changed.notify_all();
        routine?.run();
        // If the callback forked, the child must not continue with the parent's mutexes.
        if getpid() != self.process {
            return Err(Errno::AGAIN);
        }
        Ok(())
    }

    fn read(&self, until: Option<(&OwnedFd, Option<Duration>)>) -> Result<Notice, Errno> {
        let mut room = [0; PACKET_MAX];
        let len = loop {
            let received = receive(&self.notices, &mut room, RecvFlags::DONTWAIT);
            match (received, until) {
                (Err(Errno::AGAIN), Some((closed, timeout))) => {
                    self.wait_for_notice(closed, timeout)?
                }
                (received, _) => break received?,
            }
        };
        // An empty packet means that the agent has closed the connection.
        Notice::decode(&room[..len]).ok_or(Errno::NOTCONN)
    }

    fn wait_for_notice(&self, closed: &OwnedFd, timeout: Option<Duration>) -> Result<(), Errno> {
        let mut fds = [&self.notices, closed].map(|fd| PollFd::new(fd, PollFlags::IN));
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        match poll(&mut fds, timeout.as_ref()) {
            Ok(0) | Err(Errno::INTR) if timeout.is_some() => Err(STILL_PENDING),
            Ok(_) if !fds[1].revents().is_empty() => Err(Errno::NOTCONN),
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
