//! The driver's main loop, which performs one synced disk write for each batch of events.

use std::cmp::Reverse;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Instant;

use super::{ObjectDriver, ObjectEvent};

/// Maximum number of additional events that are taken from the queue for one batch.
const BATCH_MAX: usize = 1_024;

impl ObjectDriver {
    /// Runs until a `Stop` event arrives or all senders have been dropped.
    pub(in crate::objects::server) fn run(mut self, inbox: &Receiver<ObjectEvent>) {
        self.carry_out();
        self.finish_jobs();
        loop {
            let first = match self.next(inbox) {
                Ok(event) => Some(event),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let mut stopped = None;
            self.log.begin();
            // Handle timers first, so that no read times out after it has been evaluated.
            self.ring();
            let has_backlog = self.server.has_backlog();
            let rest = if has_backlog { 0 } else { BATCH_MAX };
            for event in first.into_iter().chain(inbox.try_iter().take(rest)) {
                if let ObjectEvent::Stop(done) = event {
                    stopped = Some(done);
                    break;
                }
                self.take(event);
                if self.log.is_batch_full() {
                    break;
                }
            }
            match self.log.commit() {
                Ok(()) => self.carry_out(),
                Err(error) => self.on_failure(&error),
            }
            // Recover only between batches. Within a batch, the recovery write would not be synced.
            if (self.broken.as_ref()).is_some_and(|broken| broken.until <= Instant::now()) {
                self.recover();
            }
            self.maintain();
            if let Some(done) = stopped {
                drop(self);
                let _ = done.send(());
                return;
            }
        }
    }

    fn next(&self, inbox: &Receiver<ObjectEvent>) -> Result<ObjectEvent, RecvTimeoutError> {
        if self.server.has_backlog() && self.broken.is_none() {
            return Ok(ObjectEvent::Input(rm_txn::Input::Resume));
        }
        let alarm = self.alarms.peek().map(|Reverse((at, _))| *at);
        let due = match &self.broken {
            Some(broken) => Some(broken.until),
            None => alarm,
        };
        match due {
            Some(at) => inbox.recv_timeout(at.saturating_duration_since(Instant::now())),
            None => inbox.recv().map_err(|_| RecvTimeoutError::Disconnected),
        }
    }
}
