//! The return of a client's credit: on request, in a graceful shutdown, or when it disconnects.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rm_core::driver::Driver;
use rm_core::runtime::{GracefulShutdown, ShutdownReport};

use super::{Client, ClientBackend};
use crate::sys::task;

/// How long to wait for a disconnect to complete. The wait is extended only while the server is
/// still receiving the messages that precede the final `Bye` packet.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

impl Client {
    /// Returns all cached credit that no guard or request is using. The client stays connected.
    ///
    /// Call this before a long pause or a risky step, so that a crash blocks only the locks that
    /// are held. The result is `true` if the servers have received the credit within `within`.
    ///
    /// This method visits every cached resource. It is cancel safe, although some credit may then
    /// stay cached.
    pub async fn return_idle_credit(&self, within: Duration) -> bool {
        let ClientBackend::Network(sessions) = &self.backend else {
            return Driver::of(&self.domain).return_idle();
        };
        let returned = sessions.context.return_idle_credit(within);
        let returned = sessions.context.executor.process().confine(returned).await;
        returned.unwrap_or(false)
    }

    /// Gracefully shuts down all of the client's resources. Call this before the client is
    /// [closed](Self::close) or dropped.
    ///
    /// The client rejects new requests, waits for local holders to release their locks, and returns
    /// all credit. The shutdown is complete when the servers have acknowledged all credit. They
    /// then do not have to wait for the lease to expire, even if the client crashes.
    ///
    /// Until `within` elapses, holders can finish their work. They can upgrade or convert their
    /// guards, and a lock transaction that holds a lock can acquire more locks.
    ///
    /// The client first revokes its [terms and shards](crate::roles::Term), ends its campaigns and
    /// leaves its groups. It accepts requests until the terms and shards are dropped, for at most
    /// half of `within`, so that their owners can flush.
    ///
    /// If `within` elapses first, the report is incomplete and lists the blockers. An incomplete
    /// report without blockers means that a server has not acknowledged the credit.
    ///
    /// The shutdown cannot be undone. This method is cancel safe: the shutdown continues if the
    /// future is dropped.
    pub async fn shut_down_gracefully(&self, within: Duration) -> ShutdownReport {
        let started = Instant::now();
        let shutdown = self.shut_down_after_terms(within).await;
        let mut report = shutdown.await;

        // The domain is complete as soon as it has queued its returns.
        if report.is_complete && matches!(self.backend, ClientBackend::Network(_)) {
            let left = within.saturating_sub(started.elapsed());
            report.is_complete = self.return_idle_credit(left).await;
        }
        report
    }

    /// Revokes the terms, and starts the domain's shutdown when they are released or half of
    /// `within` has elapsed. Both steps happen even if the future is dropped after its first poll.
    async fn shut_down_after_terms(&self, within: Duration) -> GracefulShutdown {
        let shut_down_now = || Driver::of(&self.domain).shut_down_after_holders(within);
        if self.is_inherited() {
            return shut_down_now();
        }
        self.terms.revoke();
        if self.terms.are_released() {
            return shut_down_now();
        }

        let (terms, domain) = (Arc::clone(&self.terms), self.domain.clone());
        let shut_down_later = async move {
            let started = tokio::time::Instant::now();
            let _elapsed = tokio::time::timeout(within / 2, terms.released()).await;
            let left = within.saturating_sub(started.elapsed());
            Some(Driver::of(&domain).shut_down_after_holders(left))
        };
        let task = match self.task_executor() {
            Some(executor) => executor.spawn(shut_down_later),
            None => task::spawn(shut_down_later),
        };

        // The task fails if its runtime has shut down.
        task.await.ok().flatten().unwrap_or_else(shut_down_now)
    }

    /// Disconnects and waits for the server to acknowledge the disconnect.
    ///
    /// All credit is returned immediately, together with any values that this client wrote.
    /// Remaining guards are lost. This method is cancel safe: the client disconnects even if the
    /// future is dropped.
    ///
    /// Closing takes at most one second unless credit or values remain to be returned. In that case
    /// it continues while the server makes progress, for up to one minute. If the connection is
    /// broken, the client waits up to half the server's lease (7.5 s by default) to reconnect or
    /// for another cluster member to take over. The wait for a dead member ends with its eviction.
    pub async fn close(&self) {
        let sessions = match &self.backend {
            ClientBackend::Network(sessions) => sessions,
            ClientBackend::InProcess(_) if self.is_inherited() => return,
            ClientBackend::InProcess(context) => {
                self.domain.shut_down();
                return context.stopping.cancel();
            }
            ClientBackend::Model(client) => return client.close(),
        };
        let closed = async {
            // The guard stops the client even if this future is dropped.
            let stop = sessions.context.stopping.clone().drop_guard();
            sessions.cluster.begin_close();
            #[cfg(feature = "txn")]
            sessions.pending_begins.settle(self).await;
            sessions.cluster.settle().await;
            drop(stop);
            sessions.context.wait_for_disconnect(CLOSE_TIMEOUT).await;
        };
        sessions.context.executor.process().confine(closed).await;
    }
}
