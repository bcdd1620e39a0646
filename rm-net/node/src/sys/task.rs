//! Spawns tasks of a few fixed types.
//!
//! Tokio generates about 20 kB of code for each type of future that is spawned. These functions box
//! the future and its output, so that all tasks share that code.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle, JoinSet};

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type Output = Box<dyn Any + Send>;

/// Spawns a task on the current runtime.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_on(&Handle::current(), future)
}

/// Spawns a task on `runtime`.
pub(crate) fn spawn_on<T: Send + 'static>(
    runtime: &Handle,
    future: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    runtime.spawn::<BoxFuture<T>>(Box::pin(future))
}

/// Runs `work` on a blocking thread of the current runtime.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> BlockingTask<T> {
    spawn_blocking_on(&Handle::current(), work)
}

/// Runs `work` on a blocking thread of `runtime`.
pub fn spawn_blocking_on<T: Send + 'static>(
    runtime: &Handle,
    work: impl FnOnce() -> T + Send + 'static,
) -> BlockingTask<T> {
    fn start(runtime: &Handle, work: Box<dyn FnOnce() -> Output + Send>) -> JoinHandle<Output> {
        runtime.spawn_blocking(work)
    }
    BlockingTask(start(runtime, Box::new(|| Box::new(work()))), PhantomData)
}

/// The result of blocking work. The work continues if this future is dropped.
#[derive(Debug)]
pub struct BlockingTask<T>(JoinHandle<Output>, PhantomData<fn() -> T>);

impl<T: 'static> Future for BlockingTask<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map_ok(unbox)
    }
}

/// A [`JoinSet`] of tasks that return `T`. Dropping the set aborts the tasks.
#[derive(Debug)]
pub struct TaskSet<T>(JoinSet<Output>, PhantomData<fn() -> T>);

impl<T> Default for TaskSet<T> {
    fn default() -> Self {
        Self(JoinSet::new(), PhantomData)
    }
}

impl<T: Send + 'static> TaskSet<T> {
    /// Spawns a task on the current runtime.
    pub fn spawn(&mut self, future: impl Future<Output = T> + Send + 'static) {
        fn start(tasks: &mut JoinSet<Output>, future: BoxFuture<Output>) {
            tasks.spawn(future);
        }
        // An async block would store an unboxed future twice.
        let future = Box::pin(future);
        start(&mut self.0, Box::pin(async { Box::new(future.await) as _ }));
    }

    /// Returns the number of tasks that have not been joined.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Waits for the next task to end. Returns `None` if the set is empty. Cancel safe.
    pub async fn join_next(&mut self) -> Option<Result<T, JoinError>> {
        Some(self.0.join_next().await?.map(unbox))
    }

    /// Removes a task that has ended, if there is one.
    pub fn try_join_next(&mut self) -> Option<Result<T, JoinError>> {
        Some(self.0.try_join_next()?.map(unbox))
    }

    /// Returns the outputs of all tasks in the order of completion. Panics if a task panics.
    pub async fn join_all(self) -> Vec<T> {
        self.0.join_all().await.into_iter().map(unbox).collect()
    }
}

impl<F: Future<Output: Send + 'static> + Send + 'static> FromIterator<F> for TaskSet<F::Output> {
    fn from_iter<I: IntoIterator<Item = F>>(futures: I) -> Self {
        let mut tasks = Self::default();
        for future in futures {
            tasks.spawn(future);
        }
        tasks
    }
}

fn unbox<T: 'static>(output: Output) -> T {
    *output.downcast().expect("the task returns this type")
}
