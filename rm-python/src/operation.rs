//! Futures that Python polls.

use std::future::poll_fn;
use std::mem;
use std::os::fd::{AsFd as _, AsRawFd as _, RawFd};
use std::pin::pin;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use futures_util::future::BoxFuture;
use pyo3::prelude::*;
use pyo3::types::PyTuple;
use rm_node::internal::AnswerReader;
use rm_process::{ProcessBound, Unpoisoned as _};

use crate::error::{UsageError, inherited};
use crate::guard::PyGuard;
use crate::notifier::PyNotifier;
use crate::roles::{NumberedState, PyMembership, PyOwnership, PyWatcher};

/// A future and its result. Leaving its `with` block withdraws the request, or releases the lock if
/// the result was not taken.
#[pyclass(frozen, generic, name = "Operation", module = "rmlock._native")]
pub(crate) struct PyOperation(ProcessBound<Mutex<PyOperationState>>);

enum PyOperationState {
    Running {
        future: BoxFuture<'static, PyResult<OperationOutput>>,
        /// The time at which to poll the future even if it was not woken.
        alarm: Option<Instant>,
        /// Present while the waiting thread reads the answer itself.
        reader: Option<AnswerReader>,
    },
    Finished(PyResult<OperationOutput>),
    Taken,
}

#[derive(IntoPyObject)]
pub(crate) enum OperationOutput {
    Guard(PyGuard),
    Flag(bool),
    /// The label, the node and the token of a writer.
    Writer(Option<(String, String, u64)>),
    /// A term or a shard, or `None` after the last shard.
    Ownership(Option<PyOwnership>),
    Membership(PyMembership),
    Watcher(PyWatcher),
    /// The state of a watch, or `None` after the last state.
    State(Option<NumberedState>),
}

impl PyOperation {
    /// Wraps `future`. If the future uses [`until`], `alarm` must be that deadline.
    pub(crate) fn new(
        alarm: Option<Instant>,
        future: impl Future<Output = PyResult<OperationOutput>> + Send + 'static,
    ) -> Self {
        let future = Box::pin(future);
        let state = PyOperationState::Running {
            future,
            alarm,
            reader: None,
        };
        Self(ProcessBound::new(Mutex::new(state)))
    }

    /// Wraps `future`, whose result is `false` if it has not finished by `deadline`.
    pub(crate) fn flag(
        deadline: Option<Instant>,
        future: impl Future<Output = bool> + Send + 'static,
    ) -> Self {
        Self::new(deadline, async move {
            let flag = until(deadline, future).await.unwrap_or(false);
            Ok(OperationOutput::Flag(flag))
        })
    }

    fn state(&self) -> PyResult<&Mutex<PyOperationState>> {
        if ProcessBound::is_inherited(&self.0) {
            return Err(inherited());
        }
        Ok(&self.0)
    }

    fn update_reader(
        &self,
        update: impl FnOnce(Option<AnswerReader>) -> Option<AnswerReader>,
    ) -> PyResult<Option<RawFd>> {
        let mut state = self.state()?.lock().unpoisoned();
        let PyOperationState::Running { reader, .. } = &mut *state else {
            return Ok(None);
        };
        *reader = update(reader.take());
        Ok(reader.as_ref().map(|it| it.as_fd().as_raw_fd()))
    }

    fn take(&self) -> PyResult<PyOperationState> {
        let mut state = self.state()?.lock().unpoisoned();
        Ok(mem::replace(&mut state, PyOperationState::Taken))
    }
}

#[pymethods]
impl PyOperation {
    /// Returns `True` if the operation has finished. Otherwise `notifier` will report `key` when
    /// the operation should be polled again.
    #[pyo3(signature = (notifier=None, key=0))]
    fn poll(&self, notifier: Option<&Bound<'_, PyNotifier>>, key: u64) -> PyResult<bool> {
        let waker = notifier.map(|notifier| notifier.get().waker(key));
        let mut cx = Context::from_waker(waker.as_ref().unwrap_or(Waker::noop()));
        let mut state = self.state()?.lock().unpoisoned();
        if let PyOperationState::Running { future, alarm, .. } = &mut *state {
            // Read the clock first, so that the future sees every deadline that is cleared here.
            alarm.take_if(|alarm| *alarm <= Instant::now());
            let Poll::Ready(output) = future.as_mut().poll(&mut cx) else {
                return Ok(false);
            };
            *state = PyOperationState::Finished(output);
        }
        Ok(true)
    }

    /// Starts the operation for a thread that will block. If this returns a socket, the thread must
    /// call `read` whenever that socket is readable.
    fn start_blocking(&self) -> PyResult<Option<RawFd>> {
        let (polled, accepted) = AnswerReader::offer(|| self.poll(None, 0));
        polled?;
        self.update_reader(|_| accepted)
    }

    /// Reads the server's messages. Returns the socket if the thread must keep watching it.
    fn read(&self) -> PyResult<Option<RawFd>> {
        // The caller polls next, so replace the waker to save a system call.
        self.poll(None, 0)?;
        self.update_reader(|reader| reader?.read())
    }

    /// Returns the number of seconds after which to poll even without a notification.
    fn delay(&self) -> PyResult<Option<f64>> {
        /// One day. `poll(2)` takes its timeout as a 32-bit number of milliseconds.
        const SECONDS_MAX: f64 = 86_400.0;
        let PyOperationState::Running { alarm, .. } = *self.state()?.lock().unpoisoned() else {
            return Ok(None);
        };
        let left = alarm.map(|alarm| alarm.saturating_duration_since(Instant::now()));
        Ok(left.map(|left| left.as_secs_f64().min(SECONDS_MAX)))
    }

    /// Takes the result of a finished operation.
    fn result(&self) -> PyResult<OperationOutput> {
        match self.take()? {
            PyOperationState::Finished(output) => output,
            PyOperationState::Running { .. } | PyOperationState::Taken => {
                Err(UsageError::new_err("the operation has no result"))
            }
        }
    }

    fn __enter__(&self) {}

    #[pyo3(signature = (*_exception))]
    fn __exit__(&self, _exception: &Bound<'_, PyTuple>) {
        if let Ok(PyOperationState::Finished(Ok(OperationOutput::Guard(guard)))) = self.take() {
            guard.end();
        }
    }
}

/// Awaits `future`, or returns `None` when polled after `deadline`. This sets no timer.
pub(crate) async fn until<F: Future>(deadline: Option<Instant>, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Pending if deadline.is_some_and(|it| it <= Instant::now()) => Poll::Ready(None),
        poll => poll.map(Some),
    })
    .await
}
