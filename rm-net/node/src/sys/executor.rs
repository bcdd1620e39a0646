//! The executor, which runs a process's sessions on background threads.
//!
//! The work that keeps a session alive (renewals, socket reads and timers) must continue even if
//! the application blocks its own threads, stops driving its runtime or shuts it down. All client
//! and node tasks therefore run here, and applications do not need a tokio runtime.
//!
//! ```text
//! rm-net     one thread for all clients in the process, and for nodes that do not listen
//! rm-serve   one thread per CPU for nodes that listen; idle threads sleep
//! rm-lease   one thread for the urgent tasks of both
//! ```
//!
//! **Workers.** Connections are not bound to workers. One worker watches the sockets, and tokio
//! wakes more when several tasks are ready. Sequential requests therefore use one core, and another
//! connection may have to wait while that worker serves a request. A session yields after 5 ms, and
//! another worker is woken if a single step lasts longer.
//!
//! **Urgent tasks.** The lease thread renews the leases of sessions that have fallen behind, and
//! maintains a member's registration. Its tasks never lock a resource, so no workload delays them.
//! They pause if their executor has run no timer for [`STALL_MAX`], so that a process that hangs
//! still loses its locks and its membership.
//!
//! The runtimes start on first use and last until the process exits. A thread that makes a request
//! writes to the socket itself, so sending wakes no other thread, unless many requests are in
//! flight or a batch of grants has just arrived. The application's runtime may also
//! [read the answer](crate::peer::direct_reader) itself.
//!
//! An application can opt out of background threads with `without_thread`. The tasks then run on
//! its own runtime and end with it.
//!
//! **Invariant.** Timers always belong to the executor's runtime, never to the runtime of the
//! awaiting task. Every future can therefore be awaited in any runtime or without one, and a test
//! that pauses its own clock does not pause these timers.
//!
//! **Fork.** A forked child starts its own threads. It never polls, aborts or drops a task of its
//! parent, because the task's sockets and the runtime's poller are shared with the parent.

use std::cell::Cell;
use std::future::poll_fn;
use std::num::NonZero;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak, mpsc};
use std::task::{Context, Poll};
use std::time::Duration;
use std::{io, panic, thread};

use rm_process::{Process, ProcessBound, ProcessLocal, Unpoisoned as _};
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinHandle;

use crate::error::INHERITED;
use crate::sys::busy_poll;
use crate::sys::os::process::threads;
use crate::sys::standby::Standby;
use crate::sys::suspend::{SuspendWatch, Suspendable};
use crate::sys::task::{self, BlockingTask};

const LOG_TARGET: &str = "rm_net::executor";

/// The executor for clients.
static CLIENTS: ProcessLocal<LazyExecutor> = ProcessLocal::new(LazyExecutor::default);
/// The executor for listening nodes.
static SERVERS: ProcessLocal<LazyExecutor> = ProcessLocal::new(LazyExecutor::default);
/// The executor for urgent tasks.
static LEASES: ProcessLocal<LazyExecutor> = ProcessLocal::new(LazyExecutor::default);

/// The name of the client executor's thread.
const CLIENT_THREAD: &str = "rm-net";

/// How long an executor may be stalled before its urgent tasks pause.
const STALL_MAX: Duration = Duration::from_secs(30);
/// Interval at which a paused urgent task checks its executor.
const STALL_CHECK: Duration = Duration::from_millis(250);

thread_local! {
    /// Whether this thread is the client executor's thread.
    static IS_FOR_CLIENTS: Cell<bool> = const { Cell::new(false) };
}

/// The runtime in which the tasks of a client or node run.
#[derive(Clone, Debug)]
pub(crate) struct Executor {
    handle: Handle,
    suspend: Arc<SuspendWatch>,
    process: Process,
}

/// Selects the threads that run the sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Threads {
    /// The library's background threads.
    #[default]
    Own,
    /// The threads of the runtime in which the client or node is created.
    Present,
}

impl Executor {
    /// Returns the executor for a client, or for a node that does not listen.
    ///
    /// Falls back to the current runtime, if any, when no thread can be started.
    pub(crate) fn for_client(threads: Threads) -> io::Result<Self> {
        match threads {
            Threads::Own => CLIENTS.executor(start_for_clients).or_else(|error| {
                let present = Self::present().map_err(|_| refused(&error))?;
                tracing::warn!(target: LOG_TARGET, "no thread can be started: sessions run on the application's runtime and end with it");
                Ok(present)
            }),
            Threads::Present => Self::present(),
        }
    }

    /// Returns the executor for an in-process node, whose constructor cannot return an error. If no
    /// thread is available, the executor uses a runtime that has already shut down, so the node's
    /// tasks end immediately and its requests fail.
    pub(crate) fn for_standalone(threads: Threads) -> Self {
        Self::for_client(threads).unwrap_or_else(|error| {
            tracing::error!(target: LOG_TARGET, %error, "no thread is available for the node: all its requests fail");
            let ended = Builder::new_current_thread().build();
            let ended = ended.expect("a runtime without drivers needs no system resources");
            Self::on(ended.handle().clone())
        })
    }

    /// Returns the executor for a listening node.
    pub(crate) fn for_server(threads: Threads) -> io::Result<Self> {
        match threads {
            Threads::Own => SERVERS
                .executor(start_many)
                .map_err(|error| refused(&error)),
            Threads::Present => Self::present(),
        }
    }

    /// Returns the background executor on which the caller runs, if any.
    pub(crate) fn current_background() -> Option<Self> {
        let current = Handle::try_current().ok()?;
        let mut started = [&CLIENTS, &SERVERS].into_iter().flat_map(|it| it.started());
        started.find(|executor| executor.is_on(&current))
    }

    /// Returns an executor for the caller's runtime.
    fn present() -> io::Result<Self> {
        let text = "`without_thread` requires a tokio runtime, but none is running on this thread";
        let handle = Handle::try_current().map_err(|_| io::Error::other(text))?;
        Ok(Self::on(handle))
    }

    fn on(handle: Handle) -> Self {
        let suspend = Arc::default();
        let process = Process::current();
        Self {
            handle,
            suspend,
            process,
        }
    }

    /// Returns the process that the tasks run in.
    pub(crate) const fn process(&self) -> Process {
        self.process
    }

    /// Registers `context` to be woken when the machine resumes from suspend.
    pub(crate) fn wake_after_suspend(&self, context: Weak<dyn Suspendable>) {
        self.suspend.add(context, &self.handle);
    }

    /// Spawns a task, which keeps running if its handle is dropped.
    pub(crate) fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let confined = self.process.confine(future);
        task::spawn_on(&self.handle, async move {
            match confined.await {
                Some(output) => output,
                None => std::future::pending().await,
            }
        })
    }

    /// Spawns a task on the lease thread. The task must not block or lock a resource. Returns the
    /// future if the system has refused to start that thread.
    pub(crate) fn spawn_urgent<F>(&self, future: F) -> Result<JoinHandle<()>, F>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        match LEASES.started() {
            Some(leases) => Ok(leases.spawn(unless_stalled(Arc::clone(&self.suspend), future))),
            None => Err(future),
        }
    }

    /// Runs `f` on a thread where blocking is acceptable.
    pub(crate) fn spawn_blocking<R: Send + 'static>(
        &self,
        f: impl FnOnce() -> R + Send + 'static,
    ) -> BlockingTask<R> {
        task::spawn_blocking_on(&self.handle, f)
    }

    /// Runs `future` on this executor, and aborts it if the caller stops waiting. Fails if the
    /// runtime has ended, or in a forked child.
    pub(crate) async fn run<F>(&self, future: F) -> io::Result<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let joined = async { AbortOnDrop::new(self.spawn(future)).join().await };
        match self.process.confine(joined).await {
            Some(Ok(output)) => Ok(output),
            Some(Err(error)) => match error.try_into_panic() {
                Ok(panic) => panic::resume_unwind(panic),
                Err(_) => Err(io::Error::other(
                    "the runtime that runs the sessions has shut down",
                )),
            },
            None => Err(io::Error::other(INHERITED)),
        }
    }

    /// Returns `true` if this executor runs on `runtime`.
    pub(crate) fn is_on(&self, runtime: &Handle) -> bool {
        self.handle.id() == runtime.id()
    }

    /// Waits for `duration` on this executor's clock.
    pub(crate) async fn pause(&self, duration: Duration) {
        self.within(duration, std::future::pending::<()>()).await;
    }

    /// Awaits `future` with a timeout that runs on this executor's clock, so it works in any
    /// runtime. Returns `None` on timeout, if the executor's runtime has shut down, or in a forked
    /// child.
    pub(crate) async fn within<F: Future>(
        &self,
        timeout: Duration,
        future: F,
    ) -> Option<F::Output> {
        let timed = self.process.confine(async {
            let mut timer = AbortOnDrop::new(self.spawn(async move {
                tokio::time::sleep(timeout).await;
            }));
            tokio::select! {
                biased;
                output = future => Some(output),
                () = timer.ended() => None,
            }
        });
        timed.await.flatten()
    }
}

/// Spawns an urgent task of the caller's runtime. Without a lease thread, the task runs on that
/// runtime.
#[cfg(feature = "etcd")]
pub(crate) fn spawn_urgent(future: impl Future<Output = ()> + Send + 'static) {
    let spawned = match Executor::current_background() {
        Some(executor) => executor.spawn_urgent(future),
        None => Err(future),
    };
    drop(spawned.unwrap_or_else(task::spawn));
}

/// Runs `future`, except while the executor of `watch` has been stalled for [`STALL_MAX`].
async fn unless_stalled(watch: Arc<SuspendWatch>, future: impl Future<Output = ()>) {
    let mut future = pin!(future);
    let mut poll = |cx: &mut Context<'_>| {
        if watch.delay() >= STALL_MAX {
            return Poll::Ready(None);
        }
        future.as_mut().poll(cx).map(Some)
    };
    while poll_fn(&mut poll).await.is_none() {
        tokio::time::sleep(STALL_CHECK).await;
    }
}

/// A task handle that aborts the task when dropped.
pub(crate) struct AbortOnDrop<T>(ProcessBound<JoinHandle<T>>);

impl<T> AbortOnDrop<T> {
    pub(crate) fn new(task: JoinHandle<T>) -> Self {
        Self(ProcessBound::new(task))
    }

    /// Returns the future of the task's result, which can complete only once. Cancel safe.
    pub(crate) fn join(&mut self) -> &mut JoinHandle<T> {
        &mut self.0
    }

    /// Waits for the task to finish. May be called repeatedly. Cancel safe.
    pub(crate) async fn ended(&mut self) {
        if !self.0.is_finished() {
            let _ = self.join().await;
        }
    }
}

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        if !ProcessBound::is_inherited(&self.0) {
            self.0.abort();
        }
    }
}

/// A background executor that is started on first use.
#[derive(Default)]
struct LazyExecutor(Mutex<Option<Executor>>);

impl LazyExecutor {
    fn started(&self) -> Option<Executor> {
        self.0.lock().unpoisoned().clone()
    }

    fn executor(&self, start: impl FnOnce() -> io::Result<Handle>) -> io::Result<Executor> {
        let mut started = self.0.lock().unpoisoned();
        if let Some(executor) = &*started {
            return Ok(executor.clone());
        }
        let executor = Executor::on(start()?);
        *started = Some(executor.clone());
        Ok(executor)
    }
}

fn refused(error: &io::Error) -> io::Error {
    let text = format!(
        "cannot start a thread ({error}): raise the system's thread limit, or use \
         `without_thread` in a tokio runtime"
    );
    io::Error::new(error.kind(), text)
}

fn start_for_clients() -> io::Result<Handle> {
    let handle = start_one(CLIENT_THREAD)?;
    start_lease_thread();
    Ok(handle)
}

/// Starts the lease thread if the system allows it. Sessions also work without that thread.
fn start_lease_thread() {
    if let Err(error) = LEASES.executor(|| start_one("rm-lease")) {
        tracing::debug!(target: LOG_TARGET, %error, "cannot start the lease thread");
    }
}

/// Starts a single-threaded runtime, whose thread drives I/O and timers and runs all tasks.
fn start_one(name: &'static str) -> io::Result<Handle> {
    let (tell, told) = mpsc::sync_channel(1);
    // Build the runtime on the new thread. Otherwise a failed spawn would drop it here, which
    // panics inside another runtime.
    rm_process::spawn_thread(name, move || {
        IS_FOR_CLIENTS.set(name == CLIENT_THREAD);
        let runtime = for_sessions(Builder::new_current_thread())
            .thread_name("rm-net-blocking")
            .build();
        // The spawning thread is waiting for the result, so the send cannot fail.
        match runtime {
            Ok(runtime) => {
                let _ = tell.send(Ok(runtime.handle().clone()));
                runtime.block_on(std::future::pending::<()>());
            }
            Err(error) => drop(tell.send(Err(error))),
        }
    })?;
    told.recv().map_err(io::Error::other)?
}

/// Yields the CPU to the application's threads if this is the client executor's thread. Other
/// threads have their own work and do not yield.
pub(crate) fn yield_cpu() {
    if IS_FOR_CLIENTS.get() {
        thread::yield_now();
    }
}

/// Starts a runtime with one thread per CPU, or as many threads as the system allows.
fn start_many() -> io::Result<Handle> {
    // Reserve one extra thread for blocking disk I/O, and if possible one for urgent tasks.
    let mut count = available(cpus() + 2)? - 1;
    if count > 1 {
        count -= 1;
        start_lease_thread();
    }
    let standby = Arc::new(Standby::default());
    let runtime = rm_process::with_signals_blocked(|| {
        let standby = Arc::clone(&standby);
        for_sessions(Builder::new_multi_thread())
            .on_thread_unpark(move || standby.on_unpark())
            .worker_threads(count)
            .thread_name("rm-serve")
            .build()
    })?;
    let handle = runtime.handle().clone();
    if let Some(leases) = LEASES.started().filter(|_| count > 1) {
        leases.spawn(standby.run(handle.clone()));
    }
    // The runtime lives until the process exits.
    std::mem::forget(runtime);
    Ok(handle)
}

/// Enables I/O and timers, and allows busy polling if there is more than one CPU.
fn for_sessions(mut builder: Builder) -> Builder {
    builder.enable_io().enable_time();
    // An application thread can cause a blocking thread to start, which inherits its signal mask.
    builder.on_thread_start(rm_process::block_signals);
    if cpus() > 1 {
        builder.on_thread_park(busy_poll::before_sleep);
    }
    builder
}

/// Returns the number of CPUs that this process may use, given its affinity and quota.
fn cpus() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

/// Returns how many threads, up to `wanted`, the system allows this process to start. Fails if the
/// system refuses the first or second thread. Call this before using a library that panics when it
/// cannot start its threads.
pub fn available(wanted: usize) -> io::Result<usize> {
    let before = threads();
    let all_there = Mutex::new(());
    let count = thread::scope(|scope| {
        let _wait = all_there.lock();
        for count in 0..wanted {
            let one = thread::Builder::new().spawn_scoped(scope, || drop(all_there.lock()));
            match one {
                Err(error) if count < 2 => return Err(error),
                Err(_) => return Ok(count),
                Ok(_) => {}
            }
        }
        Ok(wanted)
    });
    // Wait for the trial threads to disappear. The system briefly counts a thread after it has
    // exited, and could refuse to start the next one.
    for _ in 0..100 {
        if threads() <= before {
            break;
        }
        thread::sleep(Duration::from_millis(1));
    }
    count
}
