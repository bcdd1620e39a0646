//! Signal handling.

use std::io;
use std::task::{Context, Poll, Waker};

use nix::libc;
use nix::sys::signal::SigSet;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use super::exit::Failure;

/// The signals that ask a program to terminate.
pub(crate) const ENDING: [Signal; 4] = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM];

/// The signals whose default action neither terminates nor stops a process.
const HARMLESS: [Signal; 3] = [Signal::CHILD, Signal::CONT, Signal::URG];

/// A stream of received signals.
#[derive(Debug)]
pub(crate) struct Signals {
    streams: Vec<(Signal, tokio::signal::unix::Signal)>,
}

impl Signals {
    /// Starts listening for the `wanted` signals, except those that were ignored when the program
    /// started.
    ///
    /// A parent that ignores a signal (`nohup`, or `&` in a script) expects this program's children
    /// to ignore it too. Installing a handler would reset the signal to its default action in those
    /// children. That makes no difference for the [`HARMLESS`] signals.
    pub(crate) fn listen(wanted: &[Signal]) -> Result<Self, Failure> {
        let is_heard = |signal: &Signal| HARMLESS.contains(signal) || !is_ignored(signal.as_raw());
        let heard: Vec<_> = wanted.iter().copied().filter(is_heard).collect();
        Self::listen_even_if_ignored(&heard)
    }

    /// Starts listening for the `wanted` signals, even if they were ignored when the program
    /// started.
    ///
    /// The signals are unblocked in the calling thread, because a process inherits the signal mask
    /// of the thread that started it. The process receives a signal as long as one thread has it
    /// unblocked.
    pub(crate) fn listen_even_if_ignored(wanted: &[Signal]) -> Result<Self, Failure> {
        Self::install(wanted).map_err(|error| Failure::system("cannot listen for signals", &error))
    }

    fn install(wanted: &[Signal]) -> io::Result<Self> {
        let mut streams = Vec::with_capacity(wanted.len());
        let mut mask = SigSet::empty();
        for &wanted in wanted {
            // Tokio loses a signal that any thread accepts while tokio installs the handler.
            let kind = SignalKind::from_raw(wanted.as_raw());
            streams.push((wanted, rm_process::with_signals_blocked(|| signal(kind))?));
            mask.add(wanted.as_raw().try_into()?);
        }
        // Unblock only after the handlers are installed, because a pending signal is delivered
        // immediately.
        mask.thread_unblock()?;
        Ok(Self { streams })
    }

    /// Restores the default actions permanently. Returns a caught signal that is still unread.
    pub(crate) async fn close(mut self) -> Option<Signal> {
        for (signal, _) in &self.streams {
            restore_default(*signal);
        }

        // The runtime passes caught signals to the streams when it polls for I/O.
        tokio::task::yield_now().await;
        match self.poll_next(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(signal) => Some(signal),
            Poll::Pending => None,
        }
    }

    /// Waits for the next signal. Signals that are pending together are returned in the order in
    /// which they were requested. This method is cancel safe.
    pub(crate) async fn next(&mut self) -> Signal {
        std::future::poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Signal> {
        for (which, stream) in &mut self.streams {
            if stream.poll_recv(cx).is_ready() {
                return Poll::Ready(*which);
            }
        }
        Poll::Pending
    }
}

/// Restores the default action of `signal`.
#[expect(unsafe_code, reason = "`signal` is a system call")]
pub(crate) fn restore_default(signal: Signal) {
    // SAFETY: The call installs no handler. It fails only for a signal whose action is fixed.
    unsafe { libc::signal(signal.as_raw(), libc::SIG_DFL) };
}

/// Returns `true` if this process ignores the signal with this `number`.
#[expect(unsafe_code, reason = "every safe wrapper also changes the action")]
pub(crate) fn is_ignored(number: i32) -> bool {
    // SAFETY: Zero is valid for each field, and without a new action the call only writes `action`.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(number, std::ptr::null(), &raw mut action);
        action.sa_sigaction == libc::SIG_IGN
    }
}
