//! Runs a command so that its work never continues after its locks are released.
//!
//! `rmctl` forks into two processes. Both are child subreapers, so no descendant leaves their tree.
//!
//! - The **keeper** is the child. It holds the locks and is the command's parent. It has its own
//!   process group and name, so that a signal to the caller's job or to `rmctl` by name misses it.
//! - The **front** is the process that the caller started. It forwards signals to the keeper, and
//!   passes the exit code on. It also waits for file locks, because a suspended waiter must not
//!   acquire them. The keeper then gets copies of their descriptors.
//!
//! If one process dies, the other kills the work. If one is suspended, the lease is not renewed,
//! and the other signals the work at the lease's deadlines.
//!
//! **Invariant.** Every descendant is *work* until it is known to be a daemon. The locks are kept
//! until the keeper's only children are daemons, unless the command ends by itself under `--close`.
//! All work descends from one of those children, so a walk that misses a process only delays a
//! signal.
//!
//! The command starts in a new process group. If that group has the terminal, the caller gets the
//! terminal's signal only after the signal has ended the command and its work.
//!
//! ```text
//! front            forwards signals, and stops the work if the keeper cannot
//! keeper           the keeper's view of the front
//! link             the keeper's reports to the front, and the proof of exit
//! child            runs the command, and reports its exit status
//! guard            signals the work according to the lease, and waits for its end
//! outcome          the command's exit code, and the cause of its end
//! work             signals the descendants, and decides whether any is left
//! daemons          recognizes the sessions that are not work
//! marker           distinguishes a background job under `su` from a daemon
//! groups           the command's process groups
//! exec             starts the command so that it dies with the keeper
//! terminal         hands the terminal to the command, so that it receives Ctrl-C and Ctrl-Z
//! witness          observes Ctrl-C and hangups in the command's process group
//! service_manager  recognizes a signal that systemd has sent to the command too
//! process_table    reads processes from /proc
//! ```

use std::io;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::{SigSet, Signal as NixSignal, raise};
use nix::unistd::{ForkResult, fork, getpgrp, getppid};
use rustix::process::{Pid, Signal, getpid};
use tokio::sync::Notify;
use tokio::time::timeout;

pub(super) use self::front::Front;
pub(crate) use self::keeper::Keeper;
use self::link::Link;
use self::process_table::{is_shell, is_stopped};
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;
use crate::io::runtime::{block_on, one_thread_with};
use crate::io::signals::{Signals, restore_default};

pub(crate) mod child;
mod daemons;
pub(super) mod exec;
mod front;
mod groups;
pub(crate) mod guard;
mod keeper;
mod link;
mod marker;
pub(crate) mod outcome;
mod process_table;
mod service_manager;
mod terminal;
mod witness;
mod work;

/// The signals that are forwarded to the command.
pub(super) const FORWARDED: [Signal; 6] = [
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::TERM,
    Signal::USR1,
    Signal::USR2,
];

/// The signal that the keeper sends to the front, and that the front sends back. Its return shows
/// that the front is running, and has forwarded every earlier signal.
const ECHO: Signal = Signal::URG;

/// How long to let the runtime collect a signal that the process has already received.
const SIGNAL_WAIT: Duration = Duration::from_millis(10);

/// How long a signal for several processes may take to reach all of them. Service managers and
/// other tools signal the processes of a tree one at a time.
const SIGNAL_DELAY_MAX: Duration = Duration::from_millis(250);

/// The signals that both processes handle, from the highest priority to the lowest.
fn handled_signals() -> Vec<Signal> {
    [&FORWARDED[..], &[Signal::CONT, ECHO, Signal::CHILD]].concat()
}

/// Returns the signals that are blocked across the fork, and that the command must not inherit as
/// blocked. SIGTTOU stays blocked in the keeper, which uses the terminal from the background.
fn blocked_signals() -> SigSet {
    let numbers = handled_signals().into_iter().map(Signal::as_raw);
    let handled = numbers.filter_map(|number| NixSignal::try_from(number).ok());
    handled.chain([NixSignal::SIGTTOU]).collect()
}

/// Returns `true` for the signals with which a user or a supervisor stops `rmctl`.
pub(super) fn is_stop_request(signal: Signal) -> bool {
    [Signal::INT, Signal::TERM, Signal::QUIT].contains(&signal)
}

/// Forks, and calls `keep` in the keeper. Returns in both processes, each with its own result.
///
/// The process must not have started a thread or a runtime.
pub(crate) fn run(
    output: Output,
    keep: impl AsyncFnOnce(&mut Keeper) -> Result<Exit, Failure>,
) -> Result<Exit, Failure> {
    run_in_both(async |front| front.run(output).await, keep)
}

/// Like [`run`], but also calls `lead` in the front.
#[expect(unsafe_code, reason = "`fork` is a system call")]
pub(super) fn run_in_both(
    lead: impl AsyncFnOnce(Front) -> Result<Exit, Failure>,
    keep: impl AsyncFnOnce(&mut Keeper) -> Result<Exit, Failure>,
) -> Result<Exit, Failure> {
    // A signal must wait until each process has installed its handlers.
    let blocked = blocked_signals().thread_block();
    blocked.map_err(|error| refused(error.into()))?;

    // If the caller ignores SIGCHLD, the kernel would discard the keeper's exit status.
    restore_default(Signal::CHILD);

    service_manager::record_senders().map_err(refused)?;
    let (front_link, keeper_link) = Link::pair(adopt_orphans()).map_err(refused)?;
    let inherited_children = work::own_children().unwrap_or_default();
    let front = getpid();
    // Rustix's `getpgrp` assumes that the group has an ID in this PID namespace.
    let job = Pid::from_raw(getpgrp().as_raw());

    // SAFETY: The process has one thread, so the child inherits no lock that is held.
    match unsafe { fork() }.map_err(|error| refused(error.into()))? {
        ForkResult::Parent { child } => {
            let keeper = Pid::from_raw(child.as_raw()).expect("a child has a process ID");
            drop(keeper_link);
            front_link.resume_when_closed();
            run_interruptible(async {
                let signals = Signals::listen(&handled_signals())?;
                lead(Front::new(keeper, front_link, inherited_children, signals)).await
            })
        }
        ForkResult::Child => {
            drop(front_link);

            // The keeper must notice that the front has stopped before its session answers a message.
            let front_stop = Arc::new(Notify::new());
            let observer = Arc::clone(&front_stop);
            let runtime = one_thread_with(move || {
                if is_stopped(front) {
                    observer.notify_one();
                }
            });
            runtime?.block_on(async {
                let signals = Signals::listen(&handled_signals())?;
                let keeper = Keeper::new(front, job, keeper_link, signals, front_stop);
                let mut keeper = keeper.map_err(refused)?;

                let done = keep(&mut keeper).await;
                done.inspect(|exit| keeper.relay_terminal_signal(*exit))
            })
        }
    }
}

/// Runs `task` in the process that the caller started. Dies of SIGINT if Ctrl-C has ended `task`
/// and the caller may be a shell.
///
/// Bash continues its script after Ctrl-C unless its child has died of that signal. Other callers
/// get the documented exit code.
pub(super) fn run_interruptible(
    task: impl Future<Output = Result<Exit, Failure>>,
) -> Result<Exit, Failure> {
    block_on(async {
        let mut interrupts = Signals::listen(&[Signal::INT])?;
        let exit = task.await?;

        if exit == Exit::signaled(Signal::INT.as_raw())
            && terminal::open().is_some()
            && is_shell(getppid().as_raw()) != Some(false)
            && timeout(SIGNAL_WAIT, interrupts.next()).await.is_ok()
        {
            restore_default(Signal::INT);
            let _ = raise(NixSignal::SIGINT);
        }
        Ok(exit)
    })
}

/// Returns the failure for a system call that supervision needs.
pub(super) fn refused(error: io::Error) -> Failure {
    Failure::system("cannot supervise the command", &error)
}

/// Makes this process adopt the orphans among its descendants. Returns `false` if it cannot.
fn adopt_orphans() -> bool {
    #[cfg(target_os = "linux")]
    return rustix::process::set_child_subreaper(Some(getpid())).is_ok();
    #[cfg(not(target_os = "linux"))]
    false
}
