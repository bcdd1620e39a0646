//! The exchange of requests and answers on a handle, and its effects on status blocks.
//!
//! At most one request is unanswered. No mutex is held while a thread waits for the answer, and any
//! thread can receive it, so the sender can be canceled. The answer is applied before the next
//! request is sent and before the next notice is applied.
//!
//! A method that takes a timeout fails with [`STILL_PENDING`] when it expires, and can be repeated.

use core::ffi::c_int;
use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use rm_process::Unpoisoned as _;
use rustix::io::Errno;

use crate::block::{Routine, StatusBlock, apply_notice};
use crate::outstanding::{Outstanding, is_adoption};
use crate::packet::{Code, Notice, Request};
use crate::socket::{self, EINPROG, STILL_PENDING};

/// The calls of one handle. Its mutex also guards the handle's status blocks.
#[derive(Debug, Default)]
pub(crate) struct CallExchange {
    state: Mutex<ExchangeState>,
    /// Signaled when a thread stops receiving.
    received: Condvar,
}

#[derive(Debug, Default)]
struct ExchangeState {
    /// The sequence number of the latest request.
    sent: u64,
    unanswered: Option<SentRequest>,
    is_receiving: bool,
    is_closed: bool,
    is_disconnected: bool,
    /// The results that their senders have not collected, by sequence number. Accepted lock calls
    /// have no entry, because a canceled thread would never remove it.
    results: BTreeMap<u64, Result<u64, Errno>>,
    outstanding: Outstanding,
}

#[derive(Debug)]
struct SentRequest {
    request: Request,
    socket: Arc<OwnedFd>,
    block: StatusBlock,
    status_before: c_int,
    /// Whether a wait for the answer has timed out, so that the sender may have been canceled.
    is_overdue: bool,
}

impl CallExchange {
    /// Creates the copy for a forked child, without waiting for the parent's mutex.
    pub(crate) fn inherit(&self) -> Self {
        let own = Self::default();
        if let Ok(parent) = self.state.try_lock() {
            let mut state = own.state();
            state.outstanding = parent.outstanding.inherit();
            // The child could mistake the answer to a canceled call for the answer to its own.
            state.is_closed =
                parent.is_closed || parent.unanswered.as_ref().is_some_and(|it| it.is_overdue);
        }
        own
    }

    /// Stops applying answers and notices, because the program may now free its status blocks.
    pub(crate) fn close(&self) {
        self.state().is_closed = true;
    }

    /// Sends a request whose outcome goes to `block`, and returns its sequence number.
    pub(crate) fn send(
        &self,
        socket: Arc<OwnedFd>,
        request: &Request,
        block: StatusBlock,
        timeout: Option<Duration>,
    ) -> Result<u64, Errno> {
        let mut state = self.receive_while(timeout, |_| true)?;
        if state.is_closed {
            return Err(Errno::NOTCONN);
        }
        let sent = SentRequest {
            request: *request,
            socket,
            block,
            status_before: block.status(),
            is_overdue: false,
        };
        block.set_status(EINPROG);
        state.sent += 1;
        match socket::send(&sent.socket, &request.encode(), &[]) {
            Ok(()) => state.unanswered = Some(sent),
            Err(error) => state.on_answer(&sent, Err(error)),
        }
        Ok(state.sent)
    }

    /// Waits for the answer to a request. The result of an accepted lock call is 0.
    pub(crate) fn result(&self, sequence: u64, timeout: Option<Duration>) -> Result<u64, Errno> {
        let mut state = self.receive_while(timeout, |state| state.sent == sequence)?;
        state.results.remove(&sequence).unwrap_or(Ok(0))
    }

    /// Returns the status in `block` once no request on it is unanswered, or `EINPROG` on timeout.
    pub(crate) fn status(&self, block: StatusBlock, timeout: Option<Duration>) -> c_int {
        let is_in_use = |state: &ExchangeState| {
            let sent = state.unanswered.as_ref();
            sent.is_some_and(|sent| sent.block == block)
        };
        self.receive_while(timeout, is_in_use)
            .map_or(EINPROG, |_state| block.status())
    }

    /// Applies a notice and returns its callback. `None` means that the agent has disconnected, and
    /// fails one pending call. Returns `ENOTCONN` if no such call is left.
    pub(crate) fn deliver(&self, notice: Option<Notice>) -> Result<Routine, Errno> {
        let mut state = self.receive_while(None, |_| true)?;
        state.is_disconnected |= notice.is_none();
        let notice = notice.or_else(|| state.outstanding.fail_next());
        let notice = notice.filter(|_| !state.is_closed).ok_or(Errno::NOTCONN)?;
        state.outstanding.on_notice(&notice);
        Ok(apply_notice(&notice, socket::status(Code::of(notice.code))))
    }

    /// Returns `true` if the agent has closed the connection.
    pub(crate) fn is_disconnected(&self) -> bool {
        self.state().is_disconnected
    }

    fn state(&self) -> MutexGuard<'_, ExchangeState> {
        self.state.lock().unpoisoned()
    }

    /// Locks the state once no request is unanswered or `condition` returns `false`.
    fn receive_while(
        &self,
        timeout: Option<Duration>,
        condition: impl Fn(&ExchangeState) -> bool,
    ) -> Result<MutexGuard<'_, ExchangeState>, Errno> {
        let must_wait = |state: &mut ExchangeState| state.is_receiving && condition(state);
        let started = Instant::now();
        let mut state = match timeout {
            Some(timeout) => {
                self.received
                    .wait_timeout_while(self.state(), timeout, must_wait)
                    .unpoisoned()
                    .0
            }
            None => self
                .received
                .wait_while(self.state(), must_wait)
                .unpoisoned(),
        };
        let Some(sent) = state.unanswered.as_ref().filter(|_| condition(&state)) else {
            return Ok(state);
        };
        let mut answer = Err(STILL_PENDING);
        if !state.is_receiving {
            let socket = Arc::clone(&sent.socket);
            state.is_receiving = true;
            drop(state);
            let left = timeout.map(|timeout| timeout.saturating_sub(started.elapsed()));
            answer = socket::receive_result(&socket, left);
            state = self.state();
            state.is_receiving = false;
            self.received.notify_all();
        }
        if let Some(sent) = state.unanswered.take() {
            if answer == Err(STILL_PENDING) {
                state.unanswered = Some(SentRequest {
                    is_overdue: true,
                    ..sent
                });
                return Err(STILL_PENDING);
            }
            state.on_answer(&sent, answer);
        }
        Ok(state)
    }
}

impl ExchangeState {
    fn on_answer(&mut self, sent: &SentRequest, mut answer: Result<u64, Errno>) {
        let block = sent.block;
        match (&sent.request, answer) {
            (Request::Lock(_) | Request::Unlock(_), _) if self.is_closed => {
                answer = Err(Errno::NOTCONN)
            }
            (request, Err(Errno::NOTCONN)) => {
                block.set_status(Errno::NOTCONN.raw_os_error());
                self.outstanding.on_disconnected_call(request);
            }
            // An earlier call on the same block is still in flight.
            (_, Err(_)) if sent.status_before == EINPROG => {}
            (_, Err(error)) => block.set_status(error.raw_os_error()),
            (Request::Lock(call), Ok(lock)) => {
                let lock = u32::try_from(lock).unwrap_or_default();
                block.set_lock(lock);
                if is_adoption(call) {
                    block.set_status(0);
                }
                self.outstanding.on_lock(lock, call);
                return;
            }
            // There was nothing to cancel.
            (Request::Unlock(_), Ok(0)) => block.set_status(sent.status_before),
            (Request::Unlock(call), Ok(_)) => self.outstanding.on_unlock(call),
            (_, Ok(_)) => {}
        }
        self.results.insert(self.sent, answer);
    }
}
