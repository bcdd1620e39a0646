//! The steps that lock operations take, and the faults of requests.

use core::fmt;
use core::task::{Context, Poll, ready};
use core::time::Duration;

use rm_core::id::ResourceKey;
use rm_core::monitor::{Monitor, Operation, RequestEnd};
use rm_core::runtime::{AcquireError, Domain, WaitMode};

use super::{Cancellation, Execution, Pause};
use crate::app::choice::Fault;
use crate::app::trace::CallSite;

/// The start of the name of each process-local lock.
const LOCAL_LOCK: &str = "local lock ";

impl Execution {
    fn record_operation(&self, task: u8, lock: &ResourceKey, operation: Operation<'_>) {
        let site = self.with_task(task, |it| match operation {
            Operation::Acquire(_) | Operation::Convert(_) => {
                let own = it.sites.remove(&Some(lock.clone()));
                own.or(it.sites.get(&None).copied())
            }
            Operation::Release => None,
            Operation::Check
            | Operation::Downgrade
            | Operation::ReadValue
            | Operation::WriteValue => it.sites.remove(&Some(lock.clone())),
        });
        let action = match operation {
            Operation::Acquire(mode) => format!("requests `{lock}` ({mode})"),
            Operation::Convert(mode) => format!("converts `{lock}` to {mode}"),
            Operation::Downgrade => format!("downgrades `{lock}`"),
            Operation::Check => format!("checks its guard of `{lock}`"),
            Operation::ReadValue => format!("reads the value of `{lock}`"),
            Operation::WriteValue => format!("writes the value of `{lock}`"),
            Operation::Release => format!("releases `{lock}`"),
        };
        self.record(action.clone(), action, site);
        self.trace_task(|trace, _| trace.expect_outcome(lock));
    }

    /// Returns the error with which the search makes a request fail, if any.
    fn injected_error(&self, lock: &ResourceKey, wait_mode: WaitMode) -> Option<AcquireError> {
        if !self.setup.model.fails_requests || lock.as_bytes().starts_with(LOCAL_LOCK.as_bytes()) {
            return None;
        }
        let (possible, waited) = match wait_mode {
            WaitMode::AtMost(timeout) => (vec![Fault::Unavailable, Fault::Timeout], timeout),
            _ => (vec![Fault::Unavailable], Duration::ZERO),
        };
        Some(match self.chooser.borrow_mut().fault(|| possible)? {
            Fault::Timeout => AcquireError::Timeout {
                waited,
                holders: Vec::new(),
                ahead: 0,
            },
            _ => AcquireError::Unavailable,
        })
    }

    /// Handles the end of a request that may have been part of a cycle of waits.
    fn check_wait_cycle(&self, task: u8, lock: &ResourceKey, end: RequestEnd<'_>) {
        let cycle = self.waits.borrow_mut().take_cycle(lock);
        let has_timed_out = match end {
            RequestEnd::Granted(_) => false,
            RequestEnd::Failed(error) => matches!(error, AcquireError::Timeout { .. }),
            // This is the effect of `tokio::time::timeout`.
            RequestEnd::Dropped => {
                self.with_task(task, |it| it.cancellation != Cancellation::Requested)
            }
        };
        let Some(cycle) = cycle else {
            return;
        };
        if !has_timed_out || self.has_stopped() {
            return;
        }
        let describe = |(task, lock): &(u8, ResourceKey)| {
            self.with_task(*task, |it| format!("{} waits for `{lock}`", it.name))
        };
        let waits: Vec<_> = cycle.iter().map(describe).collect();
        let message = format!("a timeout ends a deadlock: {}", waits.join(", and "));
        if self.setup.model.forbids_wait_cycles {
            self.fail(message);
        } else {
            self.wait_cycle.borrow_mut().get_or_insert(message);
        }
    }
}

impl Monitor for Execution {
    fn on_call(&self, lock: Option<&ResourceKey>, site: CallSite) {
        if let Some(task) = self.current_task() {
            self.with_task(task, |it| it.sites.insert(lock.cloned(), site));
        }
    }

    fn before(&self, lock: &ResourceKey, operation: Operation<'_>) {
        let Some(task) = self.current_task() else {
            return;
        };
        self.step(Pause::Exclusive);
        self.record_operation(task, lock, operation);
        if matches!(operation, Operation::Release) {
            self.waits.borrow_mut().release(task, lock);
        }
    }

    fn poll_request(
        &self,
        cx: &Context<'_>,
        lock: &ResourceKey,
        operation: Operation<'_>,
        wait_mode: WaitMode,
    ) -> Poll<Result<(), AcquireError>> {
        let Some(task) = self.current_task() else {
            return Poll::Ready(Ok(()));
        };
        self.step(Pause::Open);
        ready!(self.poll_await(cx));
        self.record_operation(task, lock, operation);
        if let Some(error) = self.injected_error(lock, wait_mode) {
            self.after(lock, format_args!("fails (injected): {error}"));
            return Poll::Ready(Err(error));
        }
        let is_conversion = matches!(operation, Operation::Convert(_));
        self.waits.borrow_mut().request(task, lock, is_conversion);
        Poll::Ready(Ok(()))
    }

    fn on_request_end(&self, lock: &ResourceKey, end: RequestEnd<'_>) {
        let Some(task) = self.current_task() else {
            return;
        };
        match end {
            RequestEnd::Granted(fence) => self.after(lock, format_args!("granted, token {fence}")),
            RequestEnd::Failed(error) => self.after(lock, format_args!("{error}")),
            RequestEnd::Dropped => self.record("drop", format!("stops waiting for `{lock}`"), None),
        }
        self.check_wait_cycle(task, lock, end);
        let request = self.waits.borrow_mut().end_request(task, lock);
        if let RequestEnd::Granted(_) = end {
            if request.as_ref().is_none_or(|it| !it.is_conversion) {
                self.waits.borrow_mut().hold(task, lock);
            }
            if request.is_some() {
                self.step_within_node();
            }
        }
    }

    fn after(&self, lock: &ResourceKey, outcome: fmt::Arguments<'_>) {
        self.trace_task(|trace, name| trace.outcome(name, lock, &outcome.to_string()));
    }

    fn local_lock(&self) -> (Domain, String) {
        self.local_locks.update(|count| count + 1);
        let name = format!("{LOCAL_LOCK}{}", self.local_locks.get());
        (self.deployment.borrow().server().clone(), name)
    }
}
