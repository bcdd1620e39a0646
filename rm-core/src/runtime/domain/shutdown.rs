//! Graceful drain ("winding up") of a node, a type or a resource: nothing new, what is held is waited for, what is lent is called
//! home, and everything borrowed goes back.
//!
//! **Bounded work.** Resources are wound up shard by shard, and after [`TURN`] of them that had something to say
//! the next turn waits for [`PAUSE`]: all returns at once would not fit into the window of a session. From then
//! on nobody looks at them: each one tells when it has wound up. A resource that is made meanwhile is wound up
//! from the start.
//!
//! **Cancellation.** A wind-up runs by itself: whoever drops the future only loses the report, and after the deadline
//! it still goes on. There is no way back.
//!
//! **Locks.** The lock of a wind-up is one of the small ones: it may be taken under a resource's, and holds nothing
//! else. Its waker is woken without any.

use core::fmt;
use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use super::{Domain, WeakDomain};
use crate::id::{Class, Order, ResourceKey, TypeId};
use crate::owner::Owner;
use crate::resource::ResourceType;
use crate::runtime::context::DomainContext;
use crate::runtime::context::shutdown_report::{Draining, Scope, WindUpReport};
use crate::runtime::context::timers::{Due, TimerKey};
use crate::runtime::resource::Resource;
use crate::runtime::unwind::shielded;
use crate::sync::Mutex;
use crate::time::Time;

/// So many resources that had something to say are wound up in one turn.
const TURN: usize = 1 << 14;
/// So long is the pause between two turns: a peer acknowledges what it was sent in no more than that.
const PAUSE: Duration = Duration::from_millis(50);
/// The end of a wind-up: completes when all of its scope is wound up, or its time is over.
///
/// **Cancel safety.** The wind-up began when it was asked for, and goes on when this is dropped; only the report is
/// lost.
#[must_use = "the report says whether anything is still out"]
pub struct WindUp {
    domain: Domain,
    scope: Scope,
    drain: Arc<DrainProgress>,
}

impl Future for WindUp {
    type Output = WindUpReport;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<WindUpReport> {
        if self.domain.is_inherited() {
            return Poll::Ready(WindUpReport::default());
        }
        let mut state = self.drain.state.lock();
        let Some(end) = state.end else {
            let former = state.waker.replace(cx.waker().clone());
            drop(state);
            // Dropping a waker can run anything: not under the lock.
            drop(former);
            return Poll::Pending;
        };
        drop(state);
        let mut report = WindUpReport {
            is_complete: end == DrainEnd::Complete,
            ..WindUpReport::default()
        };
        if !report.is_complete {
            self.domain.list_in_the_way(&self.scope, &mut report);
        }
        Poll::Ready(report)
    }
}

impl fmt::Debug for WindUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WindUp")
            .field("scope", &self.scope)
            .finish_non_exhaustive()
    }
}

/// The progress of one drain.
pub(super) struct DrainProgress {
    order: Order,
    deadline: Time,
    domain: WeakDomain,
    own: Weak<Self>,
    state: Mutex<DrainState>,
}

#[derive(Default)]
struct DrainState {
    /// Shards whose resources have not been told yet.
    shards: VecDeque<(TypeId, usize)>,
    /// How many that were told have not wound up.
    pending: u64,
    /// All were told.
    is_told: bool,
    end: Option<DrainEnd>,
    waker: Option<Waker>,
    armed: Option<TimerKey>,
}

/// The end of a wind-up, as its caller sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DrainEnd {
    Complete,
    Stopped,
    TimeIsOver,
}

impl Draining for DrainProgress {
    fn stop(&self) {
        self.end(DrainEnd::Stopped);
    }

    fn expect(&self) {
        self.state.lock().pending += 1;
    }

    fn on_wound_up(&self) {
        let mut state = self.state.lock();
        state.pending -= 1;
        let is_complete = state.is_told && state.pending == 0;
        drop(state);
        if is_complete {
            self.end(DrainEnd::Complete);
        }
    }
}

impl DrainProgress {
    /// The first end counts.
    fn end(&self, end: DrainEnd) {
        let mut state = self.state.lock();
        state.end.get_or_insert(end);
        let waker = state.waker.take();
        drop(state);
        self.leave();
        if let Some(waker) = waker {
            shielded(|| waker.wake());
        }
    }

    /// Tells the resources of the next shards.
    fn turn(&self, now: Time, domain: &Domain, drain: &Arc<Self>) {
        let mut told = 0;
        while told < TURN {
            // Not under the lock: resources call back.
            let Some((type_id, shard)) = self.state.lock().shards.pop_front() else {
                break;
            };
            if let Some(table) = domain.table(type_id) {
                told += table.wind_up(shard, self.order, &(Arc::clone(drain) as Arc<dyn Draining>));
            }
        }
        let mut state = self.state.lock();
        state.is_told = state.shards.is_empty();
        let is_complete = state.is_told && state.pending == 0;
        drop(state);
        if is_complete {
            self.end(DrainEnd::Complete);
        } else if now >= self.deadline {
            self.end(DrainEnd::TimeIsOver);
        }
        self.arm(now, domain.context());
    }

    /// Asks for the next turn, or for a word when the time is over.
    fn arm(&self, now: Time, context: &DomainContext) {
        let mut state = self.state.lock();
        let at = match (state.is_told, state.end) {
            (true, Some(_)) => {
                drop(state);
                self.leave();
                return;
            }
            (true, None) => self.deadline,
            (false, Some(_)) => now.after(PAUSE),
            (false, None) => now.after(PAUSE).min(self.deadline),
        };
        let due: Weak<Self> = self.own.clone();
        let (entry, is_first) = context.timers.set(state.armed, at, due);
        state.armed = Some(entry);
        drop(state);
        if is_first {
            context.host.rearm();
        }
    }

    /// Nothing is left to do: forgotten, but by whoever has the future.
    fn leave(&self) {
        let mut state = self.state.lock();
        if !state.is_told || state.end.is_none() {
            return;
        }
        let armed = state.armed.take();
        drop(state);
        self.domain.with_drains(|context, drains| {
            if let Some(armed) = armed {
                context.timers.remove(armed);
            }
            drains.remove(&raw const *self);
        });
    }
}

impl Due for DrainProgress {
    fn on_due(&self, due: Time) {
        self.state.lock().armed = None;
        if let (Some(domain), Some(drain)) = (self.domain.upgrade(), self.own.upgrade()) {
            self.turn(domain.context().host.now().max(due), &domain, &drain);
        }
    }
}

impl<T: ResourceType> Resource<T> {
    /// Winds it up, and waits for nobody: as [`Domain::wind_up`] of this resource alone. From now on this node refuses what is
    /// asked of it; what waits is denied, and holders stay. Its name begins anew at the first [sweep](Domain::sweep) after nobody
    /// here uses it any more.
    pub fn close(&self) {
        if self.is_inherited() {
            return;
        }
        let order = self.context().next_order(Class::New, Duration::ZERO);
        self.wind_up(order, None);
    }

    /// Returns whether the resource was [closed](Self::close), or is winding up with its node.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.is_inherited() || self.with_owner(Owner::is_winding_up)
    }
}

impl Domain {
    /// Winds up all of `scope`: from now on its resources refuse requests with
    /// [`ShuttingDown`](crate::runtime::AcquireError::ShuttingDown) and lend nothing; what waits is denied; holders are
    /// waited for; what is lent is called home, and what is borrowed returned as it becomes free.
    ///
    /// It begins at once. The future completes when all is done, or after `within`, with what is still in the way; the
    /// wind-up goes on either way, and has no end but that of the domain. Where more than 16,384 resources
    /// have something to return, a resource takes requests until its turn comes, 50 ms later for each such number.
    ///
    /// ```
    /// # fn stop(domain: &rm_core::runtime::Domain) -> impl Future<Output = ()> {
    /// use std::time::Duration;
    /// use rm_core::runtime::Scope;
    ///
    /// let end = domain.wind_up(Scope::Everything, Duration::from_secs(5));
    /// async {
    ///     for still in end.await.in_the_way {
    ///         println!("{still}");
    ///     }
    /// }
    /// # }
    /// ```
    pub fn wind_up(&self, scope: Scope, within: Duration) -> WindUp {
        let context = self.context();
        let now = context.host.now();
        let order = context.next_order(Class::New, Duration::ZERO);
        let drain = Arc::new_cyclic(|own| DrainProgress {
            order,
            deadline: now.after(within),
            domain: self.downgrade(),
            own: own.clone(),
            state: Mutex::default(),
        });
        if self.is_inherited() {
            return WindUp {
                domain: self.clone(),
                scope,
                drain,
            };
        }
        self.drains().add(Arc::clone(&drain) as Arc<dyn Draining>);
        match &scope {
            Scope::Everything => {
                for type_id in self.type_ids() {
                    self.close_type(type_id, &drain);
                }
            }
            Scope::Type(type_id) => self.close_type(*type_id, &drain),
            Scope::Resource(type_id, key) => {
                if let Some(table) = self.table(*type_id) {
                    table.wind_up_one(key, order, &(Arc::clone(&drain) as Arc<dyn Draining>));
                }
            }
        }
        drain.turn(now, self, &drain);
        if context.is_shut() {
            drain.end(DrainEnd::Stopped);
        }
        WindUp {
            domain: self.clone(),
            scope,
            drain,
        }
    }

    /// Closes a type: a resource of it that is made from here on is wound up at once; the others are to be told.
    fn close_type(&self, type_id: TypeId, drain: &DrainProgress) {
        let Some(table) = self.table(type_id) else {
            return;
        };
        self.context().wound_up_types.add(type_id, drain.order);
        let shards = (0..table.shards()).map(|shard| (type_id, shard));
        drain.state.lock().shards.extend(shards);
    }

    fn list_in_the_way(&self, scope: &Scope, report: &mut WindUpReport) {
        match scope {
            Scope::Everything => {
                for type_id in self.type_ids() {
                    self.list_type(type_id, None, report);
                }
            }
            Scope::Type(type_id) => self.list_type(*type_id, None, report),
            Scope::Resource(type_id, key) => self.list_type(*type_id, Some(key), report),
        }
    }

    fn list_type(&self, type_id: TypeId, key: Option<&ResourceKey>, report: &mut WindUpReport) {
        if let Some(table) = self.table(type_id) {
            table.list_in_the_way(key, report);
        }
    }
}
