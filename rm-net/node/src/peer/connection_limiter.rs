//! The limit on the connections of a server: each has a permit.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A limit on connections, with one number for callers and one for sessions.
#[derive(Debug)]
pub(crate) struct ConnectionLimiter {
    of_callers: Arc<Semaphore>,
    of_sessions: Arc<Semaphore>,
}

/// The permit of one connection. It is free when this is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    of_sessions: Arc<Semaphore>,
    /// That of a caller; once the connection has a session, that of one.
    permit: OwnedSemaphorePermit,
}

impl ConnectionLimiter {
    pub(crate) fn new(callers: usize, sessions: usize) -> Self {
        let permits = |count| Arc::new(Semaphore::new(count));
        Self {
            of_callers: permits(callers),
            of_sessions: permits(sessions),
        }
    }

    /// Waits for the permit of a caller. Cancel safe.
    pub(crate) async fn permit(&self) -> ConnectionPermit {
        let permit = Arc::clone(&self.of_callers).acquire_owned().await;
        ConnectionPermit {
            of_sessions: Arc::clone(&self.of_sessions),
            permit: permit.expect("it is never closed"),
        }
    }
}

impl ConnectionPermit {
    /// The connection has a session. Where no permit of those is free, since many are closing, it keeps that of a caller.
    pub(crate) fn for_session(mut self) -> Self {
        if let Ok(permit) = Arc::clone(&self.of_sessions).try_acquire_owned() {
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
    async fn a_connection_with_a_session_frees_the_permit_of_a_caller_while_sessions_have_any() {
        let limiter = ConnectionLimiter::new(1, 1);
        let first = limiter.permit().await.for_session();
        let second = limiter.permit().await.for_session();
        let full = tokio::time::timeout(Duration::ZERO, limiter.permit()).await;
        assert!(full.is_err(), "the second found no permit of a session");
        drop(first);
        drop(second);
        limiter.permit().await;
    }
}
