//! Detection of end-of-file on standard input, which indicates that the parent has finished or
//! exited.

use std::io::Read as _;
use std::thread;

use tokio::sync::oneshot;

/// Returns a receiver that completes when standard input is closed. All input is discarded.
///
/// A dedicated thread does the reading. The runtime would wait for one of its own blocked reads at
/// shutdown, whereas the process can exit without waiting for this thread.
pub(crate) fn closed() -> oneshot::Receiver<()> {
    let (ended, closed) = oneshot::channel::<()>();
    thread::spawn(move || {
        let mut buffer = [0; 4_096];
        let mut input = std::io::stdin().lock();
        while input.read(&mut buffer).is_ok_and(|count| count > 0) {}
        // The receiver may already have been dropped.
        let _ = ended.send(());
    });
    closed
}
