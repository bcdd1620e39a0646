//! The node-local state of a lock transaction: its waiting requests, and how many times it has
//! released a lock.
//!
//! A waiting request owns its [`DeadlockSearch`] and drops it when the request completes. The
//! transaction therefore needs no notification when a wait ends. A wait that ends before the first
//! deadlock probe costs only one entry in the node's timer queue.
//!
//! **Locking.** A transaction's mutex is held briefly and comes last in the lock order.

use core::fmt;
use std::sync::{Arc, Weak};

use smallvec::SmallVec;

use super::timers::{Due, TimerKey, Timers};
use crate::deadlock::schedule;
use crate::id::{Order, ResourceKey, Token, TypeId};
use crate::sync::Mutex;
use crate::time::Time;

/// The state that all handles, requests and holds of a transaction share.
pub(in crate::runtime) struct TransactionState {
    /// The transaction's creation time, as a position in the global request order. It serves as
    /// both ID and age, and a smaller value is older.
    pub(in crate::runtime) born: Order,
    timers: Arc<Timers>,
    probes: Arc<DueProbes>,
    present: Mutex<Present>,
}

#[derive(Default)]
struct Present {
    given_back: u64,
    waits: SmallVec<[Weak<DeadlockSearch>; 1]>,
}

impl TransactionState {
    pub(in crate::runtime) fn new(
        born: Order,
        timers: &Arc<Timers>,
        probes: &Arc<DueProbes>,
    ) -> Arc<Self> {
        Arc::new(Self {
            born,
            timers: Arc::clone(timers),
            probes: Arc::clone(probes),
            present: Mutex::default(),
        })
    }

    /// Returns how many times the transaction has released a lock, and its waiting requests.
    pub(in crate::runtime) fn present(&self) -> (u64, Vec<Arc<DeadlockSearch>>) {
        let present = self.present.lock();
        let waits = present.waits.iter().filter_map(Weak::upgrade);
        (present.given_back, waits.collect())
    }

    /// Records that the transaction has released a lock. This invalidates anything that earlier
    /// deadlock probes observed about the transaction.
    pub(in crate::runtime) fn on_given_back(&self) {
        self.present.lock().given_back += 1;
    }
}

/// The deadlock detection state of one waiting request or conversion. It is dropped when the
/// request completes.
pub(in crate::runtime) struct DeadlockSearch {
    pub(in crate::runtime) type_id: TypeId,
    pub(in crate::runtime) key: ResourceKey,
    pub(in crate::runtime) token: Token,
    pub(in crate::runtime) transaction: Arc<TransactionState>,
    own: Weak<Self>,
    rhythm: Mutex<ProbeTimer>,
}

/// The number of deadlock probes that one request has sent, and the timer for the next one.
#[derive(Default)]
struct ProbeTimer {
    probes: u32,
    armed: Option<TimerKey>,
}

impl DeadlockSearch {
    /// Starts deadlock detection for a request that has just begun to wait. Returns the search
    /// state and whether the node's timer must be rearmed.
    pub(in crate::runtime) fn begin(
        of: &Arc<TransactionState>,
        (type_id, key): (TypeId, &ResourceKey),
        token: Token,
        now: Time,
    ) -> (Arc<Self>, bool) {
        let search = Arc::new_cyclic(|own| Self {
            type_id,
            key: key.clone(),
            token,
            transaction: Arc::clone(of),
            own: own.clone(),
            rhythm: Mutex::default(),
        });
        let mut present = of.present.lock();
        present.waits.retain(|wait| wait.strong_count() > 0);
        present.waits.push(Arc::downgrade(&search));
        drop(present);
        let is_first = search.arm(now);
        (search, is_first)
    }

    /// Schedules the next probe. Returns `true` if that is now the node's earliest deadline.
    pub(in crate::runtime) fn arm(&self, now: Time) -> bool {
        let (probes, former) = {
            let mut rhythm = self.rhythm.lock();
            let probes = rhythm.probes;
            rhythm.probes = probes.saturating_add(1);
            (probes, rhythm.armed.take())
        };
        let at = now.after(schedule::pause(probes));
        let due: Weak<Self> = self.own.clone();
        let (entry, is_first) = self.transaction.timers.set(former, at, due);
        self.rhythm.lock().armed = Some(entry);
        is_first
    }
}

impl Due for DeadlockSearch {
    /// Queues the request for a deadlock probe. The domain sends the probe after it has processed
    /// its expired deadlines.
    fn on_due(&self, _: Time) {
        self.rhythm.lock().armed = None;
        self.transaction.probes.add(&self.own);
    }
}

impl Drop for DeadlockSearch {
    fn drop(&mut self) {
        let armed = self.rhythm.lock().armed;
        if let Some(armed) = armed {
            self.transaction.timers.remove(armed);
        }
    }
}

/// A link from a request or hold to the lock transaction that it belongs to.
pub(in crate::runtime) struct TransactionRef {
    pub(in crate::runtime) transaction: Arc<TransactionState>,
    /// The deadlock detection state, while the request is waiting.
    pub(in crate::runtime) search: Option<Arc<DeadlockSearch>>,
    /// Whether the request has been granted. If so, dropping this reference counts as a release by
    /// the transaction.
    pub(in crate::runtime) holds: bool,
}

impl TransactionRef {
    pub(in crate::runtime) fn of(transaction: &Arc<TransactionState>) -> Self {
        Self {
            transaction: Arc::clone(transaction),
            search: None,
            holds: false,
        }
    }
}

impl Drop for TransactionRef {
    fn drop(&mut self) {
        if self.holds {
            self.transaction.on_given_back();
        }
    }
}

impl fmt::Debug for TransactionRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransactionRef")
            .field("born", &self.transaction.born)
            .field("holds", &self.holds)
            .finish_non_exhaustive()
    }
}

/// The queue of requests whose deadlock probe is due but has not been sent yet.
#[derive(Default)]
pub(in crate::runtime) struct DueProbes(Mutex<Vec<Weak<DeadlockSearch>>>);

impl DueProbes {
    fn add(&self, search: &Weak<DeadlockSearch>) {
        self.0.lock().push(search.clone());
    }

    pub(in crate::runtime) fn take(&self) -> Vec<Arc<DeadlockSearch>> {
        let due = core::mem::take(&mut *self.0.lock());
        due.iter().filter_map(Weak::upgrade).collect()
    }
}
