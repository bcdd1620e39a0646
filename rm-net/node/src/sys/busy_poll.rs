//! Optional busy polling. A background thread polls its sockets briefly before it sleeps.
//!
//! Waking a thread on an idle CPU takes longer than granting a lock, especially in a virtual
//! machine. If requests and responses follow each other closely, the next message arrives within
//! [`WINDOW`] while the thread is still awake. Polling then keeps a CPU busy, so it is off by
//! default. A process with one CPU and a `without_thread` client never poll.
//!
//! ```text
//! after 1 to 4 credit messages   poll the last 8 active sockets, yielding the CPU between polls
//! after more                     sleep, because a batch amortizes its wakeup
//! after none                     sleep, so renewals of idle sessions cause no polling
//! ```
//!
//! **Cost.** Polling draws on a [`PollBudget`], which accrues 1% of elapsed time. A poll that
//! succeeds within the window adds a quarter of the window to the budget, and any other poll is
//! charged in full. A thread therefore keeps polling as long as four polls in five succeed.
//! Otherwise it polls for a small fraction of its time, 1% if all polls fail. Polls tend to fail on
//! slow networks, with many clients, and on busy CPUs.
//!
//! **Invariant.** This module reads no data. The runtime finds the same sockets ready afterwards,
//! so polling changes only when a thread sleeps. Timers, other sockets and tasks woken by other
//! threads are delayed by at most one poll. A poll lasts for the window, or for the time slice of a
//! thread to which the CPU was yielded.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{mem, ptr, thread};

use rm_core::time::Time;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use smallvec::SmallVec;

use crate::sys::AsFd;
use crate::sys::clock::read_lease_clock;

const LOG_TARGET: &str = "rm_net::busy_poll";

/// How long a poll lasts before it counts as failed.
const WINDOW: Duration = Duration::from_micros(100);
/// A thread polls only if it has received at most this many credit messages since it last slept.
const MESSAGES_MAX: usize = 4;
/// Maximum number of sockets that a thread polls.
const SOCKETS_MAX: usize = 8;
/// A thread may spend at most `1 / WASTE_RATIO` of its time on failed polls.
const WASTE_RATIO: u32 = 100;
/// Maximum surplus and maximum deficit of a budget.
const BALANCE_MAX: Duration = Duration::from_millis(5);

static IS_ON: AtomicBool = AtomicBool::new(false);

thread_local! {
    static POLLER: RefCell<Poller> = const { RefCell::new(Poller::new()) };
}

/// Enables or disables busy polling for all clients and nodes in this process. It is disabled by
/// default.
///
/// After receiving a message about a lock, a background thread polls for the next one for up to 100
/// µs before it sleeps. This reduces the latency of uncached requests, but keeps a CPU busy as long
/// as messages arrive that quickly. If all polls fail, the thread spends 1% of its time on them.
/// Busy polling is never used in a process with a single CPU, or by clients and nodes built with
/// `without_thread`.
pub fn set_busy_poll(is_on: bool) {
    // Relaxed: a stale value only adds or skips one poll.
    IS_ON.store(is_on, Ordering::Relaxed);
    tracing::debug!(target: LOG_TARGET, is_on, "busy polling configured");
}

/// Records that this thread has read `count` credit messages (such as lock requests or grants) from
/// `socket`.
pub(crate) fn note_messages(socket: &Arc<impl AsFd + 'static>, count: usize) {
    // Relaxed: see `set_busy_poll`.
    if !IS_ON.load(Ordering::Relaxed) {
        return;
    }
    // Ignore the error, which means that the thread is exiting and no longer polls.
    let _ = POLLER.try_with(|poller| poller.borrow_mut().note(socket, count));
}

/// Busy-polls the sockets if that is likely to avoid a wakeup. The runtime calls this when the
/// thread runs out of work.
pub(crate) fn before_sleep() {
    // Relaxed: see `set_busy_poll`.
    if IS_ON.load(Ordering::Relaxed) {
        POLLER.with_borrow_mut(|poller| poller.poll(read_lease_clock));
    }
}

/// The polling state of one thread.
struct Poller {
    /// The sockets that recently delivered credit messages, most recent last.
    sockets: VecDeque<Weak<dyn AsFd>>,
    /// The number of credit messages since the thread last ran out of work.
    messages: usize,
    budget: PollBudget,
}

impl Poller {
    const fn new() -> Self {
        Self {
            sockets: VecDeque::new(),
            messages: 0,
            budget: PollBudget::new(),
        }
    }

    fn note(&mut self, socket: &Arc<impl AsFd + 'static>, count: usize) {
        if count == 0 {
            return;
        }
        self.messages = self.messages.saturating_add(count);
        self.sockets
            .retain(|known| !ptr::addr_eq(known.as_ptr(), Arc::as_ptr(socket)));
        if self.sockets.len() == SOCKETS_MAX {
            self.sockets.pop_front();
        }
        let socket = Arc::downgrade(socket);
        self.sockets.push_back(socket);
    }

    /// Polls until a socket is ready or the window has elapsed, if the message count and the budget
    /// allow it.
    fn poll(&mut self, mut clock: impl FnMut() -> Time) {
        if !(1..=MESSAGES_MAX).contains(&mem::take(&mut self.messages)) {
            return;
        }
        let start = clock();
        if !self.budget.allows(start) {
            return;
        }
        let open = self.sockets.iter().filter_map(Weak::upgrade);
        let open: SmallVec<[_; SOCKETS_MAX]> = open.collect();
        let watched = open
            .iter()
            .map(|socket| PollFd::from_borrowed_fd(socket.as_fd(), PollFlags::IN));
        let mut watched: SmallVec<[_; SOCKETS_MAX]> = watched.collect();
        while !watched.is_empty() {
            // An error also ends the poll and returns control to the runtime.
            let is_ready = poll(&mut watched, Some(&Timespec::default())) != Ok(0);
            let spent = clock().since(start);
            if is_ready || spent >= WINDOW {
                return self.budget.settle(spent);
            }
            // Yield, because a thread that was just woken may be waiting for this CPU.
            thread::yield_now();
        }
    }
}

/// A token bucket for the time that a thread may spend on failed polls.
///
/// Instead of a balance, the bucket stores the time from which polling is allowed. An earlier time
/// represents a larger balance.
#[derive(Debug)]
struct PollBudget {
    allowed_from: Time,
    /// The start of the last poll.
    polled_at: Time,
}

impl PollBudget {
    const fn new() -> Self {
        Self {
            allowed_from: Time::ZERO,
            polled_at: Time::ZERO,
        }
    }

    /// Returns `true` if a poll may start now.
    fn allows(&mut self, now: Time) -> bool {
        if now < self.allowed_from {
            return false;
        }
        let earliest = before(now, BALANCE_MAX * WASTE_RATIO);
        self.allowed_from = self.allowed_from.max(earliest);
        self.polled_at = now;
        true
    }

    /// Updates the budget after a poll that lasted for `spent`. If the poll exceeded the window
    /// because the thread was descheduled, it counts as failed even if it found data.
    fn settle(&mut self, spent: Duration) {
        self.allowed_from = if spent < WINDOW {
            before(self.allowed_from, WINDOW / 4 * WASTE_RATIO)
        } else {
            let paid = self.allowed_from.after(spent.saturating_mul(WASTE_RATIO));
            paid.min(self.polled_at.after(BALANCE_MAX * WASTE_RATIO))
        };
    }
}

/// Returns `time` minus `duration`, saturating at the start of the clock.
fn before(time: Time, duration: Duration) -> Time {
    Time::ZERO.after(time.since(Time::ZERO).saturating_sub(duration))
}

#[cfg(test)]
mod tests;
