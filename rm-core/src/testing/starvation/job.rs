//! The jobs of the search for starvation, and their view of the scheduler.

use core::cell::Cell;
use core::fmt;
use core::future::poll_fn;
use core::pin::Pin;
use core::task::Poll;
use core::time::Duration;
use std::rc::Rc;

use super::STEP;
use super::task::State;
use crate::driver::Driver;
use crate::id::GroupId;
use crate::resource::ResourceType;
use crate::runtime::{Acquire, AcquireError, Ask, Domain, Handle, WaitMode};
use crate::testing::any_key;
use crate::testing::random::Random;

type JobFuture = Pin<Box<dyn Future<Output = Result<(), AcquireError>>>>;

/// The work that a task repeats.
pub struct Job {
    pub(super) name: String,
    pub(super) start: Box<dyn Fn(Worker) -> JobFuture>,
}

impl Job {
    /// Creates a job. It must call [`Worker::pause`] between two requests, and [`Worker::hold`]
    /// before it ends.
    pub fn new<F>(name: impl Into<String>, start: impl Fn(Worker) -> F + 'static) -> Self
    where
        F: Future<Output = Result<(), AcquireError>> + 'static,
    {
        Self {
            name: name.into(),
            start: Box::new(move |worker| Box::pin(start(worker))),
        }
    }

    /// Creates a job that acquires the first of `levels`, and converts its hold to the others in
    /// turn. All such jobs use the same resource.
    pub fn converting<T: ResourceType>(
        name: impl Into<String>,
        resource_type: &T,
        levels: Vec<T::Level>,
    ) -> Self {
        let resource_type = resource_type.clone();
        Self::new(name, move |worker| {
            let first = worker.request(&resource_type, levels[0].clone(), None);
            let later = levels[1..].to_vec();
            async move {
                let mut held = first.await?;
                for level in later {
                    worker.pause().await;
                    held.convert(level).wait_mode(worker.wait_mode).await?;
                }
                worker.hold().await;
                Ok(())
            }
        })
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// The context in which a job runs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Worker {
    /// The node of the task.
    pub domain: Domain,
    /// The wait mode for the job's requests.
    pub wait_mode: WaitMode,
    /// The priority for the job's requests.
    pub priority: Duration,
    /// A group ID that no other job has had.
    pub group: GroupId,
    /// The state of the task, which the scheduler also changes.
    pub(super) state: Rc<Cell<State>>,
}

impl Worker {
    pub(super) fn new(number: usize, domain: Domain, random: &mut Random) -> Self {
        let wait_mode = match random.below(8) {
            0 => WaitMode::Try,
            1 => WaitMode::AtMost(STEP * (1 + random.below(12) as u32)),
            _ => WaitMode::Forever,
        };
        let priority = match random.one_in(8) {
            true => STEP * (1 + random.below(30) as u32),
            false => Duration::ZERO,
        };
        Self {
            domain,
            wait_mode,
            priority,
            group: GroupId((number as u64) << 32),
            state: Rc::new(Cell::new(State::Waits)),
        }
    }

    /// Waits until the scheduler lets the task make another request.
    pub async fn pause(&self) {
        self.stop(State::MayAsk).await;
    }

    /// Waits until the scheduler lets the task release its holds.
    pub async fn hold(&self) {
        self.stop(State::MayRelease).await;
    }

    /// Returns a request for `level` of the resource that the jobs share.
    ///
    /// # Panics
    ///
    /// Panics if the trial lacks `resource_type`.
    pub fn request<T: ResourceType>(
        &self,
        resource_type: &T,
        level: T::Level,
        group: Option<GroupId>,
    ) -> Acquire<T, Handle<T>> {
        let key = any_key();
        let (type_id, _) = T::identity(&resource_type.capital(&key));
        let resource = Driver::of(&self.domain).resource_of(type_id, &key);

        let mut ask = Ask::new(level).wait_mode(self.wait_mode);
        ask.options().priority = self.priority;
        ask.options().group = group;
        Acquire::new(resource.expect("the trial has the type"), ask)
    }

    async fn stop(&self, state: State) {
        self.state.set(state);
        poll_fn(|_| match self.state.get() {
            State::Waits => Poll::Ready(()),
            State::MayAsk | State::MayRelease => Poll::Pending,
        })
        .await;
    }
}
