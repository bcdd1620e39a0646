//! The state of a transaction at its node: which requests it waits with, and how often it has given anything back.
//!
//! A waiting request keeps its [`DeadlockSearch`] in its slot, and drops it with its outcome. So nobody has to tell the transaction when a
//! wait is over, and a wait that is shorter than the first pause has cost an entry among the node's deadlines.
//!
//! **Locks.** The state is a small lock, taken last.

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
    /// Its birth: its name and its age. The smaller is the older.
    pub(in crate::runtime) born: Order,
    timers: Arc<Timers>,
    looks: Arc<DueLooks>,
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
        looks: &Arc<DueLooks>,
    ) -> Arc<Self> {
        Arc::new(Self {
            born,
            timers: Arc::clone(timers),
            looks: Arc::clone(looks),
            present: Mutex::default(),
        })
    }

    /// The number of times that it has given anything back, and the requests with which it waits.
    pub(in crate::runtime) fn present(&self) -> (u64, Vec<Arc<DeadlockSearch>>) {
        let present = self.present.lock();
        let waits = present.waits.iter().filter_map(Weak::upgrade);
        (present.given_back, waits.collect())
    }

    /// The transaction has given something back: what was seen of it before says nothing any more.
    pub(in crate::runtime) fn on_given_back(&self) {
        self.present.lock().given_back += 1;
    }
}

/// The search of one request or conversion that waits, for a deadlock in which it is. It is dropped with the request's outcome.
pub(in crate::runtime) struct DeadlockSearch {
    pub(in crate::runtime) type_id: TypeId,
    pub(in crate::runtime) key: ResourceKey,
    pub(in crate::runtime) token: Token,
    pub(in crate::runtime) transaction: Arc<TransactionState>,
    own: Weak<Self>,
    rhythm: Mutex<Rhythm>,
}

/// The looks of one request.
#[derive(Default)]
struct Rhythm {
    looks: u32,
    armed: Option<TimerKey>,
}

impl DeadlockSearch {
    /// A request begins to wait. Returns it, and whether the node's timer is to be set anew.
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

    /// Sets the time of its next look. Returns whether that is the node's next deadline.
    pub(in crate::runtime) fn arm(&self, now: Time) -> bool {
        let (looks, former) = {
            let mut rhythm = self.rhythm.lock();
            let looks = rhythm.looks;
            rhythm.looks = looks.saturating_add(1);
            (looks, rhythm.armed.take())
        };
        let at = now.after(schedule::pause(looks));
        let due: Weak<Self> = self.own.clone();
        let (entry, is_first) = self.transaction.timers.set(former, at, due);
        self.rhythm.lock().armed = Some(entry);
        is_first
    }
}

impl Due for DeadlockSearch {
    /// The domain looks on its behalf, when its deadlines are worked off.
    fn on_due(&self, _: Time) {
        self.rhythm.lock().armed = None;
        self.transaction.looks.add(&self.own);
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

/// The transaction of a request or hold, in its slot.
pub(in crate::runtime) struct TransactionRef {
    pub(in crate::runtime) transaction: Arc<TransactionState>,
    /// Its request, while that waits.
    pub(in crate::runtime) search: Option<Arc<DeadlockSearch>>,
    /// It holds something, which it gives back in the end.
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

/// The requests of a node that are due to look, until their domain does.
#[derive(Default)]
pub(in crate::runtime) struct DueLooks(Mutex<Vec<Weak<DeadlockSearch>>>);

impl DueLooks {
    fn add(&self, search: &Weak<DeadlockSearch>) {
        self.0.lock().push(search.clone());
    }

    pub(in crate::runtime) fn take(&self) -> Vec<Arc<DeadlockSearch>> {
        let due = core::mem::take(&mut *self.0.lock());
        due.iter().filter_map(Weak::upgrade).collect()
    }
}
