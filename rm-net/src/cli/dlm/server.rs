//! The daemon's side of `libdlm`: its socket, and what the programs of this host share.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rm_core::runtime::Domain;
use rm_dlm::manager::Manager;
use rm_dlm::packet::{Answer, Code, List, Name};
use rustix::process::Pid;
use tokio::sync::oneshot;
use tokio::sync::watch::Sender;
use tokio::task::{AbortHandle, JoinSet};

use super::files::Files;
use super::lost;
use super::program;
use super::socket::{DlmListener, PacketSocket};
use crate::cli::args::LossPolicy;
use crate::cli::args::ServingArgs;

/// The pause after a connection could not be accepted, such as for want of files.
const PAUSE: Duration = Duration::from_millis(100);
/// The time that programs have to end with the daemon.
const END: Duration = Duration::from_secs(1);
/// The time between two looks for lockspaces that are in use no longer, while the daemon stops.
pub(super) const LOOK_AT_END: Duration = Duration::from_millis(50);
/// The time after which a host that is alone in a lockspace looks for others. It has all credit, and need not ask for that.
const LOOK_ALONE: Duration = Duration::from_secs(1);
/// The time after which one that is not alone looks again, by a question to all others.
const LOOK_TOGETHER: Duration = Duration::from_secs(10);

/// The daemon's side of `libdlm`. Programs are served until it is dropped.
#[derive(Debug)]
pub(in crate::cli) struct DlmServer {
    task: AbortHandle,
    shared: Arc<DlmContext>,
}

impl DlmServer {
    /// Listens, and serves programs with locks of `domain`.
    pub(in crate::cli) async fn start(domain: &Domain, args: &ServingArgs) -> io::Result<Self> {
        let listener = DlmListener::bind(&args.dlm_socket, args.dlm_socket_mode).await?;
        let files = Files::create(&args.dlm_socket, &args.dlm_cluster)?;
        let shared = Arc::new(DlmContext {
            manager: Manager::new(domain.clone(), |task| drop(tokio::spawn(task))),
            on_lost: args.dlm_on_lost.clone(),
            ending: Sender::new(Ending::Serves),
            waiting: Mutex::default(),
        });
        let (domain, serving) = (domain.clone(), Arc::clone(&shared));
        let task = tokio::spawn(async move {
            let DlmContext {
                manager, on_lost, ..
            } = &*serving;
            tokio::join!(
                accept(listener, &serving),
                keep(&files, manager),
                lost::watch_host(&domain, manager, on_lost),
                leave_unused(&serving),
            )
        });
        Ok(Self {
            task: task.abort_handle(),
            shared,
        })
    }

    /// Leaves each lockspace from now on once there are no locks in it: they are in the way of a daemon that stops.
    pub(in crate::cli) fn wind_up(&self) {
        self.shared.ending.send_replace(Ending::WindsUp);
    }

    /// Ends the programs that still hold locks: nobody keeps these when the daemon is gone.
    pub(in crate::cli) async fn end(&self) {
        self.shared.ending.send_replace(Ending::Ends);
        let ended = tokio::time::timeout(END, self.shared.ending.closed()).await;
        if ended.is_err() {
            tracing::warn!("programs with locks have not ended in time");
        }
    }
}

impl Drop for DlmServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept(listener: DlmListener, shared: &Arc<DlmContext>) -> Infallible {
    let mut programs = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok(socket) => {
                    programs.spawn(program::serve(Arc::clone(shared), socket));
                }
                Err(error) => {
                    tracing::warn!(%error, "a program cannot connect for locks");
                    tokio::time::sleep(PAUSE).await;
                }
            },
            // Programs may end at any time, and nobody else has to know.
            Some(_) = programs.join_next() => {}
        }
    }
}

/// Leaves lockspaces without locks, when the daemon is about to stop.
async fn leave_unused(shared: &DlmContext) -> Infallible {
    let mut ending = shared.ending.subscribe();
    // It lasts as long as what has the sender.
    let _ = ending.wait_for(|ending| *ending != Ending::Serves).await;
    drop(ending);
    loop {
        for space in shared.manager.all() {
            // Once for each time that it was joined.
            while space.locks() == 0 && shared.manager.leave(space.name(), false).is_ok() {}
        }
        tokio::time::sleep(LOOK_AT_END).await;
    }
}

/// Keeps the files that tell of lockspaces.
async fn keep(files: &Files, manager: &Manager) -> Infallible {
    let mut company = BTreeMap::new();
    loop {
        if let Err(error) = show(files, manager, &mut company).await {
            tracing::warn!(%error, "the files that tell programs of lockspaces are out of date");
        }
        tokio::time::sleep(LOOK_ALONE).await;
    }
}

/// Shows the lockspaces as they are. `company` has the time at which each is to be looked at again.
async fn show(
    files: &Files,
    manager: &Manager,
    company: &mut BTreeMap<String, Instant>,
) -> io::Result<()> {
    let all = manager.all();
    // Others are no files of ours.
    let all = all.iter().filter_map(|space| {
        let name = str::from_utf8(space.name()).ok()?;
        let is_file = !name.starts_with('.');
        is_file.then_some((name, space))
    });
    let all: BTreeMap<_, _> = all.collect();
    company.retain(|name, _| all.contains_key(&**name));
    files.retain(|name| all.contains_key(name))?;
    for (name, space) in all {
        let asked = company.entry(name.to_owned()).or_insert(Instant::now());
        if *asked > Instant::now() {
            continue;
        }
        let is_alone = space.is_alone().await;
        *asked = Instant::now() + if is_alone { LOOK_ALONE } else { LOOK_TOGETHER };
        files.show(name, is_alone)?;
    }
    Ok(())
}

/// The way of a daemon to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Serves,
    /// It waits for those who hold locks.
    WindsUp,
    /// It waits no longer.
    Ends,
}

/// The state that all connections share.
#[derive(Debug)]
pub(super) struct DlmContext {
    pub(super) manager: Manager,
    pub(super) on_lost: LossPolicy,
    /// Each program listens for the end of the daemon.
    pub(super) ending: Sender<Ending>,
    waiting: Mutex<UnpairedPrograms>,
}

/// The programs that have not said where they want their notices.
#[derive(Debug, Default)]
struct UnpairedPrograms {
    last: u64,
    programs: BTreeMap<u64, (Pid, oneshot::Sender<PacketSocket>)>,
}

impl DlmContext {
    fn waiting(&self) -> MutexGuard<'_, UnpairedPrograms> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives a program a number, by which it says where it wants its notices.
    pub(super) fn wait_for_notices(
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

    /// The program of that process that has that number.
    pub(super) fn take_waiting(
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

    /// The lockspace after the one that is known, with its number of locks.
    pub(super) fn next_space(&self, list: &List) -> Answer {
        let all = self.manager.all();
        let next = all
            .iter()
            .find(|space| space.name() > list.after.as_slice());
        match next {
            Some(space) => Answer {
                code: Code::Done as u32,
                result: space.locks() as u64,
                name: Name::new(space.name()).unwrap_or_default(),
            },
            None => Answer {
                code: Code::NotFound as u32,
                ..Answer::default()
            },
        }
    }
}

/// The number of a program, until it is dropped.
pub(super) struct Expected {
    shared: Arc<DlmContext>,
    number: u64,
}

impl Expected {
    pub(super) const fn number(&self) -> u64 {
        self.number
    }
}

impl Drop for Expected {
    fn drop(&mut self) {
        let program = self.shared.waiting().programs.remove(&self.number);
        drop(program);
    }
}
