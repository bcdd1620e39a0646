//! Signals that somebody sends to the programs.

use std::io;
use std::task::{Context, Poll};

use nix::sys::signal::SigSet;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

/// The signals by which people and systems ask a program to end.
pub(crate) const ENDING: [Signal; 4] = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM];

/// Signals, one after another.
#[derive(Debug)]
pub(crate) struct Signals {
    streams: Vec<(Signal, tokio::signal::unix::Signal)>,
}

impl Signals {
    /// Listens for `wanted` from here on, except those that were ignored when the program started.
    ///
    /// Whoever started it with a signal ignored (`nohup`, a script's `&`) meant that, for its children too; and a
    /// signal that is listened for would be back at its default in a child.
    pub(crate) fn listen(wanted: &[Signal]) -> io::Result<Self> {
        let ignored = ignored_mask();
        let is_heard = |signal: &Signal| ignored >> (signal.as_raw() - 1) & 1 == 0;
        let heard: Vec<_> = wanted.iter().copied().filter(is_heard).collect();
        Self::listen_even_if_ignored(&heard)
    }

    /// Listens for `wanted` however the program was started.
    ///
    /// The signals are unblocked in the calling thread, because a process inherits the signal mask
    /// of the thread that started it. One thread that accepts a signal is enough to receive it.
    pub(crate) fn listen_even_if_ignored(wanted: &[Signal]) -> io::Result<Self> {
        let mut streams = Vec::with_capacity(wanted.len());
        let mut mask = SigSet::empty();
        for &wanted in wanted {
            streams.push((wanted, signal(SignalKind::from_raw(wanted.as_raw()))?));
            mask.add(wanted.as_raw().try_into()?);
        }
        // After the handlers are installed, because a pending signal is delivered immediately.
        mask.thread_unblock()?;
        Ok(Self { streams })
    }

    /// The next one. Cancel safe.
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

/// The signals that the process ignores: bit `n - 1` for signal `n`. None where the system does not tell.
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
    fn the_mask_of_ignored_signals_is_read_as_linux_writes_it() {
        let status = "Name:\trmctl\nSigIgn:\t0000000000001001\nSigCgt:\t0\n";
        assert_eq!(parse_ignored(status), Some(0x1001));
        assert_eq!(parse_ignored("Name:\trmctl\n"), None);
    }
}
