//! A task of the search for starvation, which repeats one job forever.

use core::cell::Cell;
use core::fmt::Write as _;
use core::pin::Pin;
use core::task::{Context, Waker};
use std::rc::Rc;
use std::sync::Arc;

use super::job::{Job, Worker};
use crate::runtime::{AcquireError, WaitMode};
use crate::testing::trial::Woken;

/// What a task needs in order to continue. The scheduler prefers the earlier variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum State {
    /// The scheduler's permission to make another request.
    MayAsk,
    /// The scheduler's permission to release.
    MayRelease,
    /// The outcome of a request.
    Waits,
}

pub(super) struct Task {
    /// The description of the job, its options and its node.
    pub(super) name: String,
    /// The step in which the task has reached its state.
    pub(super) since: u32,
    future: Pin<Box<dyn Future<Output = ()>>>,
    woken: Arc<Woken>,
    state: Rc<Cell<State>>,
    /// The number of jobs that the task has finished.
    finished: Rc<Cell<usize>>,
    /// The step in which each of those jobs has ended.
    ends: Vec<u32>,
}

impl Task {
    pub(super) fn new(job: Job, worker: Worker, place: &str) -> Self {
        let mut name = job.name.clone();
        match worker.wait_mode {
            WaitMode::Forever => {}
            WaitMode::Try => name.push_str(" as a try"),
            WaitMode::AtMost(_) => name.push_str(" with a timeout"),
        }
        if !worker.priority.is_zero() {
            name.push_str(" with a priority");
        }
        _ = write!(name, " at {place}");

        let finished = Rc::default();
        Self {
            name,
            since: 0,
            state: Rc::clone(&worker.state),
            future: Box::pin(repeat(job, worker, Rc::clone(&finished))),
            woken: Woken::new(),
            finished,
            ends: Vec::new(),
        }
    }

    pub(super) fn state(&self) -> State {
        self.state.get()
    }

    /// Polls the task if it was woken, as an async runtime does. Returns `true` if it was.
    pub(super) fn run(&mut self, step: u32) -> bool {
        if !self.woken.take() {
            return false;
        }

        let before = self.state();
        let waker = Waker::from(Arc::clone(&self.woken));
        _ = self.future.as_mut().poll(&mut Context::from_waker(&waker));
        if self.state() != before {
            self.since = step;
        }
        self.ends.resize(self.finished.get(), step);
        true
    }

    /// Gives the task the permission that it needs.
    pub(super) fn resume(&mut self, step: u32) {
        self.state.set(State::Waits);
        self.since = step;
        Waker::from(Arc::clone(&self.woken)).wake();
    }

    /// Returns the number of jobs that have ended after `step`.
    pub(super) fn jobs_since(&self, step: u32) -> usize {
        self.ends.iter().filter(|&&end| end > step).count()
    }
}

async fn repeat(job: Job, mut worker: Worker, finished: Rc<Cell<usize>>) {
    loop {
        worker.pause().await;
        match (job.start)(worker.clone()).await {
            Ok(()) => finished.set(finished.get() + 1),
            // An immediate retry could fail again without any hold ending.
            Err(
                AcquireError::Busy { .. }
                | AcquireError::Timeout { .. }
                | AcquireError::WouldDeadlock { .. },
            ) => worker.hold().await,
            Err(error) => panic!("{job:?} fails although no node does: {error}"),
        }
        worker.group.0 += 1;
    }
}
