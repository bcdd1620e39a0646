//! The [`Node`] type: an in-process lock manager, a standalone server, a cluster member or a relay.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rm_core::access::Rules;
use rm_core::driver::Driver;
use rm_core::runtime::{Domain, Scope, ShutdownReport, Totals};
use tokio::sync::watch;

use crate::context::NodeContext;
use crate::context::domain::TRY_LIMIT;
use crate::context::locks::lock_constructors;
#[cfg(feature = "etcd")]
use crate::node::member::ClusterMember;
use crate::server::Server;
use crate::transport::{Address, Listeners};
use crate::upstream::cluster_sessions::ClusterSessions;
use crate::upstream::supervisor::ClientPhase;

pub(crate) mod builder;
pub(crate) mod ext;
mod idle_loans;
mod management;
#[cfg(feature = "etcd")]
pub(crate) mod member;
pub(crate) mod proxy;
pub(crate) mod relay_restart;

pub use self::builder::NodeBuilder;

const LOG_TARGET: &str = "rm_net::node";

/// How long a stopping node waits for its disconnect messages to be sent.
const STOPPING: Duration = Duration::from_secs(1);

/// A lock manager that runs in this process and can serve clients over the network.
///
/// Use [`Node::in_process`] for locks within one process, or [`Node::builder`] to start a server, a
/// cluster member or a relay. Clones are cheap. The node runs until you call [`stop`](Self::stop),
/// or drop the last clone and the last lock handle.
///
/// A node is normally the *root* of its resources, which means that it owns all of their credit
/// (the right to use them). A relay instead borrows the credit from a
/// [creditor](NodeBuilder::creditor).
///
/// # Threads
///
/// The node runs on background threads, so you can use it from any thread, in any async runtime or
/// from synchronous code. Blocking or shutting down your own runtime does not affect it. To run on
/// your own runtime instead, see [`without_thread`](NodeBuilder::without_thread). The notes on
/// paused time and `fork` in the documentation of [`Client`](crate::Client) also apply to nodes.
///
/// # Examples
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
/// let node = rm_net::Node::in_process();
/// let lock = node.rw_lock("volumes/42");
/// let guard = lock.read().await?;
/// assert!(guard.is_valid());
/// # Ok::<(), rm_net::AcquireError>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct Node {
    domain: Domain,
    context: Arc<NodeContext>,
    server: Option<Arc<Server>>,
    address: Option<SocketAddr>,
    addresses: Vec<Address>,
    /// The state of the sessions with the node's creditors, if it has any.
    phase: Option<watch::Receiver<ClientPhase>>,
    /// A relay's sessions with its creditors.
    relay: Option<Arc<ClusterSessions>>,
    /// The node's cluster membership, if any. A member has separate domains for borrowing and
    /// lending, and the `domain` field holds the borrowing one.
    #[cfg(feature = "etcd")]
    member: Option<Arc<ClusterMember>>,
}

impl Drop for Node {
    fn drop(&mut self) {
        if self.is_inherited() {
            // Leak a clone, so that a forked child runs no destructor of the inherited state.
            std::mem::forget(self.clone());
        }
    }
}

/// The result of stopping a node, returned by [`Node::stop`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StopReport {
    /// Whether all credit had been returned, because every session had ended or a [graceful
    /// shutdown](Node::shut_down_gracefully) had completed. If so, the next start does not have to
    /// wait for leases to expire.
    pub is_clean: bool,
    /// The number of loans that were still outstanding.
    pub loans: u64,
}

impl Node {
    /// Creates a node for use within this process only. It uses no network, files or leases, and
    /// its fencing tokens are comparable only within the process. It needs no async runtime, so you
    /// can store it in a `static`:
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// use std::sync::LazyLock;
    ///
    /// static LOCKS: LazyLock<rm_net::Node> = LazyLock::new(rm_net::Node::in_process);
    ///
    /// let guard = LOCKS.rw_lock("volumes/42").write_owned().await?;
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// Timeouts follow a paused clock as for [`Client::in_process`](crate::Client::in_process).
    ///
    /// If the background thread cannot be started and no tokio runtime is available, the error is
    /// logged and all requests fail with [`ShuttingDown`](rm_rwlock::AcquireError::ShuttingDown).
    #[must_use]
    pub fn in_process() -> Self {
        Self::builder().in_process()
    }

    /// Returns a node that neither lends nor borrows yet.
    fn new(domain: Domain, context: Arc<NodeContext>, listeners: Option<&Listeners>) -> Self {
        Self {
            domain,
            context,
            server: None,
            address: listeners.and_then(Listeners::tcp),
            addresses: listeners.map_or_else(Vec::new, |bound| bound.addresses().to_vec()),
            phase: None,
            relay: None,
            #[cfg(feature = "etcd")]
            member: None,
        }
    }

    /// Returns a builder for configuring and starting a server.
    #[must_use]
    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }

    lock_constructors!("let locks = rm_net::Node::in_process();");

    /// Returns the node's domain, which contains its resources of all types.
    #[must_use]
    pub const fn domain(&self) -> &Domain {
        &self.domain
    }

    /// Returns `true` if this process inherited the node from its parent through `fork`.
    ///
    /// An inherited node cannot be used. Stopping or dropping it has no effect on the parent.
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        self.domain.is_inherited()
    }

    /// Returns counters summed over the node's resources.
    #[must_use]
    pub fn totals(&self) -> Totals {
        self.domain.totals()
    }

    /// Returns the lending side of a cluster member, while it is registered.
    #[cfg(feature = "etcd")]
    fn registration(&self) -> Option<member::RegisteredLender> {
        self.member.as_ref()?.registration()
    }

    /// Returns all addresses that the node listens on.
    #[must_use]
    pub fn addresses(&self) -> &[Address] {
        &self.addresses
    }

    /// Publishes the node's counters and gauges, like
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
        if let Some(registration) = self.registration() {
            let lender = registration.server.context.counted(&registration.domain);
            return crate::telemetry::publish(&[own, lender]);
        }
        crate::telemetry::publish(&[own]);
    }

    /// Returns the first TCP address that the node listens on, if any.
    #[must_use]
    pub const fn local_addr(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Returns `true` if the node can grant locks. This is always true for a standalone node. For a
    /// relay or cluster member, it is true while the node has a session with a creditor.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        if self.is_inherited() {
            return false;
        }
        let phase = self.phase.as_ref();
        phase.is_none_or(|phase| phase.borrow().is_connected())
    }

    /// Gracefully shuts down all of the node's resources. Call this before [`stop`](Self::stop).
    ///
    /// The node rejects all new requests, both local and from clients, waits for local holders, and
    /// recalls all credit from its clients. Clients return held locks when they release them. The
    /// future completes when all credit has been returned, or when `within` elapses, in which case
    /// the report lists the blockers.
    ///
    /// A relay's shutdown is complete only if its creditors acknowledge the returned credit. The
    /// relay waits at most one second for them, and the report then has no blockers. Call this method
    /// again to wait longer.
    ///
    /// After a complete shutdown, the stop is clean even if sessions are still open. The shutdown
    /// cannot be undone. Clients whose requests were rejected retry after the node has been
    /// restarted.
    ///
    /// This method is cancel safe: the shutdown continues if the future is dropped. In that case,
    /// however, the stop is clean only if no sessions remain.
    pub async fn shut_down_gracefully(&self, within: Duration) -> ShutdownReport {
        let started = Instant::now();
        let shutdown = self.domain.shut_down_gracefully(Scope::Everything, within);
        let mut report = shutdown.await;
        if let Some(server) = self.server.as_ref().filter(|_| report.is_complete) {
            // Release pairs with the acquire in `Server::note_all_back`.
            server.is_shutdown_complete.store(true, Ordering::Release);
        }

        // The domain is complete as soon as it has queued its returns. The wait is short, so that
        // a dead creditor does not delay the relay's stop.
        if report.is_complete && self.relay.is_some() {
            let left = within.saturating_sub(started.elapsed()).min(STOPPING);
            let returned = self.context.return_idle_credit(left);
            let returned = self.context.executor.process().confine(returned).await;
            report.is_complete = returned.unwrap_or(false);
        }
        report
    }

    /// Stops the node. The node accepts no new sessions and disconnects all peers. If no credit is
    /// outstanding, it records a clean stop in its data directory.
    ///
    /// A standalone server saves its counters and lock values in the data directory, and so does
    /// the last member of a cluster. Other members hand theirs over in [`drain`](Self::drain).
    ///
    /// Locks held by this process are lost immediately, and its requests fail. Clients keep their
    /// locks until their leases expire, and a restarted node waits for those leases. This method is
    /// cancel safe: the node stops even if the future is dropped.
    ///
    /// A relay (a node with a [creditor](NodeBuilder::creditor)) first returns the values that were
    /// written through it. It disconnects from its creditor as soon as none of its clients has a
    /// valid lease, provided that this happens within one second or that the relay's threads keep
    /// running. Otherwise the creditor reclaims the credit when the relay's lease expires. Values
    /// that the relay's clients have written and still cache are then marked as possibly stale. To
    /// avoid that, first call [`shut_down_gracefully`](Self::shut_down_gracefully), which recalls
    /// those values.
    ///
    /// In a forked child, this method does nothing and reports an unclean stop.
    pub async fn stop(&self) -> StopReport {
        let stopped = self.context.executor.process().confine(self.stop_here());
        stopped.await.unwrap_or_default()
    }

    async fn stop_here(&self) -> StopReport {
        #[cfg(feature = "etcd")]
        if let Some(member) = &self.member {
            return self.stop_member(Arc::clone(member)).await;
        }
        if let Some(server) = &self.server
            && self.context.operators.is_draining()
            && self.totals().holds == 0
            && server.has_no_loans()
        {
            server.confirm_drain();
        }

        if self.phase.is_some() {
            // Return the values first, because the domain cannot return anything after it shuts
            // down.
            Driver::of(&self.domain).return_values();
            self.context.stopping.cancel();
        }
        let loans = self.totals().loans;
        // Shut down before unlocking the directory. Otherwise this node and its successor could
        // both grant locks.
        self.domain.shut_down();
        // Save the ledgers (the per-resource loan records) before the sessions end, because the
        // ledgers refer to the debtors of those sessions.
        let ledgers = self.server.as_ref().and_then(|server| server.save());
        self.context.stopping.cancel();
        let Some(server) = &self.server else {
            return StopReport {
                is_clean: loans == 0,
                loans,
            };
        };
        let executor = &self.context.executor;
        self.context.wait_for_disconnect(STOPPING).await;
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

    /// Replaces the access rules without a restart.
    ///
    /// The new rules apply to all later requests. Waiting requests that they forbid are denied.
    /// Credit that a debtor is no longer allowed to have is revoked: cached credit is reclaimed
    /// without notice, and held locks are [lost](rm_core::error::LostReason::Revoked). Mutual
    /// exclusion is preserved throughout. If an identity has no permissions left, its sessions are
    /// terminated.
    ///
    /// If a debtor does not return revoked credit, its session is terminated after two lease
    /// periods, and the credit is reclaimed one lease period later.
    ///
    /// This method visits every resource before it returns.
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
        if let Some(registration) = self.registration() {
            registration.server.enforce();
        }
        if let Some(server) = &self.server {
            server.enforce();
        }
    }

    /// Hands this member's resources over to the other members and leaves the cluster, waiting at
    /// most `within`.
    ///
    /// Returns `true` if the other members took over everything, in which case no request has to
    /// wait for a lease to expire. A node that is not a cluster member has nothing to hand over and
    /// returns `true`.
    ///
    /// This process keeps the locks that it holds. To rejoin the cluster, restart the node. This
    /// method is cancel safe: the node continues to leave if the future is dropped.
    pub async fn drain(&self, within: Duration) -> bool {
        #[cfg(feature = "etcd")]
        if let Some(member) = self.member.clone() {
            let left = async move { member.leave(within).await };
            return self.context.executor.run(left).await.unwrap_or(false);
        }
        let _ = within;
        true
    }

    /// Stops a cluster member. The other members are notified immediately, and the member's own
    /// locks are returned.
    #[cfg(feature = "etcd")]
    async fn stop_member(&self, member: Arc<ClusterMember>) -> StopReport {
        let loans = member.registration().map_or(0, |registration| {
            let lender = registration.server.lender();
            lender.map_or(0, |lender| lender.moving_loans()) + registration.domain.totals().loans
        });

        // Return the values first, because the domain cannot return anything after it shuts down.
        Driver::of(&self.domain).return_values();

        // Resign before stopping the tasks, which would discard the last member's ledgers.
        let executor = &self.context.executor;
        let resigning = Arc::clone(&member);
        let resigned = async move { resigning.resign(STOPPING).await };
        let _ = executor.run(resigned).await;

        self.context.stopping.cancel();
        self.domain.shut_down();
        self.context.wait_for_disconnect(STOPPING).await;

        executor.within(STOPPING, member.recording_ended()).await;
        let write = move || member.write_ledgers();
        let _ = executor.spawn_blocking(write).await;
        self.close_objects().await;

        StopReport {
            is_clean: loans == 0,
            loans,
        }
    }

    /// Closes the object database. This must happen before the data directory is unlocked for the
    /// next server process.
    async fn close_objects(&self) {
        #[cfg(feature = "objects")]
        if let Some(objects) = self.context.objects.get() {
            objects.stop().await;
        }
    }
}
