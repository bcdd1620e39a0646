//! The time limit for an access to a file system that may hang.

use std::sync::mpsc;
use std::time::Duration;
use std::{io, thread};

/// How long a server waits for one access.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// Runs `access` on a new thread. If the time limit passes, the access may still take effect later.
pub(super) fn with_time_limit<T: Send + 'static>(
    access: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, outcome) = mpsc::channel();
    let thread = thread::Builder::new().name("rm-record".into());
    thread.spawn(move || drop(sender.send(access())))?;
    outcome
        .recv_timeout(TIME_LIMIT)
        .map_err(|_| unresponsive())?
}

pub(super) fn unresponsive() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "its file system does not respond")
}
