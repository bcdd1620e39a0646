//! Adaptive busy polling: a thread of the library watches its sockets for a moment before it sleeps.
//!
//! To wake a thread on an idle processor takes longer than to grant a lock, above all in a virtual machine. Where requests and
//! answers follow each other closely, the next message comes within [`WINDOW`], and finds the thread awake.
//!
//! ```text
//! after 1 to 4 credit messages   poll the last 8 sockets that brought any, and yield the processor between two tries
//! after more                     sleep: a batch shares its wake-up
//! after none                     sleep: renewals of idle sessions cause no polling
//! ```
//!
//! **Cost.** A poll that ends within the window earns a quarter of the window; any other is paid for in full, from a
//! [`PollBudget`] that also earns a hundredth of all time. So a thread polls while four polls in five succeed. Otherwise it does
//! for a small part of its time, 1 % where all fail: behind a slow network, among many clients, on processors that others keep busy.
//!
//! **Invariant.** Nothing is read here. The runtime finds the same sockets ready afterwards, so polling changes when a thread
//! sleeps and nothing else. Timers, other sockets and tasks that other threads wake wait for one poll at most: for the window, or
//! for the time slice of a thread to which the processor was yielded.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{mem, ptr, thread};

use rm_core::time::Time;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use smallvec::SmallVec;

use crate::sys::clock::look_at_clock;

const LOG_TARGET: &str = "rm_net::busy_poll";

/// The time after which a poll has failed.
const WINDOW: Duration = Duration::from_micros(100);
/// The most credit messages since the last sleep after which a thread polls.
const MESSAGES_MAX: usize = 4;
/// The most sockets that a thread polls.
const SOCKETS_MAX: usize = 8;
/// A thread may poll in vain for one part in so many of its time.
const WASTE_RATIO: u32 = 100;
/// The most that a budget saves up, and the most that it owes.
const BALANCE_MAX: Duration = Duration::from_millis(5);

static IS_ON: AtomicBool = AtomicBool::new(true);

thread_local! {
    static POLLER: RefCell<Poller> = const { RefCell::new(Poller::new()) };
}

/// Turns busy polling on or off, for all clients and nodes of this process. It is on by default.
///
/// After a message about a lock, a thread of the library polls for the next one for up to 100 µs before it sleeps. That
/// shortens requests that are not cached, and keeps a processor busy for as long as they follow each other so closely. A thread
/// whose polls all fail spends 1 % of its time on them. There is no polling in a process that has one processor, nor for clients
/// and nodes `without_thread`.
pub fn set_busy_poll(is_on: bool) {
    // Relaxed: one poll more or less does no harm.
    IS_ON.store(is_on, Ordering::Relaxed);
    tracing::debug!(target: LOG_TARGET, is_on, "busy polling is set");
}

/// Notes that this thread has read so many credit messages from `socket`.
pub(crate) fn note_messages(socket: &Arc<impl AsFd + 'static>, count: usize) {
    // A thread that is being torn down polls no more.
    let _ = POLLER.try_with(|poller| poller.borrow_mut().note(socket, count));
}

/// Polls, if that is likely to spare this thread a wake-up. A runtime calls it when the thread has run out of work.
pub(crate) fn before_sleep() {
    // Relaxed: see `set_busy_poll`.
    if IS_ON.load(Ordering::Relaxed) {
        POLLER.with_borrow_mut(|poller| poller.poll(look_at_clock));
    }
}

/// The polling state of one thread.
struct Poller {
    /// The sockets that brought credit messages, the newest last.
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

    /// Polls until a socket is ready or the window is over, where the messages and the budget allow it.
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
        let watched = open.iter().map(|socket| PollFd::new(socket, PollFlags::IN));
        let mut watched: SmallVec<[_; SOCKETS_MAX]> = watched.collect();
        while !watched.is_empty() {
            // After an error the runtime has its turn as well.
            let is_ready = poll(&mut watched, Some(&Timespec::default())) != Ok(0);
            let spent = clock().since(start);
            if is_ready || spent >= WINDOW {
                return self.budget.settle(spent);
            }
            // A thread that was just woken may be waiting for this processor.
            thread::yield_now();
        }
    }
}

/// A token bucket of the time that a thread may poll in vain.
///
/// It is kept as the moment from which polling is allowed: the further that lies back, the more is saved up.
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

    /// Returns whether a poll may begin now.
    fn allows(&mut self, now: Time) -> bool {
        if now < self.allowed_from {
            return false;
        }
        self.allowed_from = self
            .allowed_from
            .max(before(now, BALANCE_MAX * WASTE_RATIO));
        self.polled_at = now;
        true
    }

    /// Books a poll that took so long. One that lost its processor to another thread has failed, whatever it found then.
    fn settle(&mut self, spent: Duration) {
        self.allowed_from = if spent < WINDOW {
            before(self.allowed_from, WINDOW / 4 * WASTE_RATIO)
        } else {
            let paid = self.allowed_from.after(spent.saturating_mul(WASTE_RATIO));
            paid.min(self.polled_at.after(BALANCE_MAX * WASTE_RATIO))
        };
    }
}

/// The time so long before `time`, or the start of the clock.
fn before(time: Time, span: Duration) -> Time {
    Time::ZERO.after(time.since(Time::ZERO).saturating_sub(span))
}

#[cfg(test)]
mod tests;
