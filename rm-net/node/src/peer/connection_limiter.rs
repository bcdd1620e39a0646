//! Limits the number of connections to a server. Each connection holds a permit.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A connection limiter with two separate limits: one for new connections that have no session yet,
/// and one for established sessions.
#[derive(Debug)]
pub(crate) struct ConnectionLimiter {
    caller_permits: Arc<Semaphore>,
    session_permits: Arc<Semaphore>,
}

/// The permit for one connection, released on drop.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    session_permits: Arc<Semaphore>,
    /// Initially a permit from the pool for new callers. It is exchanged for a session permit once
    /// the connection has a session.
    permit: OwnedSemaphorePermit,
}

impl ConnectionLimiter {
    pub(crate) fn new(callers: usize, sessions: usize) -> Self {
        let permits = |count| Arc::new(Semaphore::new(count));
        Self {
            caller_permits: permits(callers),
            session_permits: permits(sessions),
        }
    }

    /// Waits for a permit for a new connection that has no session yet. Cancel safe.
    pub(crate) async fn permit(&self) -> ConnectionPermit {
        let permit = Arc::clone(&self.caller_permits).acquire_owned().await;
        ConnectionPermit {
            session_permits: Arc::clone(&self.session_permits),
            permit: permit.expect("the semaphore is never closed"),
        }
    }
}

impl ConnectionPermit {
    /// Exchanges the new-connection permit for a session permit. Keeps the original permit if no
    /// session permit is free, which happens while many connections are closing.
    pub(crate) fn for_session(mut self) -> Self {
        if let Ok(permit) = Arc::clone(&self.session_permits).try_acquire_owned() {
            self.permit = permit;
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn session_frees_caller_permit_while_session_permits_remain() {
        let limiter = ConnectionLimiter::new(1, 1);
        let first = limiter.permit().await.for_session();
        let second = limiter.permit().await.for_session();
        let full = tokio::time::timeout(Duration::ZERO, limiter.permit()).await;
        assert!(
            full.is_err(),
            "the second connection keeps its caller permit"
        );
        drop(first);
        drop(second);
        limiter.permit().await;
    }
}
