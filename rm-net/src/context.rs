//! The context of a node, which ties its domain to its sessions: the clocks, and the way from a resource to a peer.
//!
//! **One write for many.** While a thread works off a packet ([`NodeContext::gather`]), what its resources say to others is
//! queued only; each of those is written to once, when the packet is worked off.

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Once, OnceLock, PoisonError, RwLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rm_core::access::Allowance;
use rm_core::circle::Look;
use rm_core::front::{Domain, Host, Quota, WeakDomain};
use rm_core::id::{NodeId, Party, PeerId, ResourceKey, Stamp, TypeId};
use rm_core::message::{Message, Refusal};
use rm_core::session::packet::{Body, Item};
use rm_core::session::{Membership, Ticket};
use rm_core::stamp::STAMP_AHEAD_MAX;
use rm_core::time::Time;
use rm_core::view::View;
use smallvec::SmallVec;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::access_rules::AccessRules;
use crate::clock::{BootClock, stamp_now};
use crate::executor::Executor;
use crate::inquiry::Inquiries;
#[cfg(feature = "objects")]
use crate::objects::home::ObjectHome;
use crate::operator_state::OperatorState;
use crate::peer::PARTING_MAX;
use crate::peer_table::PeerTable;
use crate::self_connections::SelfConnections;
#[cfg(feature = "metrics")]
use crate::telemetry::Telemetry;

/// What people read where a debtor's name died with the former life of the server.
pub(crate) const BEFORE_RESTART: &str = "(before the restart)";

/// How far behind the recent time is, if the clock was asked since: it is written no more often.
const RECENT_NANOS: u64 = 1_000_000;

/// More steps than a runtime lets any task make in one turn.
const BUDGET_MAX: usize = 1_024;

/// The time of the last look at the clock, in nanoseconds.
static RECENT: AtomicU64 = AtomicU64::new(0);

/// Reads the clock that leases rest on.
pub(crate) fn look_at_clock() -> Time {
    let now = BootClock::new().now();
    // Relaxed: any recent value will do. Seldom written, since all threads that pass gates ask for the time.
    let recent = RECENT.load(Ordering::Relaxed);
    if now.as_nanos().saturating_sub(recent) >= RECENT_NANOS {
        RECENT.store(now.as_nanos(), Ordering::Relaxed);
    }
    now
}

/// The peers that are to be written to when this thread has worked off a packet.
struct Gathered {
    /// The context whose packet it is: others may be flushed meanwhile, and those are at once.
    context: Party,
    peers: SmallVec<[PeerId; 8]>,
}

thread_local! {
    static GATHERED: RefCell<Option<Gathered>> = const { RefCell::new(None) };
}

/// The host of one domain. Its tasks hold it, and the domain only weakly: a domain that nobody uses ends them.
pub(crate) struct NodeContext {
    pub(crate) name: String,
    /// Where its tasks run.
    pub(crate) executor: Executor,
    pub(crate) party: Party,
    /// What proves to creditors that it is that run.
    pub(crate) ticket: Ticket,
    domain: OnceLock<WeakDomain>,
    pub(crate) peers: PeerTable,
    /// What goes into the head of each packet to a creditor.
    epoch: AtomicU32,
    /// The newest view that has been adopted, where this node goes by views.
    adopted: watch::Sender<Option<u32>>,
    /// What debtors are told.
    view: RwLock<Option<Arc<View>>>,
    /// For how many sessions with this node's own creditors no renewal is answered: each from its end until the next
    /// one, though what was borrowed over it may still be good.
    pub(crate) withheld: AtomicUsize,
    /// As a member: until when its membership is known to be good, in nanoseconds.
    good_until: AtomicU64,
    /// The earliest deadline came nearer, or the domain was dropped.
    pub(crate) timer: Notify,
    /// Requests of clients are for the server that comes in place of this one, so they are not denied when it winds up.
    has_successor: AtomicBool,
    /// Told to stop, or nobody uses the domain any more: say goodbye.
    pub(crate) stopping: CancellationToken,
    /// Goodbye is being said to a creditor, and before it what is to go home.
    pub(crate) leaving: CancellationToken,
    /// Goodbye was said: end all tasks.
    pub(crate) ended: CancellationToken,
    /// What operators are told, and tell it.
    pub(crate) operators: Arc<OperatorState>,
    /// Who may do what.
    pub(crate) rules: Arc<AccessRules>,
    pub(crate) self_connections: Arc<SelfConnections>,
    /// The objects that this node keeps, if it does.
    #[cfg(feature = "objects")]
    pub(crate) objects: Arc<OnceLock<Arc<ObjectHome>>>,
    /// Questions to peers.
    pub(crate) inquiries: Inquiries,
    /// The wants of all debtors that wait.
    pub(crate) wants: Mutex<Quota>,
    /// What is counted for metrics.
    #[cfg(feature = "metrics")]
    pub(crate) telemetry: Arc<Telemetry>,
}

impl NodeContext {
    /// The context of the node `name` in this run of the process.
    pub(crate) fn new(name: &str, executor: Executor) -> Arc<Self> {
        Self::build(name, executor).shared()
    }

    /// The context of another part of the same node, which has the same rules and operators.
    #[cfg(feature = "etcd")]
    pub(crate) fn beside(other: &Self) -> Arc<Self> {
        let context = Self {
            operators: Arc::clone(&other.operators),
            rules: Arc::clone(&other.rules),
            self_connections: Arc::clone(&other.self_connections),
            #[cfg(feature = "objects")]
            objects: Arc::clone(&other.objects),
            ..Self::build(&other.name, other.executor.clone())
        };
        context.shared()
    }

    fn shared(self) -> Arc<Self> {
        let context = Arc::new(self);
        context.executor.wake_after_suspend(&context);
        context
    }

    /// From now on requests of clients are left unanswered: they wait for the next server, as they do after a crash.
    #[cfg(feature = "cli")]
    pub(crate) fn leave_clients_waiting(&self) {
        // Relaxed: see where it is read.
        self.has_successor.store(true, Ordering::Relaxed);
    }

    fn build(name: &str, executor: Executor) -> Self {
        let ticket = fresh_ticket();
        let node = NodeId::of_name(name.as_bytes());
        look_at_clock();
        Self {
            name: name.into(),
            executor,
            party: Party {
                node,
                boot: ticket.boot(),
            },
            ticket,
            domain: OnceLock::new(),
            peers: PeerTable::default(),
            epoch: AtomicU32::new(0),
            adopted: watch::Sender::new(None),
            view: RwLock::default(),
            withheld: AtomicUsize::new(0),
            good_until: AtomicU64::new(u64::MAX),
            timer: Notify::new(),
            has_successor: AtomicBool::new(false),
            stopping: CancellationToken::new(),
            leaving: CancellationToken::new(),
            ended: CancellationToken::new(),
            operators: Arc::default(),
            rules: Arc::default(),
            self_connections: Arc::default(),
            #[cfg(feature = "objects")]
            objects: Arc::default(),
            inquiries: Inquiries::default(),
            wants: Mutex::default(),
            #[cfg(feature = "metrics")]
            telemetry: Arc::default(),
        }
    }

    /// Wakes the domain's timer and all sessions: each looks at the clock, and does what is due.
    pub(crate) fn look_at_time(&self) {
        self.timer.notify_one();
        self.peers.all().iter().for_each(|peer| peer.look_at_time());
    }

    /// Tells the context which domain it serves. Once.
    pub(crate) fn serve(&self, domain: &Domain) {
        let is_first = self.domain.set(domain.downgrade()).is_ok();
        debug_assert!(is_first, "a context has one domain");
    }

    /// The domain, while anybody uses it.
    pub(crate) fn domain(&self) -> Option<Domain> {
        self.domain.get()?.upgrade()
    }

    /// The same, which then counts as a use.
    pub(crate) fn domain_in_use(&self) -> Option<Domain> {
        self.domain.get()?.upgrade_as_user()
    }

    /// Runs `f`. Who is flushed meanwhile by this thread is written to when `f` is done, and once.
    pub(crate) fn gather<R>(&self, f: impl FnOnce() -> R) -> R {
        let gathering = Gathering::start(self);
        let result = f();
        drop(gathering);
        result
    }

    /// Notes whom this thread is to write to later. Returns whether it did.
    fn note_for_later(&self, to: PeerId) -> bool {
        let noted = GATHERED.try_with(|gathered| {
            let mut gathered = gathered.borrow_mut();
            let gathered = gathered.as_mut();
            let gathered = gathered.filter(|gathered| gathered.context == self.party);
            let Some(Gathered { peers, .. }) = gathered else {
                return false;
            };
            if peers.last() != Some(&to) {
                peers.push(to);
            }
            true
        });
        // A thread that is being torn down gathers nothing: there may be guards among what it still drops.
        noted.unwrap_or(false)
    }

    fn write_to(&self, to: PeerId) {
        if let Some(peer) = self.peers.get(to) {
            peer.flush(self);
        }
    }

    /// The epoch that goes into each packet.
    pub(crate) fn epoch(&self) -> u32 {
        self.epoch.load(Ordering::Acquire)
    }

    pub(crate) fn set_epoch(&self, epoch: u32) {
        self.epoch.fetch_max(epoch, Ordering::AcqRel);
    }

    /// Packets of an epoch wait until its view has been adopted: from now on, that of `epoch`.
    pub(crate) fn set_adopted(&self, epoch: u32) {
        self.adopted.send_replace(Some(epoch));
    }

    /// Whether a packet of that epoch has to wait.
    pub(crate) fn has_to_adopt(&self, epoch: u32) -> bool {
        self.adopted.borrow().is_some_and(|adopted| adopted < epoch)
    }

    /// Waits until a packet of that epoch need not wait any more. Cancel safe.
    pub(crate) async fn adopted(&self, epoch: u32) {
        let mut adopted = self.adopted.subscribe();
        // The sender is ours: it does not go away.
        let _ = adopted
            .wait_for(|adopted| adopted.is_none_or(|adopted| adopted >= epoch))
            .await;
    }

    /// From now on every debtor is told this view before any packet of its epoch.
    pub(crate) fn set_view(&self, view: &Arc<View>) {
        let mut place = self.view.write().unwrap_or_else(PoisonError::into_inner);
        *place = Some(Arc::clone(view));
    }

    /// The view that debtors are told, if it is newer than that of `epoch`.
    pub(crate) fn view_after(&self, epoch: u32) -> Option<Arc<View>> {
        let view = self.view.read().unwrap_or_else(PoisonError::into_inner);
        view.as_ref().filter(|view| view.epoch() > epoch).cloned()
    }

    /// Takes in the head of a packet: another's stamp moves ours, unless it is absurd.
    pub(crate) fn observe(&self, stamp: Stamp) {
        let Some(domain) = self.domain() else {
            return;
        };
        let stamps = domain.stamps();
        if !stamps.is_poisoned(stamp_now(), stamp, STAMP_AHEAD_MAX) {
            domain.observe_stamp(stamp);
        }
    }

    /// The membership, which says what debtors' renewals may be answered with at this moment.
    pub(crate) fn membership(&self) -> Membership {
        // Acquire pairs with the release in `RenewalHold::withhold`.
        if self.withheld.load(Ordering::Acquire) > 0 {
            return Membership::Suspended;
        }
        // Acquire pairs with the release in `set_good_until`.
        if look_at_clock().as_nanos() >= self.good_until.load(Ordering::Acquire) {
            return Membership::Suspended;
        }
        match self.domain().map(|domain| domain.trusted_for()) {
            Some(None) => Membership::Good,
            Some(Some(span)) => Membership::Within(span),
            // Nobody uses it any more, so it stops.
            None => Membership::Suspended,
        }
    }

    /// From then on no renewal is answered.
    pub(crate) fn set_good_until(&self, until: Time) {
        self.good_until.store(until.as_nanos(), Ordering::Release);
    }

    /// Says goodbye to its creditors without a task that could: the runtime may be about to end. Where there are debtors
    /// it says none, since they go first; but the values that it has sent home leave here, too.
    pub(crate) fn leave(&self) {
        let (debtors, creditors): (Vec<_>, Vec<_>) = self
            .peers
            .all()
            .into_iter()
            .partition(|peer| peer.is_creditor());
        for creditor in creditors {
            if debtors.is_empty() && creditor.is_open() {
                creditor.bye(self, "the client is done", |_| {});
            }
            creditor.write_last(self);
        }
    }

    /// Waits until goodbye was said: for so long, and longer only where one to a creditor is under way. Cancel safe.
    pub(crate) async fn see_off(&self, within: Duration) {
        let ended = self.executor.within(within, self.ended.cancelled());
        if ended.await.is_none() && self.leaving.is_cancelled() {
            let ended = self.executor.within(PARTING_MAX, self.ended.cancelled());
            ended.await;
        }
    }

    /// Whether each creditor that it has a session with has heard what is claimed of it.
    pub(crate) fn has_claimed(&self) -> bool {
        let is_claiming = self.domain().is_some_and(|domain| domain.is_claiming());
        let mut peers = self.peers.all().into_iter();
        !is_claiming && !peers.any(|peer| peer.has_claims_to_say())
    }

    /// Whether there is a session, with a connection or without.
    pub(crate) fn has_session(&self) -> bool {
        self.peers.all().iter().any(|peer| peer.can_resume())
    }

    /// The highest stamp, that goes into each packet.
    pub(crate) fn highest_stamp(&self) -> Stamp {
        self.domain()
            .map_or(Stamp(0), |domain| domain.stamps().highest())
    }
}

/// A thread that works off a packet. It ends also where that panics.
struct Gathering<'a> {
    context: &'a NodeContext,
    /// What the thread was gathering for another context.
    former: Option<Gathered>,
}

impl<'a> Gathering<'a> {
    fn start(context: &'a NodeContext) -> Self {
        let gathered = Gathered {
            context: context.party,
            peers: SmallVec::new(),
        };
        Self {
            context,
            former: GATHERED.replace(Some(gathered)),
        }
    }
}

impl Drop for Gathering<'_> {
    fn drop(&mut self) {
        let gathered = GATHERED.replace(self.former.take());
        let mut peers = gathered.map(|gathered| gathered.peers).unwrap_or_default();
        peers.sort_unstable();
        peers.dedup();
        peers
            .into_iter()
            .for_each(|peer| self.context.write_to(peer));
    }
}

thread_local! {
    /// The last request of this thread that asked whether it may go on has let others have their turn: the next one goes on.
    static YIELDED: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread polls a task, and not what may block: only tasks have a budget. Asking uses it up, so the task yields soon.
fn is_in_task() -> bool {
    let mut cx = Context::from_waker(Waker::noop());
    let mut step = || tokio::task::coop::poll_proceed(&mut cx).map(|step| step.made_progress());
    (0..BUDGET_MAX).any(|_| step().is_pending())
}

impl Host for NodeContext {
    fn now(&self) -> Time {
        look_at_clock()
    }

    /// At most as old as the last look of the [watch for suspension](crate::suspend).
    fn recent(&self) -> Time {
        Time::from_nanos(RECENT.load(Ordering::Relaxed))
    }

    fn stamp_now(&self) -> Time {
        stamp_now()
    }

    fn queue(&self, to: PeerId, item: Item) {
        if let Some(peer) = self.peers.get(to) {
            if matches!(item.message, Message::Grant(_) | Message::Deny { .. }) {
                // One of its wants is answered.
                for wants in [&peer.wants, &self.wants] {
                    let mut wants = wants.lock().unwrap_or_else(PoisonError::into_inner);
                    wants.give_back();
                }
            }
            if let Message::Deny { why: Refusal::ShuttingDown, .. } = item.message
                // Relaxed: whoever is denied a moment before asks again.
                && self.has_successor.load(Ordering::Relaxed)
            {
                return;
            }
            peer.queue(item);
        }
    }

    fn flush(&self, to: PeerId) {
        if !self.note_for_later(to) {
            self.write_to(to);
        }
    }

    fn look(&self, to: PeerId, look: Look) {
        if let Some(peer) = self.peers.get(to) {
            peer.say(Body::Look(Box::new(look)), self);
        }
    }

    fn on_claims_said(&self, creditor: PeerId, epoch: u32) {
        if let Some(peer) = self.peers.get(creditor) {
            peer.say_claims(epoch);
        }
    }

    fn has_room(&self, to: PeerId) -> bool {
        self.peers.get(to).is_none_or(|peer| peer.has_room())
    }

    fn peer_name(&self, peer: PeerId) -> String {
        match self.peers.get(peer) {
            Some(peer) => peer.name.clone(),
            None => BEFORE_RESTART.into(),
        }
    }

    fn allowance(&self, debtor: PeerId, type_id: TypeId, key: &ResourceKey) -> Allowance {
        if !self.rules.has_any() {
            return Allowance::Everything;
        }
        // Of one that is gone nothing is left to be allowed.
        let Some(peer) = self.peers.get(debtor) else {
            return Allowance::Everything;
        };
        if peer.identity.is_own_process() {
            return Allowance::Everything;
        }
        self.rules.present().allowance(&peer.identity, type_id, key)
    }

    fn rules_generation(&self) -> u64 {
        self.rules.generation()
    }

    fn party(&self, peer: PeerId) -> Option<Party> {
        self.peers.party(peer)
    }

    #[cfg(feature = "metrics")]
    fn observer(&self) -> Option<Arc<dyn rm_core::front::Observer>> {
        Some(self.telemetry.observer())
    }

    fn rearm(&self) {
        self.timer.notify_one();
    }

    fn poll_proceed(&self, cx: &mut Context<'_>) -> Poll<()> {
        let step = tokio::task::coop::poll_proceed(cx).map(|step| step.made_progress());
        if step.is_pending() && !YIELDED.replace(true) {
            // The runtime wakes a task only when that has let go of its thread, which one that blocks never does.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        YIELDED.set(false);
        Poll::Ready(())
    }

    fn may_block(&self) -> bool {
        static TOLD: Once = Once::new();
        let present = tokio::runtime::Handle::try_current().ok();
        let Some(present) = present.filter(|_| is_in_task()) else {
            return true;
        };
        if self.executor.is_on(&present) {
            // It would wait for an answer that this very runtime is to read.
            return false;
        }
        TOLD.call_once(|| {
            tracing::warn!(
                "`blocking` was called in a task, and holds up every other task of its thread: await the request, or call it in `spawn_blocking`"
            );
        });
        true
    }

    fn on_domain_dropped(&self) {
        self.leave();
        self.timer.notify_one();
        self.stopping.cancel();
    }
}

impl std::fmt::Debug for NodeContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeContext")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// The secret of this run, from which its number is made: no other run has either.
pub(crate) fn fresh_ticket() -> Ticket {
    let mut ticket = Ticket::default();
    if getrandom::fill(&mut ticket.0).is_err() {
        // Without randomness from the system: the clock and the process, which differ between runs of one machine, but
        // which others may guess.
        tracing::warn!("the system gives no random numbers: others may guess this run's ticket");
        let seed = u128::from(stamp_now().as_nanos()) << 32 | u128::from(std::process::id());
        ticket.0 = seed.to_be_bytes();
    }
    ticket
}
