//! Detects end-of-file on standard input, which indicates that the parent process has finished or
//! exited.

use std::io::Read as _;
use std::thread;

use tokio::sync::oneshot;

/// Returns a receiver that completes when standard input is closed. All input is discarded.
///
/// The input is read on a dedicated thread. A blocked read on one of the runtime's threads would
/// delay shutdown, whereas the process can exit without waiting for this thread.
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
