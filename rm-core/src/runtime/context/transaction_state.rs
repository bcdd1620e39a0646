//! The node-local state of a lock transaction: its waiting requests, and how many times it has
//! released a lock.
//!
//! A waiting request owns its [`DeadlockSearch`] and drops it when the request completes. The
//! transaction therefore needs no notification when a wait ends. A wait that ends before the first
//! deadlock probe costs only one entry in the node's timer queue.
//!
//! **Locking.** A transaction's mutex is held briefly and comes last in the lock order.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use smallvec::SmallVec;

use super::timers::{Due, TimerKey, Timers};
use crate::deadlock::schedule::{ProbeBackoff, ProbeCounter};
use crate::id::{Class, Order, ResourceKey, Token, TypeId};
use crate::sync::Mutex;
use crate::time::Time;

/// The average interval between the probes that a node's timers start. Pacing reserves most of the
/// probe budgets for searches in flight, whose work would be wasted if they were dropped.
const START_INTERVAL: Duration = Duration::from_millis(1);
/// The time added to that interval for each local request that a probe visits.
const STEP_INTERVAL: Duration = Duration::from_micros(20);
/// How far a burst of probes may run ahead of the average rate.
const BURST: Duration = Duration::from_millis(32);

/// The state that all handles, requests and holds of a transaction share.
pub(in crate::runtime) struct TransactionState {
    /// The transaction's creation time, as a position in the global request order. It serves as
    /// both ID and age, and a smaller value is older. A retry has the class `Convert`.
    pub(crate) born: Order,
    timers: Arc<Timers>,
    probes: Arc<DueProbes>,
    activity: Mutex<TransactionActivity>,
}

/// The mutable part of a transaction's state.
#[derive(Default)]
struct TransactionActivity {
    /// How many times the transaction has released a lock.
    releases: u64,
    /// The number of requests and holds in the transaction.
    members: usize,
    /// The number of members that have been granted.
    holds: usize,
    counter: ProbeCounter,
    waits: SmallVec<[Weak<DeadlockSearch>; 1]>,
}

impl TransactionState {
    pub(crate) fn new(born: Order, timers: &Arc<Timers>, probes: &Arc<DueProbes>) -> Arc<Self> {
        Arc::new(Self {
            born,
            timers: Arc::clone(timers),
            probes: Arc::clone(probes),
            activity: Mutex::default(),
        })
    }

    /// Returns how many times the transaction has released a lock, and its waiting requests.
    pub(crate) fn snapshot(&self) -> (u64, Vec<Arc<DeadlockSearch>>) {
        let activity = self.activity.lock();
        let waits = activity.waits.iter().filter_map(Weak::upgrade);
        (activity.releases, waits.collect())
    }

    /// Returns `true` if the transaction has a waiting request.
    pub(crate) fn is_waiting(&self) -> bool {
        let activity = self.activity.lock();
        activity.waits.iter().any(|wait| wait.strong_count() > 0)
    }

    /// Returns `true` if the transaction has more than one request or hold.
    pub(crate) fn has_several_members(&self) -> bool {
        self.activity.lock().members > 1
    }

    /// Returns `true` if the transaction holds a lock.
    pub(crate) fn has_hold(&self) -> bool {
        self.activity.lock().holds > 0
    }

    /// Returns the queue position of a request that has just joined the transaction.
    ///
    /// Once a retry has its first lock, its requests are as old as the transaction. At the back of
    /// a long queue, they would almost certainly deadlock again. The advantage ends with the first
    /// release, so a long-lived transaction cannot starve other requests.
    pub(crate) fn position(&self, mut request: Order) -> Order {
        let mut activity = self.activity.lock();
        let is_retry = self.born.class == Class::Convert;
        if is_retry && activity.members > 1 && activity.releases == 0 {
            // Probes are numbered from the actual time of the request.
            activity.counter.advance_to(request.stamp.0);
            request.stamp = request.stamp.min(self.born.stamp);
        }
        request
    }

    /// Allocates the number of a new probe for `request`.
    pub(crate) fn next_probe_number(&self, request: Order) -> u64 {
        self.activity.lock().counter.next_for(request)
    }

    /// Returns `true` if the transaction takes over the search with this number.
    pub(crate) fn takes_over(&self, number: u64) -> bool {
        self.activity.lock().counter.advance_to(number)
    }

    /// Records that the transaction has released a lock. This invalidates anything that earlier
    /// deadlock probes observed about the transaction.
    pub(crate) fn on_given_back(&self) {
        self.activity.lock().releases += 1;
    }
}

/// The deadlock detection state of one waiting request or conversion. It is dropped when the
/// request completes.
pub(in crate::runtime) struct DeadlockSearch {
    pub(crate) type_id: TypeId,
    pub(crate) key: ResourceKey,
    pub(crate) token: Token,
    pub(crate) transaction: Arc<TransactionState>,
    own: Weak<Self>,
    timer: Mutex<ProbeTimer>,
}

/// The schedule of one request's deadlock probes, and the timer for the next one.
struct ProbeTimer {
    backoff: ProbeBackoff,
    /// The delay for which the timer was last set.
    pause: Duration,
    armed: Option<TimerKey>,
}

impl DeadlockSearch {
    /// Starts deadlock detection for a request that has just begun to wait. Returns the search
    /// state and whether the node's timer must be rearmed.
    pub(crate) fn begin(
        transaction: &Arc<TransactionState>,
        type_id: TypeId,
        key: &ResourceKey,
        token: Token,
        backoff: ProbeBackoff,
        now: Time,
    ) -> (Arc<Self>, bool) {
        let search = Arc::new_cyclic(|own| Self {
            type_id,
            key: key.clone(),
            token,
            transaction: Arc::clone(transaction),
            own: own.clone(),
            timer: Mutex::new(ProbeTimer {
                backoff,
                pause: Duration::ZERO,
                armed: None,
            }),
        });

        // A request does not report the end of its wait, so its entry is removed here.
        let mut activity = transaction.activity.lock();
        activity.waits.retain(|wait| wait.strong_count() > 0);
        activity.waits.push(Arc::downgrade(&search));
        drop(activity);

        let is_first = search.arm(now);
        (search, is_first)
    }

    /// Schedules the next probe. Returns `true` if that is now the node's earliest deadline.
    fn arm(&self, now: Time) -> bool {
        let (at, former) = {
            let mut timer = self.timer.lock();
            timer.pause = timer.backoff.next_pause(self.transaction.born);
            (now.after(timer.pause), timer.armed.take())
        };

        let due: Weak<Self> = self.own.clone();
        let (entry, is_first) = self.transaction.timers.set(former, at, due);
        self.timer.lock().armed = Some(entry);
        is_first
    }
}

impl Due for DeadlockSearch {
    /// Queues the request for a deadlock probe. The domain sends the probe after it has processed
    /// its expired deadlines.
    fn on_due(&self, now: Time) {
        let mut timer = self.timer.lock();
        timer.armed = None;

        // A first probe goes ahead of retries, but only of those that are not long overdue.
        let rank = now.after(timer.pause);
        drop(timer);

        self.transaction.probes.add(rank, &self.own);
    }
}

impl Drop for DeadlockSearch {
    fn drop(&mut self) {
        let armed = self.timer.lock().armed;
        if let Some(armed) = armed {
            self.transaction.timers.remove(armed);
        }
    }
}

/// A link from a request or hold to the lock transaction that it belongs to.
pub(in crate::runtime) struct TransactionRef {
    pub(crate) transaction: Arc<TransactionState>,
    /// The deadlock detection state, while the request is waiting.
    pub(crate) search: Option<Arc<DeadlockSearch>>,
    /// Whether the request has been granted. If so, dropping this reference counts as a release by
    /// the transaction.
    holds: bool,
}

impl TransactionRef {
    pub(crate) fn of(transaction: &Arc<TransactionState>) -> Self {
        transaction.activity.lock().members += 1;
        Self {
            transaction: Arc::clone(transaction),
            search: None,
            holds: false,
        }
    }

    /// Records that the request has been granted.
    pub(crate) fn on_granted(&mut self) {
        if !core::mem::replace(&mut self.holds, true) {
            self.transaction.activity.lock().holds += 1;
        }
    }
}

impl Drop for TransactionRef {
    fn drop(&mut self) {
        let mut activity = self.transaction.activity.lock();
        activity.members -= 1;
        activity.holds -= usize::from(self.holds);
        activity.releases += u64::from(self.holds);
    }
}

/// The paced queue of requests whose deadlock probe is due. Each request has at most one entry.
#[derive(Default)]
pub(in crate::runtime) struct DueProbes(Mutex<ProbeQueue>);

#[derive(Default)]
struct ProbeQueue {
    by_rank: BTreeMap<(Time, u64), Weak<DeadlockSearch>>,
    /// The number of entries ever added. It orders entries that have the same rank.
    added: u64,
    /// The time at which the next probe would start if there were no bursts.
    next_start: Time,
    /// The timer that resumes sending.
    armed: Option<TimerKey>,
}

impl DueProbes {
    /// Queues a request for a probe. A lower `rank` is served first.
    fn add(&self, rank: Time, search: &Weak<DeadlockSearch>) {
        let queue = &mut *self.0.lock();
        queue.added += 1;
        queue.by_rank.insert((rank, queue.added), search.clone());

        // Under sustained overload, the entries of completed requests would otherwise accumulate.
        let purge_interval = queue.by_rank.len().next_power_of_two() as u64;
        if queue.added.is_multiple_of(purge_interval) {
            queue.by_rank.retain(|_, search| search.strong_count() > 0);
        }
    }

    /// Calls `send` for as many due requests as the pace allows, and schedules their next probes.
    /// `send` returns the number of local requests that the probe visited.
    ///
    /// Returns `true` if the node's timer must be rearmed.
    pub(crate) fn send(
        &self,
        now: Time,
        timers: &Timers,
        send: impl Fn(&DeadlockSearch) -> u32,
    ) -> bool {
        let mut is_first = false;
        loop {
            let mut queue = self.0.lock();
            if !queue.by_rank.is_empty() && queue.next_start > now.after(BURST) {
                // The burst is exhausted, so resume when the average rate has caught up.
                let at = now.after(queue.next_start.since(now.after(BURST)));
                // The timer needs no callback, because every deadline leads to this function.
                let (armed, is_next) = timers.set(queue.armed, at, Weak::<DeadlockSearch>::new());
                queue.armed = Some(armed);
                return is_first || is_next;
            }

            let Some((_, search)) = queue.by_rank.pop_first() else {
                return is_first;
            };
            drop(queue);

            // Sending a probe locks resources, so the queue must be unlocked.
            if let Some(search) = search.upgrade() {
                let interval = START_INTERVAL + STEP_INTERVAL * send(&search);
                is_first |= search.arm(now);

                let mut queue = self.0.lock();
                queue.next_start = queue.next_start.max(now).after(interval);
            }
        }
    }
}
