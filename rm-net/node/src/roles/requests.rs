//! Lock requests that outlast temporary failures, and the detection of lasting outages.

use rm_core::owner::Owner;
use rm_core::resource::ResourceType;
use rm_core::runtime::{AcquireError, Handle};
use rm_rwlock::{LostReason, OwnedWriteGuard, RwLock};

use super::tasks::{pause, sleep_for_lease};
use crate::client::Client;

/// Number of times per lease that a waiting request checks its server.
const CHECKS_PER_LEASE: u32 = 3;

/// The reason why a leader or a member cannot continue.
#[derive(Debug)]
pub(super) enum Interruption {
    /// A guard was lost.
    Lost(LostReason),
    /// The server of this lock has not answered for a lease.
    Unreachable(RwLock),
    /// A request failed permanently.
    Failed(AcquireError),
}

/// Returns `error` if repeating the request for `resource` cannot help.
pub(super) fn check_retry<T: ResourceType>(
    resource: Option<&Handle<T>>,
    error: AcquireError,
) -> Result<(), AcquireError> {
    // A server that shuts down causes the same error as the client's own shutdown.
    let is_open = |it: &Handle<T>| !it.is_closed() && !it.with_owner(Owner::is_shut);
    let is_server_stopping = error == AcquireError::ShuttingDown && resource.is_some_and(is_open);

    if error.is_temporary() || is_server_stopping {
        return Ok(());
    }
    Err(error)
}

/// Repeats a request for `resource` until it is granted or fails permanently.
pub(super) async fn acquire<T: ResourceType, G, R: Future<Output = Result<G, AcquireError>>>(
    client: &Client,
    resource: Option<&Handle<T>>,
    request: impl Fn() -> R,
) -> Result<G, AcquireError> {
    loop {
        match request().await {
            Ok(guard) => return Ok(guard),
            Err(error) => check_retry(resource, error)?,
        }
        pause(client).await;
    }
}

/// Acquires the write lock `name`, unless its server is unreachable for a lease.
pub(super) async fn write_if_reachable(
    client: &Client,
    name: &str,
    label: &str,
) -> Result<OwnedWriteGuard, Interruption> {
    acquire_if_reachable(client, name, |lock| lock.write_owned().label(label)).await
}

/// Repeats a request for the lock `name`, unless its server is unreachable for a lease.
pub(super) async fn acquire_if_reachable<G, R: Future<Output = Result<G, AcquireError>>>(
    client: &Client,
    name: &str,
    request: impl Fn(&RwLock) -> R,
) -> Result<G, Interruption> {
    let lock = client.rw_lock(name);
    tokio::select! {
        biased;
        guard = acquire(client, lock.resource(), || request(&lock)) => {
            guard.map_err(Interruption::Failed)
        }
        () = outage(client, || is_reachable(&lock)) => Err(Interruption::Unreachable(lock.clone())),
    }
}

/// Returns `true` if the server of `lock` decides a request. This also works behind an agent.
pub(super) async fn is_reachable(lock: &RwLock) -> bool {
    !matches!(lock.try_read().await, Err(AcquireError::Unavailable))
}

/// Completes when `check` has returned `false` throughout a lease.
pub(super) async fn outage<C: Future<Output = bool>>(client: &Client, check: impl Fn() -> C) {
    let mut failures = 0;
    while failures < CHECKS_PER_LEASE {
        sleep_for_lease(client, CHECKS_PER_LEASE).await;
        failures = if check().await { 0 } else { failures + 1 };
    }
}
