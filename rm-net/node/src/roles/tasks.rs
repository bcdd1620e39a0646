//! Background tasks and timers for roles and groups.
//!
//! The tasks run on the client's thread, so announcements stay correct while the application hangs.
//! In a model, and under a paused clock, they run on the caller's runtime instead.

use std::fmt;
use std::future::pending;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use rm_core::lease::LEASE_DEFAULT;
use rm_core::monitor::LibraryTask;
use rm_process::{ProcessBound, Unpoisoned as _};

use crate::client::Client;
use crate::sys::executor::AbortOnDrop;
use crate::sys::task;

/// The pause before a failed step is repeated. No step is repeated in a settled group.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A background task, which ends when this handle is dropped.
///
/// On the client's thread, the drop also releases the task's guards before it returns. Otherwise a
/// process that exits immediately afterward would keep those locks for a lease.
#[derive(Default)]
pub struct Task {
    _future: Option<ProcessBound<SharedFuture>>,
    _handle: Option<AbortOnDrop<()>>,
}

impl Task {
    /// Starts `future` in the background of `client`.
    pub fn spawn(client: &Client, future: impl Future<Output = ()> + Send + 'static) -> Self {
        if client.is_inherited() {
            return Self::default();
        }

        let (shared, handle) = match client.task_executor() {
            Some(executor) => {
                let shared = SharedFuture(Arc::new(Mutex::new(Some(Box::pin(future)))));
                let handle = executor.spawn(SharedFuture(Arc::clone(&shared.0)));
                (Some(ProcessBound::new(shared)), handle)
            }
            // A model can suspend a task in the middle of a poll, so the poll must hold no mutex.
            None => (None, task::spawn(as_library_task(future))),
        };
        Self {
            _future: shared,
            _handle: Some(AbortOnDrop::new(handle)),
        }
    }
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Task").finish_non_exhaustive()
    }
}

/// Runs `future` in a task that a model leaves out of its traces and warnings.
async fn as_library_task(future: impl Future<Output = ()>) {
    let _mark = LibraryTask::enter();
    future.await;
}

type BoxFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A future that a task shares with its handle. The first of the two to be dropped drops it.
struct SharedFuture(Arc<Mutex<Option<BoxFuture>>>);

impl Future for SharedFuture {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        match &mut *self.0.lock().unpoisoned() {
            Some(future) => future.as_mut().poll(cx),
            None => Poll::Ready(()),
        }
    }
}

impl Drop for SharedFuture {
    fn drop(&mut self) {
        let _future = self.0.lock().unpoisoned().take();
    }
}

/// Waits for [`RETRY_PAUSE`], in any runtime.
pub(super) async fn pause(client: &Client) {
    pause_for(client, RETRY_PAUSE).await;
}

/// Waits for `duration`, in any runtime.
pub(crate) async fn pause_for(client: &Client, duration: Duration) {
    match client.task_executor() {
        Some(executor) => executor.pause(duration).await,
        None => tokio::time::sleep(duration).await,
    }
}

/// Waits in a background task for the client's lease duration, divided by `divisor`. Never completes
/// if the client has no real server.
pub(super) async fn sleep_for_lease(client: &Client, divisor: u32) {
    if !client.has_server() {
        return pending().await;
    }
    tokio::time::sleep(client.lease().unwrap_or(LEASE_DEFAULT) / divisor).await;
}
