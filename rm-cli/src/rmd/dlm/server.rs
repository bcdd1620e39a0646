//! The daemon's side of `libdlm`: the socket, and the state that this host's programs share.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rm_core::runtime::Domain;
use rm_dlm::manager::{LeaveError, Manager};
use rm_dlm::packet::{Answer, Code, List, Name};
use rm_node::internal::task::TaskSet;
use rm_process::Unpoisoned as _;
use rustix::process::Pid;
use tokio::sync::oneshot;
use tokio::sync::watch::Sender;
use tokio::task::AbortHandle;

use super::lost::{self, LeaseLength};
use super::membership::LockspaceMembership;
use super::{abandon, program};
use crate::args::{LossPolicy, ServingArgs};
use crate::host::dlm_files::Files;
use crate::host::dlm_socket::{DlmListener, PacketSocket};
use crate::io::output::Output;

const LOG_TARGET: &str = "rm_net::cli::dlm::server";

/// Delay after a failure to accept a connection, for example for lack of file descriptors.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a stopping agent waits for the programs that it has killed to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Polling interval during shutdown, for example to find lockspaces that are no longer in use.
pub(crate) const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The server for `libdlm` programs, which runs until it is dropped.
///
/// Dropping the server while a lock is held [exits the process](abandon), so drop it before the
/// node stops.
#[derive(Debug)]
pub(crate) struct DlmServer {
    task: AbortHandle,
    shared: Arc<DlmContext>,
    output: Output,
}

impl DlmServer {
    /// Maximum total time needed to call [`end`](Self::end) and then drop the server.
    pub(crate) const END_MAX: Duration = EXIT_TIMEOUT.saturating_add(abandon::COMMAND_TIMEOUT);

    /// Binds the socket and starts serving programs with locks from `domain`.
    pub(crate) async fn start(
        domain: &Domain,
        args: &ServingArgs,
        on_lost: LossPolicy,
        output: Output,
    ) -> io::Result<Self> {
        let listener = DlmListener::bind(&args.dlm_socket, args.dlm_socket_mode).await?;
        let files = Files::create(&args.dlm_socket, &args.dlm_cluster)?;
        abandon::on_panic(on_lost.clone(), output);
        let shared = Arc::new(DlmContext {
            manager: Manager::with_linux_rules(
                domain.clone(),
                |task| drop(abandon::spawn(task)),
                |duration| Box::pin(tokio::time::sleep(duration)),
            ),
            membership: LockspaceMembership::new(files),
            lease: LeaseLength::new(domain.clone()),
            on_lost,
            ending: Sender::new(Ending::Serves),
            waiting: Mutex::default(),
        });
        let serving = Arc::clone(&shared);
        let task = abandon::spawn(async move {
            tokio::select! {
                never = accept(listener, &serving) => match never {},
                never = lost::watch_host(&serving) => match never {},
                never = leave_unused(&serving) => match never {},
            }
        });
        Ok(Self {
            task,
            shared,
            output,
        })
    }

    /// Starts a graceful shutdown. From now on, the host leaves each lockspace as soon as it has no
    /// locks, because a joined lockspace would block the shutdown.
    pub(crate) fn shut_down_gracefully(&self) {
        self.shared.ending.send_replace(Ending::Graceful);
    }

    /// Kills the programs that still hold locks, and waits for them to exit.
    ///
    /// Persistent locks stay held, and so do the locks of programs that do not exit.
    pub(crate) async fn end(&self) {
        let shared = &self.shared;
        shared.ending.send_replace(Ending::Ends);
        if shared.on_lost != LossPolicy::Close {
            let exited = tokio::time::timeout(EXIT_TIMEOUT, shared.ending.closed()).await;
            if exited.is_err() {
                tracing::error!(target: LOG_TARGET, "programs that hold locks are still running");
            }
        }
        if shared.manager.holds_any() {
            // A lock with a pending mode conversion is released only when its task runs, so give it
            // time.
            tokio::time::sleep(SHUTDOWN_POLL_INTERVAL).await;
        }
    }
}

impl Drop for DlmServer {
    fn drop(&mut self) {
        if self.shared.manager.holds_any() {
            abandon::exit(&self.shared.on_lost, self.output);
        }
        self.task.abort();
    }
}

async fn accept(mut listener: DlmListener, shared: &Arc<DlmContext>) -> Infallible {
    let mut programs = TaskSet::default();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok(socket) => {
                    let program = program::serve(Arc::clone(shared), socket);
                    programs.spawn(abandon::without_unwinding(program));
                }
                Err(error) => {
                    tracing::warn!(target: LOG_TARGET, %error, "cannot accept a connection from a libdlm program");
                    tokio::time::sleep(PAUSE).await;
                }
            },
            // Reap finished tasks. Programs may disconnect at any time, so the result is ignored.
            Some(_) = programs.join_next() => {}
        }
    }
}

/// Waits for the shutdown to start, and then leaves every lockspace that has no locks.
async fn leave_unused(shared: &DlmContext) -> Infallible {
    let mut ending = shared.ending.subscribe();
    // This cannot fail, because `shared` owns the sender.
    let _ = ending.wait_for(|ending| *ending != Ending::Serves).await;
    drop(ending);
    loop {
        for space in shared.manager.all() {
            // The host may have joined several times, and must leave once for each join.
            while space.locks() == 0 && shared.leave(space.name(), false).await.is_ok() {}
        }
        tokio::time::sleep(SHUTDOWN_POLL_INTERVAL).await;
    }
}

/// The daemon's shutdown phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Serves,
    /// The daemon is waiting for lock holders.
    Graceful,
    /// The daemon has stopped waiting for lock holders.
    Ends,
}

/// The state that all connections share.
#[derive(Debug)]
pub(crate) struct DlmContext {
    pub(crate) manager: Manager,
    pub(crate) membership: LockspaceMembership,
    pub(crate) lease: LeaseLength,
    pub(crate) on_lost: LossPolicy,
    /// The shutdown phase, to which each program's task subscribes.
    pub(crate) ending: Sender<Ending>,
    waiting: Mutex<UnattachedPrograms>,
}

/// The programs that have not yet connected their second socket, which carries notices.
#[derive(Debug, Default)]
struct UnattachedPrograms {
    last: u64,
    programs: BTreeMap<u64, (Pid, oneshot::Sender<PacketSocket>)>,
}

impl DlmContext {
    fn waiting(&self) -> MutexGuard<'_, UnattachedPrograms> {
        self.waiting.lock().unpoisoned()
    }

    /// Undoes one join of a lockspace. After the last one, removes the lockspace's files and
    /// notifies the other hosts.
    pub(crate) async fn leave(&self, name: &[u8], is_forced: bool) -> Result<(), LeaveError> {
        self.manager.leave(name, is_forced)?;
        if !self.manager.all().iter().any(|space| space.name() == name) {
            self.membership.hide(name).await;
            self.manager.announce_leave(name).await;
        }
        Ok(())
    }

    /// Assigns a program the number that it must present when it connects its socket for notices.
    pub(crate) fn wait_for_notices(
        self: &Arc<Self>,
        process: Pid,
        program: oneshot::Sender<PacketSocket>,
    ) -> Expected {
        let mut waiting = self.waiting();
        waiting.last += 1;
        let number = waiting.last;
        waiting.programs.insert(number, (process, program));
        let shared = Arc::clone(self);
        Expected { shared, number }
    }

    /// Removes and returns the program that was assigned this number for connecting its notice
    /// socket, if the program belongs to `process`.
    pub(crate) fn take_waiting(
        &self,
        number: u64,
        process: Pid,
    ) -> Option<oneshot::Sender<PacketSocket>> {
        let mut waiting = self.waiting();
        let (owner, _) = waiting.programs.get(&number)?;
        if *owner != process {
            return None;
        }
        waiting.programs.remove(&number).map(|(_, program)| program)
    }

    /// Returns the first lockspace after `list.after`, with its number of locks.
    pub(crate) fn next_space(&self, list: &List) -> Answer {
        let mut counts = self.manager.lock_counts().into_iter();
        match counts.find(|(name, _)| **name > *list.after.as_slice()) {
            Some((name, locks)) => Answer {
                code: Code::Done as u32,
                result: locks as u64,
                name: Name::new(&name).unwrap_or_default(),
            },
            None => Answer {
                code: Code::NotFound as u32,
                ..Answer::default()
            },
        }
    }
}

/// The number that a program must present to attach its notice socket. The number is valid until
/// this value is dropped.
pub(crate) struct Expected {
    shared: Arc<DlmContext>,
    pub(crate) number: u64,
}

impl Drop for Expected {
    fn drop(&mut self) {
        let program = self.shared.waiting().programs.remove(&self.number);
        drop(program);
    }
}
