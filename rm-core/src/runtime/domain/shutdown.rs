//! Graceful shutdown of a node, a resource type or one resource. A shutdown refuses new requests,
//! waits for holders, recalls loans and returns all borrowed credit.
//!
//! **Bounded work.** Resources are shut down shard by shard. After [`BATCH_RESOURCES`] resources
//! have produced messages or other effects, the next batch waits for [`PAUSE`], because a session's
//! send window could not hold all the returns. Resources are not polled afterwards. Each one
//! reports when it has finished. A resource created during the shutdown starts out shut down.
//!
//! **Stages.** A client's shutdown visits the resources twice. The first visit only *announces* the
//! shutdown, so that holders can convert their holds and finish their lock transactions. The owners
//! start their shutdown in the second visit, when no hold remains or the deadline has passed.
//!
//! **Cancellation.** A graceful shutdown runs independently of its future, and dropping the future
//! loses only the report. The shutdown continues after its deadline and cannot be undone.
//!
//! **Locking.** A shutdown's mutex may be taken while a resource's mutex is held. Only the timer's
//! lock is taken under it. Its waker is woken with no lock held.

use core::fmt;
use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use super::{Domain, Driver, WeakDomain};
use crate::id::{Class, Order, TypeId};
use crate::owner::ShutdownStage;
use crate::resource::ResourceType;
use crate::runtime::context::DomainContext;
use crate::runtime::context::shutdown_report::{Draining, Scope, ShutdownReport};
use crate::runtime::context::timers::{Due, TimerKey};
use crate::runtime::resource::Resource;
use crate::runtime::unwind::shielded;
use crate::sync::Mutex;
use crate::time::Time;

/// Number of resources that may produce messages or other effects in one shutdown batch.
const BATCH_RESOURCES: usize = 1 << 14;

/// The delay between two batches. A peer acknowledges the messages it has received within this
/// time.
const PAUSE: Duration = Duration::from_millis(50);

/// The future returned by [`Domain::shut_down_gracefully`]. It completes when everything in its
/// scope has shut down or the timeout expires.
///
/// # Cancel safety
///
/// The shutdown starts when it is requested and continues if this future is dropped. Only the
/// report is lost.
#[must_use = "the report shows whether any credit is still outstanding"]
pub struct GracefulShutdown {
    domain: Domain,
    scope: Scope,
    drain: Arc<DrainProgress>,
}

impl GracefulShutdown {
    /// Returns `true` once the shutdown has reached every resource in its scope.
    #[doc(hidden)]
    #[must_use]
    pub fn refuses_all_requests(&self) -> bool {
        self.drain.state.lock().has_notified_all
    }
}

impl Future for GracefulShutdown {
    type Output = ShutdownReport;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<ShutdownReport> {
        if self.domain.is_inherited() {
            return Poll::Ready(ShutdownReport::default());
        }

        // The timer does this too, but a model has no timer.
        if self.drain.state.lock().have_holders_finished() {
            let now = Driver::of(&self.domain).now();
            self.drain.run_batch(now, &self.domain);
        }

        let mut state = self.drain.state.lock();
        let Some(end) = state.end else {
            let former = state.waker.replace(cx.waker().clone());
            drop(state);
            // Dropping a waker can run arbitrary code, so do it after releasing the lock.
            drop(former);
            return Poll::Pending;
        };
        drop(state);

        let mut report = ShutdownReport {
            is_complete: end == DrainEnd::Complete,
            ..ShutdownReport::default()
        };
        if !report.is_complete {
            self.domain.list_shutdown_blockers(&self.scope, &mut report);
        }
        Poll::Ready(report)
    }
}

impl fmt::Debug for GracefulShutdown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GracefulShutdown")
            .field("scope", &self.scope)
            .finish_non_exhaustive()
    }
}

/// The progress of one graceful shutdown.
pub(super) struct DrainProgress {
    /// The shutdown's position in the global request order.
    order: Order,
    deadline: Time,
    domain: WeakDomain,
    own: Weak<Self>,
    state: Mutex<DrainState>,
}

struct DrainState {
    stage: ShutdownStage,
    /// Whether a thread is running a batch. That thread arms the timer afterward.
    is_in_batch: bool,
    /// The shards whose resources have not been told of the stage yet.
    shards: VecDeque<(TypeId, usize)>,
    /// The number of notified resources that have not completed their stage.
    pending: u64,
    /// Whether all resources have been told to shut down.
    has_notified_all: bool,
    end: Option<DrainEnd>,
    waker: Option<Waker>,
    armed: Option<TimerKey>,
}

impl DrainState {
    const fn new(stage: ShutdownStage) -> Self {
        Self {
            stage,
            is_in_batch: false,
            shards: VecDeque::new(),
            pending: 0,
            has_notified_all: false,
            end: None,
            waker: None,
            armed: None,
        }
    }

    /// Returns `true` if the shutdown is only announced, and no hold or request remains.
    fn have_holders_finished(&self) -> bool {
        self.stage == ShutdownStage::Announced && self.shards.is_empty() && self.pending == 0
    }

    /// Ends the announcement if the holders have finished or `is_late`. Returns `true` if it did.
    fn start_if_due(&mut self, is_late: bool) -> bool {
        let is_due =
            self.stage == ShutdownStage::Announced && (is_late || self.have_holders_finished());
        if is_due {
            self.stage = ShutdownStage::Started;
            self.shards.clear();
        }
        is_due
    }

    /// Returns `true` if every resource has finished shutting down. `pending` alone is not enough,
    /// because it can reach zero between two batches.
    const fn is_complete(&self) -> bool {
        self.has_notified_all && self.pending == 0
    }
}

/// How a graceful shutdown ended, from the caller's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DrainEnd {
    Complete,
    Stopped,
    TimedOut,
}

impl Draining for DrainProgress {
    fn stop(&self) {
        self.end(DrainEnd::Stopped);
    }

    fn expect(&self) {
        self.state.lock().pending += 1;
    }

    fn on_shutdown_complete(&self) {
        let mut state = self.state.lock();
        state.pending -= 1;
        if state.have_holders_finished() {
            let waker = state.waker.take();
            drop(state);

            // The caller may hold a shard's lock, so the next batch cannot run here.
            self.domain
                .with_drains(|context, _| self.arm(context.host.now(), context));
            if let Some(waker) = waker {
                shielded(|| waker.wake());
            }
        } else if state.is_complete() {
            drop(state);
            self.end(DrainEnd::Complete);
        }
    }
}

impl DrainProgress {
    /// Records how the shutdown ended and wakes the future. Only the first outcome is kept.
    fn end(&self, end: DrainEnd) {
        let mut state = self.state.lock();
        state.end.get_or_insert(end);
        let waker = state.waker.take();
        drop(state);

        self.unregister_if_finished();
        if let Some(waker) = waker {
            shielded(|| waker.wake());
        }
    }

    /// Notifies the resources in the next batch of shards.
    fn run_batch(self: &Arc<Self>, now: Time, domain: &Domain) {
        if core::mem::replace(&mut self.state.lock().is_in_batch, true) {
            return;
        }

        // Do not hold the lock across the calls below, because the resources call back into this
        // object.
        let mut affected = 0;
        while affected < BATCH_RESOURCES {
            if self.state.lock().start_if_due(now >= self.deadline) {
                domain.close_scope(&Scope::Everything, self);
            }

            let Some((type_id, shard)) = self.state.lock().shards.pop_front() else {
                break;
            };
            if let Some(table) = domain.table(type_id) {
                let stage = self.state.lock().stage;
                let listener = Arc::clone(self) as Arc<dyn Draining>;
                affected += table.shut_down_gracefully(shard, self.order, stage, &listener);
            }
        }

        let mut state = self.state.lock();
        state.is_in_batch = false;
        state.has_notified_all = state.stage == ShutdownStage::Started && state.shards.is_empty();
        let is_complete = state.is_complete();
        drop(state);

        if is_complete {
            self.end(DrainEnd::Complete);
        } else if now >= self.deadline {
            self.end(DrainEnd::TimedOut);
        }

        // The remaining shards must be notified even after the deadline.
        self.arm(now, domain.context());
    }

    /// Arms the timer for the next batch or for the deadline.
    fn arm(&self, now: Time, context: &DomainContext) {
        let mut state = self.state.lock();
        let at = match (state.has_notified_all, state.end) {
            (true, Some(_)) => {
                drop(state);
                self.unregister_if_finished();
                return;
            }
            (true, None) => self.deadline,
            (false, _) if state.have_holders_finished() => now,
            (false, None) if state.shards.is_empty() => self.deadline,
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

    /// Unregisters the shutdown from the domain if it has no work left. After that, only the
    /// shutdown's future refers to this object.
    fn unregister_if_finished(&self) {
        let mut state = self.state.lock();
        if !state.has_notified_all || state.end.is_none() {
            return;
        }

        let armed = state.armed.take();
        drop(state);

        self.domain.with_drains(|context, drains| {
            if let Some(armed) = armed {
                context.timers.remove(armed);
            }
            drains.remove(self);
        });
    }
}

impl Due for DrainProgress {
    fn on_due(&self, due: Time) {
        self.state.lock().armed = None;
        if let (Some(domain), Some(drain)) = (self.domain.upgrade(), self.own.upgrade()) {
            drain.run_batch(domain.context().host.now().max(due), &domain);
        }
    }
}

impl<T: ResourceType> Resource<T> {
    /// Starts a graceful shutdown of this resource without waiting for it to finish, like
    /// [`Domain::shut_down_gracefully`] for this resource alone.
    ///
    /// After this call, the node refuses requests for the resource. Waiting requests are denied,
    /// and current holders keep their holds. The name can be used again after the first
    /// [sweep](Driver::sweep) that finds the resource unused on this node.
    pub fn close(&self) {
        if self.is_inherited() {
            return;
        }

        let order = self.context().next_order(Class::New, Duration::ZERO);
        self.shut_down_gracefully(order, ShutdownStage::Started, None);
    }

    /// Returns `true` if the resource has been [closed](Self::close) or is shutting down with its
    /// node.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.is_inherited() || self.with_owner(|owner| owner.shutdown_stage().is_some())
    }
}

impl Domain {
    /// Gracefully shuts down all resources in `scope`.
    ///
    /// After this call, the resources in `scope` refuse requests with
    /// [`ShuttingDown`](crate::runtime::AcquireError::ShuttingDown) and lend nothing. Waiting
    /// requests are denied and loans are recalled. The shutdown waits for current holders and
    /// returns borrowed credit as it becomes free.
    ///
    /// The shutdown starts immediately. The future completes when the shutdown has finished, or
    /// after `within` with a list of the remaining blockers. In the latter case, the shutdown
    /// continues for as long as the domain exists.
    ///
    /// Resources that have credit to return are processed in batches of about 16,384, with 50 ms
    /// between batches. A resource accepts requests until its batch is processed.
    ///
    /// # Examples
    ///
    /// ```
    /// # mod rm_net { pub use rm_core as framework; }
    /// use std::time::Duration;
    ///
    /// use rm_net::framework::runtime::{Domain, Scope};
    ///
    /// async fn stop(domain: &Domain) {
    ///     let report = domain.shut_down_gracefully(Scope::Everything, Duration::from_secs(5)).await;
    ///     for blocker in report.in_the_way {
    ///         println!("{blocker}");
    ///     }
    /// }
    /// ```
    pub fn shut_down_gracefully(&self, scope: Scope, within: Duration) -> GracefulShutdown {
        self.begin_shutdown(scope, ShutdownStage::Started, within)
    }

    fn begin_shutdown(
        &self,
        scope: Scope,
        stage: ShutdownStage,
        within: Duration,
    ) -> GracefulShutdown {
        let context = self.context();
        let now = context.host.now();
        let order = context.next_order(Class::New, Duration::ZERO);
        let drain = Arc::new_cyclic(|own| DrainProgress {
            order,
            deadline: now.after(within),
            domain: self.downgrade(),
            own: own.clone(),
            state: Mutex::new(DrainState::new(stage)),
        });

        let shutdown = GracefulShutdown {
            domain: self.clone(),
            scope,
            drain: Arc::clone(&drain),
        };
        if self.is_inherited() {
            return shutdown;
        }

        let drains = &self.types().drains;
        drains.add(Arc::clone(&drain) as Arc<dyn Draining>);
        if stage == ShutdownStage::Announced {
            context.announced_drains.add(drain.own.clone());
        }
        self.close_scope(&shutdown.scope, &drain);
        drain.run_batch(now, self);

        // `Domain::shut_down` stops only the graceful shutdowns that were registered before it ran.
        if context.is_shut() {
            drain.end(DrainEnd::Stopped);
        }
        shutdown
    }

    /// Starts to shut down `scope`. A single resource is notified immediately, whereas the
    /// resources of a type are queued for [`DrainProgress::run_batch`].
    fn close_scope(&self, scope: &Scope, drain: &Arc<DrainProgress>) {
        match scope {
            Scope::Everything => self.type_ids().for_each(|id| self.close_type(id, drain)),
            Scope::Type(type_id) => self.close_type(*type_id, drain),
            Scope::Resource(type_id, key) => {
                if let Some(table) = self.table(*type_id) {
                    let listener = Arc::clone(drain) as Arc<dyn Draining>;
                    table.shut_down_one_gracefully(key, drain.order, &listener);
                }
            }
        }
    }

    /// Shuts down a resource type. New resources of the type are shut down from the start, and
    /// existing ones are queued to be notified.
    fn close_type(&self, type_id: TypeId, drain: &DrainProgress) {
        let Some(table) = self.table(type_id) else {
            return;
        };

        // Mark the type first, or a resource that is created in a visited shard would be missed.
        let stage = drain.state.lock().stage;
        self.context()
            .shut_down_types
            .add(type_id, drain.order, stage);
        let shards = (0..table.shards()).map(|shard| (type_id, shard));
        drain.state.lock().shards.extend(shards);
    }

    fn list_shutdown_blockers(&self, scope: &Scope, report: &mut ShutdownReport) {
        let (type_id, key) = match scope {
            Scope::Everything => {
                return self.each(|table| table.list_shutdown_blockers(None, report));
            }
            Scope::Type(type_id) => (type_id, None),
            Scope::Resource(type_id, key) => (type_id, Some(key)),
        };
        if let Some(table) = self.table(*type_id) {
            table.list_shutdown_blockers(key, report);
        }
    }
}

impl Driver<'_> {
    /// Gracefully shuts down all resources of a client, which has no debtors.
    ///
    /// Until `within` has elapsed, holders can still convert their holds, and a lock transaction
    /// that holds a lock can request more.
    pub fn shut_down_after_holders(self, within: Duration) -> GracefulShutdown {
        self.begin_shutdown(Scope::Everything, ShutdownStage::Announced, within)
    }

    /// Gracefully shuts down all resources, because the thread with the
    /// [number](crate::sync::thread_number) `exiting_thread` is exiting the process.
    ///
    /// Until [`end_exit_delay`](Self::end_exit_delay) is called, the domain wakes no task, and the
    /// denied requests of all other threads stay pending.
    pub fn shut_down_at_exit(self, exiting_thread: usize, within: Duration) -> GracefulShutdown {
        self.context().exit_delay.start(exiting_thread);
        self.shut_down_gracefully(Scope::Everything, within)
    }

    /// Lets every thread see the results of [`shut_down_at_exit`](Self::shut_down_at_exit).
    pub fn end_exit_delay(self) {
        self.context().exit_delay.end();
    }

    /// Returns `result`, but delays an error as [`shut_down_at_exit`](Self::shut_down_at_exit)
    /// delays a denial.
    pub async fn delay_at_exit<V, E>(self, result: Result<V, E>) -> Result<V, E> {
        self.context().delay_at_exit(result).await
    }
}
