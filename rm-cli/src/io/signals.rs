//! Signal handling.

use std::io;
use std::task::{Context, Poll};

use nix::sys::signal::SigSet;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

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
    pub(crate) fn listen(wanted: &[Signal]) -> io::Result<Self> {
        let ignored = ignored_mask();
        let is_heard = |signal: &Signal| {
            HARMLESS.contains(signal) || ignored >> (signal.as_raw() - 1) & 1 == 0
        };
        let heard: Vec<_> = wanted.iter().copied().filter(is_heard).collect();
        Self::listen_even_if_ignored(&heard)
    }

    /// Starts listening for the `wanted` signals, even if they were ignored when the program
    /// started.
    ///
    /// The signals are unblocked in the calling thread, because a process inherits the signal mask
    /// of the thread that started it. The process receives a signal as long as one thread has it
    /// unblocked.
    pub(crate) fn listen_even_if_ignored(wanted: &[Signal]) -> io::Result<Self> {
        let mut streams = Vec::with_capacity(wanted.len());
        let mut mask = SigSet::empty();
        for &wanted in wanted {
            streams.push((wanted, signal(SignalKind::from_raw(wanted.as_raw()))?));
            mask.add(wanted.as_raw().try_into()?);
        }
        // Unblock only after the handlers are installed, because a pending signal is delivered
        // immediately.
        mask.thread_unblock()?;
        Ok(Self { streams })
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

/// Returns the mask of ignored signals, in which bit `n - 1` stands for signal `n`. Returns 0 if
/// the system does not report the mask.
fn ignored_mask() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    parse_ignored(&status).unwrap_or(0)
}

fn parse_ignored(status: &str) -> Option<u64> {
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))?;
    u64::from_str_radix(mask.trim(), 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signal_mask_is_parsed_from_proc_status() {
        let status = "Name:\trmctl\nSigIgn:\t0000000000001001\nSigCgt:\t0\n";
        assert_eq!(parse_ignored(status), Some(0x1001));
        assert_eq!(parse_ignored("Name:\trmctl\n"), None);
    }
}
