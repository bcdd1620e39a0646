//! The executor: threads of the library's own, on which the sessions of a process live.
//!
//! What keeps a session (renewals, reads from its sockets, timers) must go on whatever the program does with its own
//! threads: a task that works for long, a runtime that nobody enters any more or that has ended. So all tasks of clients
//! and nodes run here, and programs need no runtime of `tokio` for them.
//!
//! ```text
//! rm-net     one thread for all clients of the process, and for its nodes that do not listen
//! rm-serve   as many threads as processors, for its nodes that listen; those without work sleep
//! ```
//!
//! Both start when they are first needed, and last as long as the process. Whoever makes a request writes to the socket
//! itself, so no thread is woken on the way out, unless many are under way or a batch of grants has just come.
//! Both kinds [poll](crate::sys::busy_poll) for a moment before they sleep.
//!
//! A program that wants no further thread says so (`without_thread`): then tasks run in its own runtime, and end with it.
//!
//! **Invariant.** Timers here are those of the runtime that the tasks run in, never those of whoever awaits: so everything
//! may be awaited in any runtime, or outside of one, and a clock that a test has paused pauses nothing here.
//!
//! **Fork.** A forked child starts its own threads. It never polls, aborts or drops a task of its
//! parent, because the task's sockets and the runtime's poller are shared with the parent.

use std::cell::Cell;
use std::num::NonZero;
use std::sync::{Arc, Mutex, Weak, mpsc};
use std::time::Duration;
use std::{io, panic, thread};

use rm_process::{Process, ProcessBound, ProcessLocal, Unpoisoned as _};
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinHandle;

use crate::error::INHERITED;
use crate::sys::busy_poll;
use crate::sys::suspend::{SuspendWatch, Suspendable};

const LOG_TARGET: &str = "rm_net::executor";

/// The thread of clients.
static CLIENTS: ProcessLocal<LazyExecutor> = ProcessLocal::new(LazyExecutor::default);
/// The threads of nodes that listen.
static SERVERS: ProcessLocal<LazyExecutor> = ProcessLocal::new(LazyExecutor::default);

thread_local! {
    /// The mark of the thread of clients.
    static IS_FOR_CLIENTS: Cell<bool> = const { Cell::new(false) };
}

/// The runtime in which the tasks of a client or node run.
#[derive(Clone, Debug)]
pub(crate) struct Executor {
    handle: Handle,
    suspend: Arc<SuspendWatch>,
    process: Process,
}

/// The threads on which sessions live.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Threads {
    /// The library's.
    #[default]
    Own,
    /// Those of the runtime in which the client or node is made.
    Present,
}

impl Executor {
    /// For a client, or a node that does not listen.
    ///
    /// Where the system gives no thread, it is the present runtime, if there is one.
    pub(crate) fn for_client(threads: Threads) -> io::Result<Self> {
        match threads {
            Threads::Own => CLIENTS.executor(start_one).or_else(|error| {
                let present = Self::present().map_err(|_| refused(&error))?;
                tracing::warn!(target: LOG_TARGET, "no thread can be started: sessions live in the program's runtime, and end with it");
                Ok(present)
            }),
            Threads::Present => Self::present(),
        }
    }

    /// For a node of this process alone, which cannot say that it did not start: where there is no thread for it, all that is
    /// started here ends at once, and with it the node.
    pub(crate) fn for_standalone(threads: Threads) -> Self {
        Self::for_client(threads).unwrap_or_else(|error| {
            tracing::error!(target: LOG_TARGET, %error, "there is no thread for the node: all its requests fail");
            let ended = Builder::new_current_thread().build();
            let ended = ended.expect("it asks the system for nothing");
            Self::on(ended.handle().clone())
        })
    }

    /// For a node that listens.
    pub(crate) fn for_server(threads: Threads) -> io::Result<Self> {
        match threads {
            Threads::Own => SERVERS
                .executor(start_many)
                .map_err(|error| refused(&error)),
            Threads::Present => Self::present(),
        }
    }

    /// The runtime that the caller is in.
    fn present() -> io::Result<Self> {
        let text = "`without_thread` wants a runtime of tokio to live in, and there is none here";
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

    /// Sees to it that the sessions of `context` are woken when the machine was suspended.
    pub(crate) fn wake_after_suspend(&self, context: Weak<dyn Suspendable>) {
        self.suspend.add(context, &self.handle);
    }

    /// Starts a task. It goes on when the handle is dropped.
    pub(crate) fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let confined = self.process.confine(future);
        self.handle.spawn(async move {
            match confined.await {
                Some(output) => output,
                None => std::future::pending().await,
            }
        })
    }

    /// Runs `f` on a thread that may be kept busy.
    pub(crate) fn spawn_blocking<R: Send + 'static>(
        &self,
        f: impl FnOnce() -> R + Send + 'static,
    ) -> JoinHandle<R> {
        self.handle.spawn_blocking(f)
    }

    /// Runs `future` on this executor, and aborts it if the caller stops waiting. Fails if the
    /// runtime has ended, or in a forked child.
    pub(crate) async fn run<F>(&self, future: F) -> io::Result<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let joined = self.process.confine(async {
            let mut task = AbortOnDrop::new(self.spawn(future));
            (&mut *task.0).await
        });
        match joined.await {
            Some(Ok(output)) => Ok(output),
            Some(Err(error)) => match error.try_into_panic() {
                Ok(panic) => panic::resume_unwind(panic),
                Err(_) => Err(io::Error::other("the runtime that it lives in has ended")),
            },
            None => Err(io::Error::other(INHERITED)),
        }
    }

    /// Returns whether sessions live in that runtime.
    pub(crate) fn is_on(&self, runtime: &Handle) -> bool {
        self.handle.id() == runtime.id()
    }

    /// Waits for `future`, wherever it is awaited, and no longer than `patience` by the clock here. `None`: it took longer, or
    /// the runtime has ended, or the caller is a forked child.
    pub(crate) async fn within<F: Future>(
        &self,
        patience: Duration,
        future: F,
    ) -> Option<F::Output> {
        let timed = self.process.confine(async {
            let mut timer = AbortOnDrop::new(self.spawn(async move {
                tokio::time::sleep(patience).await;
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

/// A task that ends with its owner.
pub(crate) struct AbortOnDrop<T>(ProcessBound<JoinHandle<T>>);

impl<T> AbortOnDrop<T> {
    pub(crate) fn new(task: JoinHandle<T>) -> Self {
        Self(ProcessBound::new(task))
    }

    /// Waits for its end. May be asked again. Cancel safe.
    pub(crate) async fn ended(&mut self) {
        if !self.0.is_finished() {
            let _ = (&mut *self.0).await;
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

/// Threads of the library's own, once they were needed.
#[derive(Default)]
struct LazyExecutor(Mutex<Option<Executor>>);

impl LazyExecutor {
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
        "the system gives none ({error}): raise its limit of threads, or use `without_thread` in a runtime of tokio"
    );
    io::Error::new(error.kind(), text)
}

/// One thread, which waits for sockets and timers and runs all tasks.
fn start_one() -> io::Result<Handle> {
    let (tell, told) = mpsc::sync_channel(1);
    let thread = thread::Builder::new().name("rm-net".into());
    // The runtime is made there: where no thread can be started, there is none to drop here, which would panic within another.
    thread.spawn(move || {
        IS_FOR_CLIENTS.set(true);
        let runtime = for_sessions(Builder::new_current_thread())
            .thread_name("rm-net-blocking")
            .build();
        // Whoever starts it waits for the answer.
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

/// Lets the program's threads have the processor, if this is the thread of clients. Any other thread has work of its own to do.
pub(crate) fn yield_processor() {
    if IS_FOR_CLIENTS.get() {
        thread::yield_now();
    }
}

/// As many threads as processors, or as the system gives.
fn start_many() -> io::Result<Handle> {
    // One more, for what waits for the disk.
    let count = available(processors() + 1)? - 1;
    let runtime = for_sessions(Builder::new_multi_thread())
        .worker_threads(count)
        .thread_name("rm-serve")
        .build()?;
    let handle = runtime.handle().clone();
    // It lasts as long as the process.
    std::mem::forget(runtime);
    Ok(handle)
}

/// Gives a runtime what sessions need: sockets, timers, and busy polling unless that would take the only processor.
fn for_sessions(mut builder: Builder) -> Builder {
    builder.enable_io().enable_time();
    if processors() > 1 {
        builder.on_thread_park(busy_poll::before_sleep);
    }
    builder
}

/// The number of processors that this process may use, by its affinity and its quota.
fn processors() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

/// The number of threads that the system gives of so many: at least two of them, or its error. Libraries panic that cannot have
/// their own.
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
    // The system counts a thread for a moment after it has ended, and would refuse the next one.
    for _ in 0..100 {
        if threads() <= before {
            break;
        }
        thread::sleep(Duration::from_millis(1));
    }
    count
}

/// The number of threads that this process has, where the system tells.
fn threads() -> usize {
    std::fs::read_dir("/proc/self/task").map_or(0, Iterator::count)
}
