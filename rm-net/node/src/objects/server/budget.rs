//! Server-wide limits on the connections and memory that callers may use.
//!
//! As with lock sessions, one identity may use at most half of each limit.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};

use rm_core::access::Identity;
use rm_process::Unpoisoned as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::objects::wire::frame::weight::UNIT_BYTES;
use crate::server::SESSIONS_MAX;

const MIB: usize = (1 << 20) / UNIT_BYTES;

/// A pool of connections or memory that all callers of a server share.
#[derive(Clone, Copy, Debug)]
pub(super) enum SharedPool {
    Connections,
    /// Memory for large frames that are still arriving.
    Frames,
    /// Memory for requests that have not been answered.
    Requests,
    /// Memory for large answers that have not been written to the socket.
    Answers,
    /// Memory for the values that pending transactions may read.
    ReadSteps,
}

/// The size of each [`SharedPool`], in declaration order.
const POOL_SIZES: [usize; 5] = [2 * SESSIONS_MAX, 256 * MIB, 512 * MIB, 256 * MIB, 512 * MIB];

type PoolSet = [Arc<Semaphore>; POOL_SIZES.len()];

/// A server's connection and memory pools, and each identity's share of them.
#[derive(Debug)]
pub(super) struct ServerBudget {
    pools: PoolSet,
    accounts: Mutex<HashMap<Identity, Weak<IdentityAccount>>>,
}

/// One identity's share of the pools.
#[derive(Debug)]
pub(super) struct IdentityAccount {
    own: PoolSet,
    shared: PoolSet,
}

/// An amount reserved from a pool. Dropping this value returns the amount to the pool.
#[derive(Debug)]
pub(super) struct PoolCharge {
    permits: [OwnedSemaphorePermit; 2],
    /// Keeps the account alive, so that a caller cannot reset its usage by reconnecting.
    _account: Arc<IdentityAccount>,
}

impl Default for ServerBudget {
    fn default() -> Self {
        Self {
            pools: POOL_SIZES.map(|size| Arc::new(Semaphore::new(size))),
            accounts: Mutex::default(),
        }
    }
}

impl ServerBudget {
    /// Returns the account that all connections of `identity` share.
    pub(super) fn account(&self, identity: &Identity) -> Arc<IdentityAccount> {
        let mut accounts = self.accounts.lock().unpoisoned();
        if let Some(account) = accounts.get(identity).and_then(Weak::upgrade) {
            return account;
        }
        if accounts.len() == accounts.capacity() {
            accounts.retain(|_, account| account.strong_count() > 0);
        }
        let account = Arc::new(IdentityAccount {
            own: POOL_SIZES.map(|size| Arc::new(Semaphore::new(size / 2))),
            shared: self.pools.clone(),
        });
        accounts.insert(identity.clone(), Arc::downgrade(&account));
        account
    }
}

impl IdentityAccount {
    fn semaphores(&self, pool: SharedPool) -> [Arc<Semaphore>; 2] {
        [&self.own, &self.shared].map(|pools| Arc::clone(&pools[pool as usize]))
    }

    /// Takes `units` from a pool if they are available now.
    pub(super) fn try_charge(self: &Arc<Self>, pool: SharedPool, units: u32) -> Option<PoolCharge> {
        let [own, shared] = self.semaphores(pool);
        let own = own.try_acquire_many_owned(units).ok()?;
        Some(PoolCharge {
            permits: [own, shared.try_acquire_many_owned(units).ok()?],
            _account: Arc::clone(self),
        })
    }

    /// Waits in FIFO order until `units` are available, and takes them. Cancel safe.
    pub(super) async fn charge(self: &Arc<Self>, pool: SharedPool, units: u32) -> PoolCharge {
        let [own, shared] = self.semaphores(pool);
        PoolCharge {
            permits: [acquire(own, units).await, acquire(shared, units).await],
            _account: Arc::clone(self),
        }
    }
}

impl PoolCharge {
    pub(super) fn units(&self) -> usize {
        self.permits[0].num_permits()
    }
}

/// Acquires `units` permits from one of the server's semaphores. Cancel safe.
pub(super) async fn acquire(semaphore: Arc<Semaphore>, units: u32) -> OwnedSemaphorePermit {
    let permit = semaphore.acquire_many_owned(units).await;
    permit.expect("the server never closes its semaphores")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_identity_has_more_than_half_of_the_object_connections() {
        let budget = ServerBudget::default();
        let connect = |uid, count| {
            let account = budget.account(&Identity::unix(uid));
            account.try_charge(SharedPool::Connections, count)
        };
        let half = u32::try_from(SESSIONS_MAX).expect("it fits");
        let first = connect(1, half).expect("half is allowed");
        assert!(connect(1, 1).is_none(), "the identity's share is exhausted");
        let _second = connect(2, half).expect("the other half is free");
        assert!(connect(3, 1).is_none(), "the server is full");
        drop(first);
        assert!(connect(3, 1).is_some());
    }
}
