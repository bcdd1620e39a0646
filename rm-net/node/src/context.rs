//! The context of a node, which ties its domain to its sessions: the clocks, and the way from a resource to a peer.
//!
//! **One write for many.** While a thread works off a packet ([`NodeContext::gather`]), what its resources say to others is
//! queued only; each of those is written to once, when the packet is worked off.

pub(crate) mod access_rules;
pub(crate) mod domain;
pub(crate) mod hold_checks;
pub(crate) mod locks;
pub(crate) mod maintenance;
#[cfg(feature = "objects")]
mod object_service;
pub(crate) mod operator_state;
pub(crate) mod peer_table;
pub(crate) mod queries;
pub(crate) mod types;

use std::cell::{Cell, RefCell};
#[cfg(feature = "objects")]
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rm_core::access::Allowance;
use rm_core::deadlock::Look;
use rm_core::id::{NodeId, Party, PeerId, ResourceKey, TypeId};
use rm_core::message::{Message, Refusal};
use rm_core::runtime::{Domain, Host, Quota};
use rm_core::session::Ticket;
use rm_core::session::packet::{Body, Item};
use rm_core::time::Time;
use rm_process::Unpoisoned as _;
use smallvec::SmallVec;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

#[cfg(feature = "objects")]
pub(crate) use self::object_service::{BoxFuture, ObjectService};
use crate::context::access_rules::AccessRules;
use crate::context::operator_state::OperatorState;
use crate::context::peer_table::PeerTable;
use crate::context::queries::Inquiries;
use crate::peer::PARTING_MAX;
use crate::peer::node_state::NodeStanding;
use crate::peer::self_connections::SelfConnections;
use crate::sys::clock::{look_at_clock, recent, stamp_now};
use crate::sys::executor::Executor;
use crate::sys::process_identity::fresh_ticket;
use crate::sys::suspend::Suspendable;
#[cfg(feature = "metrics")]
use crate::telemetry::{NodePart, Telemetry};

const LOG_TARGET: &str = "rm_net::context";

/// What people read where a debtor's name died with the former life of the server.
pub(crate) const BEFORE_RESTART: &str = "(before the restart)";

/// More steps than a runtime lets any task make in one turn.
const BUDGET_MAX: usize = 1_024;

/// The peers that are to be written to when this thread has worked off a packet.
struct DeferredFlushes {
    /// The context whose packet it is: others may be flushed meanwhile, and those are at once.
    context: Party,
    peers: SmallVec<[PeerId; 8]>,
}

thread_local! {
    static GATHERED: RefCell<Option<DeferredFlushes>> = const { RefCell::new(None) };
}

/// The host of one domain. Its tasks hold it, and the domain only weakly: a domain that nobody uses ends them.
pub(crate) struct NodeContext {
    pub(crate) name: String,
    /// Where its tasks run.
    pub(crate) executor: Executor,
    pub(crate) party: Party,
    /// What proves to creditors that it is that run.
    pub(crate) ticket: Ticket,
    pub(crate) standing: Arc<NodeStanding>,
    pub(crate) peers: PeerTable,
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
    pub(crate) objects: Arc<OnceLock<Arc<dyn ObjectService>>>,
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
        let weak = Arc::downgrade(&context);
        context.executor.wake_after_suspend(weak);
        context
    }

    /// From now on requests of clients are left unanswered: they wait for the next server, as they do after a crash.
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
            standing: Arc::default(),
            peers: PeerTable::default(),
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

    /// Tells the context which domain it serves. Once.
    pub(crate) fn serve(&self, domain: &Domain) {
        let is_first = self.standing.domain.set(domain.downgrade()).is_ok();
        debug_assert!(is_first, "a context has one domain");
    }

    /// The domain, while anybody uses it.
    pub(crate) fn domain(&self) -> Option<Domain> {
        self.standing.domain()
    }

    /// The domain, by a handle that counts as a use.
    pub(crate) fn domain_in_use(&self) -> Option<Domain> {
        self.standing.domain.get()?.upgrade_as_user()
    }

    /// Returns the counts of this context and its domain, for metrics.
    #[cfg(feature = "metrics")]
    pub(crate) fn counted<'a>(&'a self, domain: &'a Domain) -> NodePart<'a> {
        NodePart {
            telemetry: &self.telemetry,
            domain,
            sessions: self.peers.all().len(),
            jeopardies: self.operators.jeopardies(),
        }
    }

    /// Puts off what this thread flushes: each peer is written to once, when the result is dropped.
    pub(crate) fn gather(&self) -> Gathering<'_> {
        Gathering::start(self)
    }

    /// Notes whom this thread is to write to later. Returns whether it did.
    fn note_for_later(&self, to: PeerId) -> bool {
        let noted = GATHERED.try_with(|gathered| {
            let mut gathered = gathered.borrow_mut();
            let gathered = gathered.as_mut();
            let gathered = gathered.filter(|gathered| gathered.context == self.party);
            let Some(DeferredFlushes { peers, .. }) = gathered else {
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
            peer.flush();
        }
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
                creditor.bye("the client is done", |_| {});
            }
            creditor.write_last();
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

    /// Returns whether each creditor that it has a session with has heard what is claimed of it.
    pub(crate) fn has_claimed(&self) -> bool {
        let is_claiming = self.domain().is_some_and(|domain| domain.is_claiming());
        let mut peers = self.peers.all().into_iter();
        !is_claiming && !peers.any(|peer| peer.has_claims_to_say())
    }

    /// Returns whether there is a session, with a connection or without.
    pub(crate) fn has_session(&self) -> bool {
        self.peers.all().iter().any(|peer| peer.can_resume())
    }
}

/// A thread that works off a packet. It ends also where that panics.
#[must_use]
pub(crate) struct Gathering<'a> {
    context: &'a NodeContext,
    /// What the thread was gathering for another context.
    former: Option<DeferredFlushes>,
}

impl<'a> Gathering<'a> {
    fn start(context: &'a NodeContext) -> Self {
        let gathered = DeferredFlushes {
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

/// Returns whether this thread polls a task, and not what may block: only tasks have a budget. Asking uses it up, so the task yields soon.
fn is_in_task() -> bool {
    let mut cx = Context::from_waker(Waker::noop());
    let mut step = || tokio::task::coop::poll_proceed(&mut cx).map(|step| step.made_progress());
    (0..BUDGET_MAX).any(|_| step().is_pending())
}

impl Host for NodeContext {
    fn now(&self) -> Time {
        look_at_clock()
    }

    /// At most as old as the last look of the [watch for suspension](crate::sys::suspend).
    fn recent(&self) -> Time {
        recent()
    }

    fn stamp_now(&self) -> Time {
        stamp_now()
    }

    fn queue(&self, to: PeerId, item: Item) {
        if let Some(peer) = self.peers.get(to) {
            if matches!(item.message, Message::Grant(_) | Message::Deny { .. }) {
                // One of its wants is answered.
                for wants in [&peer.wants, &self.wants] {
                    let mut wants = wants.lock().unpoisoned();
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
            peer.say(Body::Look(Box::new(look)));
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
    fn observer(&self) -> Option<Arc<dyn rm_core::runtime::Observer>> {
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
        // Not a `Once`, which a forked child may inherit in the locked state.
        static IS_TOLD: AtomicBool = AtomicBool::new(false);
        let present = tokio::runtime::Handle::try_current().ok();
        let Some(present) = present.filter(|_| is_in_task()) else {
            return true;
        };
        if self.executor.is_on(&present) {
            // It would wait for an answer that this very runtime is to read.
            return false;
        }
        // Relaxed: the flag guards no data.
        if !IS_TOLD.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                target: LOG_TARGET,
                "`blocking` was called in a task, and holds up every other task of its thread: await the request, or call it in `spawn_blocking`"
            );
        }
        true
    }

    fn on_domain_dropped(&self) {
        self.leave();
        self.timer.notify_one();
        self.stopping.cancel();
    }
}

impl Suspendable for NodeContext {
    /// Wakes the domain's timer and all sessions.
    fn look_at_time(&self) {
        self.timer.notify_one();
        self.peers.all().iter().for_each(|peer| peer.look_at_time());
    }
}

impl std::fmt::Debug for NodeContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeContext")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
