//! A node: the root of resources, in this process alone or as a server for others; or a server in the middle of a
//! tree, that borrows what it lends.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rm_core::access::Rules;
use rm_core::runtime::{Domain, Role, Scope, Totals, WindUpReport};
use rm_core::wait_histogram::Waits;
use tokio::sync::watch;

use crate::context::domain::{DomainLimits, start};
use crate::context::locks::lock_constructors;
use crate::context::types::TypeList;
use crate::context::{NodeContext, maintenance};
#[cfg(feature = "etcd")]
use crate::node::member::ClusterMember;
use crate::server::Server;
use crate::sys::executor::{Executor, Threads};
use crate::transport::Address;
use crate::upstream::supervisor::ClientPhase;

mod builder;
mod management;
#[cfg(feature = "etcd")]
pub(crate) mod member;

pub use self::builder::NodeBuilder;

const LOG_TARGET: &str = "rm_net::node";

/// A `try` waits for peers at most this long, and at most an eighth of the lease.
const TRY_LIMIT: Duration = Duration::from_secs(1);
/// A stopping node waits so long for goodbyes to leave.
const STOPPING: Duration = Duration::from_secs(1);

/// A node. Cheap to clone; it stops when told to, or when nobody uses it or a lock of it any more.
///
/// It is the root of all its resources, unless it was given a [creditor](NodeBuilder::creditor).
///
/// It may be used from any thread, in any runtime and outside of one: it lives on threads of the library's own. So the
/// program may block its own threads, and end its runtimes. See [`without_thread`](NodeBuilder::without_thread) for
/// programs that want no further threads; what is said of paused time and `fork` at [`Client`](crate::Client) is true here, too.
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
/// let node = rm_net::Node::standalone();
/// let lock = node.rw_lock("volumes/42");
/// let guard = lock.read().await?;
/// assert!(guard.is_valid());
/// # Ok::<(), rm_rwlock::AcquireError>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct Node {
    domain: Domain,
    context: Arc<NodeContext>,
    server: Option<Arc<Server>>,
    address: Option<SocketAddr>,
    addresses: Vec<Address>,
    /// How it stands with its creditors, if it has any.
    phase: Option<watch::Receiver<ClientPhase>>,
    /// What it is in its cluster, if it is a member of one. Then the domain is its borrower's.
    #[cfg(feature = "etcd")]
    member: Option<Arc<ClusterMember>>,
}

impl Drop for Node {
    fn drop(&mut self) {
        if self.is_inherited() {
            // The leaked clone keeps every shared part alive, so none of their destructors runs.
            std::mem::forget(self.clone());
        }
    }
}

/// The report of how a node stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StopReport {
    /// Whether all credit had come back: every session had ended, or the node was [wound up](Node::wind_up). Then
    /// the next start need not wait for leases.
    pub is_clean: bool,
    /// Loans that were still out.
    pub loans: u64,
}

impl Node {
    /// A node of this process alone: no network, no files, no lease. Its fencing tokens are comparable
    /// within the process only. It needs no runtime, and may be in a `static`:
    ///
    /// ```
    /// use std::sync::LazyLock;
    ///
    /// static LOCKS: LazyLock<rm_net::Node> = LazyLock::new(rm_net::Node::standalone);
    ///
    /// let guard = LOCKS.rw_lock("volumes/42").write_owned().blocking()?;
    /// assert!(guard.is_valid());
    /// # Ok::<(), rm_rwlock::AcquireError>(())
    /// ```
    ///
    /// Where the system gives no thread for it, and there is no runtime either, that is logged, and all requests fail with
    /// [`ShuttingDown`](rm_rwlock::AcquireError::ShuttingDown).
    #[must_use]
    pub fn standalone() -> Self {
        Self::builder().standalone()
    }

    fn alone(types: &TypeList, name: &str, threads: Threads) -> Self {
        let context = NodeContext::new(name, Executor::for_standalone(threads));
        context.standing.set_epoch(1);
        let role = Role::Root {
            epoch: 1,
            grace: false,
        };
        let mut settings = DomainLimits::default().settings(&context);
        settings.owner = settings.owner.with_try_limit(TRY_LIMIT);
        let domain = start(&context, settings, role, types);
        let maintained = Arc::clone(&context);
        maintenance::run(&context, move || {
            if let Some(domain) = maintained.domain().filter(Domain::needs_epoch) {
                let next = maintained.standing.epoch() + 1;
                maintained.standing.set_epoch(next);
                domain.on_epoch(next);
            }
        });
        Self {
            domain,
            context,
            server: None,
            address: None,
            addresses: Vec::new(),
            phase: None,
            #[cfg(feature = "etcd")]
            member: None,
        }
    }

    /// A node with a name that listens for others.
    #[must_use]
    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }

    lock_constructors!(" let locks = rm_net::Node::standalone();");

    /// The node's domain: its resources of all types.
    #[must_use]
    pub const fn domain(&self) -> &Domain {
        &self.domain
    }

    /// Returns `true` if the node belongs to a process that this one was forked from.
    ///
    /// An inherited node cannot be used. Stopping or dropping it has no effect on the parent.
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        self.domain.is_inherited()
    }

    /// Sums over its resources.
    #[must_use]
    pub fn totals(&self) -> Totals {
        self.domain.totals()
    }

    /// Returns how long debtors waited here for what they were granted.
    pub(crate) fn waits(&self) -> Waits {
        #[cfg(feature = "etcd")]
        if let Some(registration) = self
            .member
            .as_ref()
            .and_then(|member| member.registration())
        {
            return registration.domain.waits();
        }
        self.domain.waits()
    }

    /// All that it listens on.
    #[must_use]
    pub fn addresses(&self) -> &[Address] {
        &self.addresses
    }

    /// Records what is counted anyway, and how things stand: as
    /// [`Client::publish_metrics`](crate::Client::publish_metrics).
    #[cfg(feature = "metrics")]
    pub fn publish_metrics(&self) {
        if self.is_inherited() {
            return;
        }
        #[cfg(feature = "objects")]
        if let Some(objects) = self.context.objects.get() {
            crate::telemetry::set_transactions(objects.pending());
        }
        let own = self.context.counted(&self.domain);
        #[cfg(feature = "etcd")]
        if let Some(registration) = self
            .member
            .as_ref()
            .and_then(|member| member.registration())
        {
            let lender = registration.server.context.counted(&registration.domain);
            return crate::telemetry::publish(&[own, lender]);
        }
        crate::telemetry::publish(&[own]);
    }

    /// The first address at which it listens by TCP, if it does.
    #[must_use]
    pub const fn local_addr(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Returns whether the node can lend: a root can always, a node in the middle while it has a session with its creditor.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        if self.is_inherited() {
            return false;
        }
        let phase = self.phase.as_ref();
        phase.is_none_or(|phase| matches!(*phase.borrow(), ClientPhase::Connected { .. }))
    }

    /// From now on requests of clients are left unanswered: they wait, as long as they may, for the server that is started in place
    /// of this one, as they do after a crash.
    pub(crate) fn leave_clients_waiting(&self) {
        self.context.leave_clients_waiting();
    }

    /// Tells everybody from now on that it is leaving, whoever wants that.
    pub(crate) fn announce_end(&self, within: Duration) {
        self.context.operators.order_drain(within);
    }

    /// Winds up all its resources, before it [stops](Self::stop): it refuses every request, of its own process and of
    /// clients, waits for its own holders, and calls home what clients have. What clients hold comes when they
    /// release it. Completes when everything is home, or after `within`, with what was in the way.
    ///
    /// After a complete one the stop is clean, also with sessions open. There is no way back: clients whose requests
    /// are refused ask again when the node has been started anew.
    ///
    /// Cancel safe: the wind-up goes on; but a stop is then clean only without sessions.
    pub async fn wind_up(&self, within: Duration) -> WindUpReport {
        let report = self.domain.wind_up(Scope::Everything, within).await;
        if let Some(server) = self.server.as_ref().filter(|_| report.is_complete) {
            // Release pairs with the acquire in `Server::note_all_back`.
            server.is_wound_up.store(true, Ordering::Release);
        }
        report
    }

    /// Stops: no new sessions, goodbye to all, and a note in the data directory if nobody has anything any more.
    ///
    /// A standalone server saves its counters and lock values in the data directory, and so does the
    /// last member of a cluster. Other members hand theirs over in [`drain`](Self::drain).
    ///
    /// Holds of this process are lost at once, its requests denied. Debtors trust what they hold until their
    /// leases end; the next start waits for that. Cancel safe: the node stops anyway.
    ///
    /// A node with a [creditor](NodeBuilder::creditor) first sends home the values that were written through it. It says
    /// goodbye as soon as no debtor trusts anything any more, if that is within a second or its threads go on; else what
    /// it had comes back with its lease. Values that its clients have written and still cache are doubtful then:
    /// [`wind_up`](Self::wind_up) calls them home before.
    ///
    /// In a forked child this does nothing, and reports a stop that is not clean.
    pub async fn stop(&self) -> StopReport {
        let stopped = self.context.executor.process().confine(self.stop_here());
        stopped.await.unwrap_or_default()
    }

    async fn stop_here(&self) -> StopReport {
        #[cfg(feature = "etcd")]
        if let Some(member) = &self.member {
            return self.stop_member(Arc::clone(member)).await;
        }
        if self.phase.is_some() {
            // Before it is shut: from then on nothing goes home any more.
            self.domain.return_values();
            self.context.stopping.cancel();
        }
        let loans = self.totals().loans;
        // Before the directory is free for a successor, which would grant beside it.
        self.domain.shut_down();
        // Before the sessions end, because the ledgers name their debtors.
        let ledgers = self.server.as_ref().and_then(|server| server.save());
        self.context.stopping.cancel();
        let Some(server) = &self.server else {
            return StopReport {
                is_clean: loans == 0,
                loans,
            };
        };
        let executor = &self.context.executor;
        self.context.see_off(STOPPING).await;
        self.close_objects().await;
        let server = Arc::clone(server);
        let close = move || server.close_store(ledgers.as_ref());
        let noted = executor.spawn_blocking(close).await;
        let noted = noted.map_err(std::io::Error::other).and_then(|noted| noted);
        if let Err(error) = &noted {
            tracing::error!(target: LOG_TARGET, %error, "cannot write to the data directory");
        }
        StopReport {
            is_clean: noted.unwrap_or(false),
            loans,
        }
    }

    /// Other rules from now on, without a restart.
    ///
    /// What is asked from here on goes by them. What was asked before and still waits is denied if they forbid it, and credit
    /// that was lent is taken back if its debtor may not have it any more: cached credit silently, holds are
    /// [lost](rm_core::error::LostReason::Revoked). Exclusion holds all the while. The session of an identity that may not do
    /// anything any more ends.
    ///
    /// Who does not give back what it may not have any more loses its session after two leases, and with it, one lease later,
    /// what it had.
    ///
    /// It looks at every resource before it returns.
    pub fn set_rules(&self, rules: Rules) {
        if self.is_inherited() {
            return;
        }
        self.context.rules.set(Arc::new(rules));
        #[cfg(feature = "objects")]
        if let Some(objects) = self.context.objects.get() {
            objects.enforce_rules();
        }
        #[cfg(feature = "etcd")]
        if let Some(registration) = self
            .member
            .as_ref()
            .and_then(|member| member.registration())
        {
            registration.server.enforce();
        }
        if let Some(server) = &self.server {
            server.enforce();
        }
    }

    /// Returns where its sessions live.
    pub(crate) fn executor(&self) -> &Executor {
        &self.context.executor
    }

    /// Returns whether there are any rules.
    pub(crate) fn has_rules(&self) -> bool {
        self.context.rules.has_any()
    }

    /// Hands over what it is the root of, and leaves its cluster, within that time. Returns whether the others have
    /// taken all of it over: then nobody has to wait for anything. A node that is no member has nothing to hand over.
    ///
    /// What this process holds it keeps; there is no way back but to start anew. Cancel safe: it goes on leaving.
    pub async fn drain(&self, within: Duration) -> bool {
        #[cfg(feature = "etcd")]
        if let Some(member) = self.member.clone() {
            let left = async move { member.leave(within).await };
            return self.context.executor.run(left).await.unwrap_or(false);
        }
        let _ = within;
        true
    }

    /// A member that stops: the others learn of it at once, and its own holds go back.
    #[cfg(feature = "etcd")]
    async fn stop_member(&self, member: Arc<ClusterMember>) -> StopReport {
        let loans = member
            .registration()
            .map_or(0, |registration| registration.domain.totals().loans);
        self.domain.return_values();
        let executor = &self.context.executor;
        let resigning = Arc::clone(&member);
        let resigned = async move { resigning.resign(STOPPING).await };
        let _ = executor.run(resigned).await;
        self.context.stopping.cancel();
        self.domain.shut_down();
        self.context.see_off(STOPPING).await;
        executor.within(STOPPING, member.recording_ended()).await;
        let _ = executor
            .spawn_blocking(move || member.write_ledgers())
            .await;
        self.close_objects().await;
        StopReport {
            is_clean: loans == 0,
            loans,
        }
    }

    /// Closes the database of objects, before the directory is free for a successor.
    async fn close_objects(&self) {
        #[cfg(feature = "objects")]
        if let Some(objects) = self.context.objects.get() {
            objects.stop().await;
        }
    }
}
