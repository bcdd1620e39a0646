//! The end of an execution, and its cause.
//!
//! After a failure, each task runs to its next `.await` and is dropped there. Unwinding instead
//! could poison the application's mutexes.

use core::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use rm_core::testing::panic_text;
use rm_core::testing::quiet::take_panic_site;

use super::Execution;
use crate::app::loom_threads::stop_for_panic;
use crate::app::trace::Site;

/// Why and when an execution has stopped.
pub(super) struct Stopped {
    reason: Stop,
    /// The number of steps that the execution had taken.
    pub(super) at_step: usize,
}

/// The reason for which an execution stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::app) enum Stop {
    /// All foreground tasks have ended.
    Finished,
    Failed(String),
    /// A fault had no effect, so the search has already seen the rest of the execution.
    Redundant,
    /// The scenario uses a type of loom, which works only within a loom model.
    NeedsLoom,
    /// The scenario uses another built-in type, which later executions have.
    NeedsType,
    /// The scenario exceeds the limits of loom, for this reason.
    ExceedsLoom(&'static str),
    /// A task blocks on a type of loom while the tasks are not loom threads.
    BlocksInLoom,
}

impl Execution {
    /// Runs application code, and records its panic as the failure.
    pub(super) fn catch<R>(&self, actor: &str, code: impl FnOnce() -> R) -> Option<R> {
        let outcome = catch_unwind(AssertUnwindSafe(code));
        outcome.map_err(|panic| self.on_panic(actor, &*panic)).ok()
    }

    pub(super) fn on_panic(&self, actor: &str, panic: &(dyn Any + Send)) {
        let text = panic_text(panic);
        if let Some(stop) = stop_for_panic(text) {
            return self.stop(stop);
        }
        self.excuse_borrow_panic(text);
        if self.has_stopped() {
            return;
        }

        if let Some(site) = take_panic_site() {
            // The scenario and the final check are not tasks, so they appear under `*`.
            let (actor, action) = match actor.strip_prefix("the ") {
                Some(_) => ("*", format!("{actor} panics")),
                None => (actor, "panics".into()),
            };
            (self.trace.borrow_mut()).push(actor.into(), action, Site::Panic(site));
        }

        self.fail(if text.contains("IO is disabled") {
            format!("{actor} uses a socket of tokio; replace the connection with `Shared` data")
        } else {
            format!("{actor} panicked: {text}")
        });
    }

    pub(super) fn fail(&self, message: String) {
        self.stop(Stop::Failed(message));
    }

    /// Stops the execution, unless it has stopped already.
    pub(in crate::app) fn stop(&self, reason: Stop) {
        let at_step = self.steps.get();
        let mut stopped = self.stopped.borrow_mut();
        stopped.get_or_insert(Stopped { reason, at_step });
    }

    pub(in crate::app) fn has_stopped(&self) -> bool {
        self.stopped.borrow().is_some()
    }

    /// Returns the reason for which the execution has stopped.
    pub(in crate::app) fn outcome(&self) -> Stop {
        match &*self.stopped.borrow() {
            Some(stopped) => stopped.reason.clone(),
            None => Stop::Finished,
        }
    }

    /// Withdraws a successful stop, because only the first stop counts and a failure may follow.
    /// Returns `true` if the execution had finished.
    pub(super) fn reopen_if_finished(&self) -> bool {
        let mut stopped = self.stopped.borrow_mut();
        let finished = stopped.take_if(|stopped| stopped.reason == Stop::Finished);
        finished.is_some()
    }
}
