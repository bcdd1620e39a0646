//! The `RwLock` of the crate `distkit`, which keeps its state in Redis.
//!
//! The lock has the crate's default options. A blocked client polls every 50 ms, and a waiting
//! writer blocks new readers. Each guard has a task that renews its TTL.
//!
//! A handle is one owner, so two tasks that share a handle do not exclude each other. A client uses
//! one connection for all its handles.

use std::sync::Arc;

use distkit::DistkitRedisKey;
use distkit::lock::{LockGuardState, LockOptions, RwLock, RwLockReadGuard, RwLockWriteGuard};
use redis::aio::{ConnectionManager, ConnectionManagerConfig};

use crate::peer::{Mode, Peer, failed};

/// A client of the lock.
#[derive(Debug)]
pub(crate) struct Distkit {
    connection: ConnectionManager,
}

/// A held lock.
#[derive(Debug)]
pub(crate) enum Guard {
    Read(RwLockReadGuard),
    Write(RwLockWriteGuard),
}

impl Distkit {
    /// Connects to a loopback port, with the settings of the other Redis clients.
    pub(crate) async fn connect(port: u16) -> Result<Self, String> {
        let config = ConnectionManagerConfig::new().set_response_timeout(None);
        let connection = ConnectionManager::new_with_config(crate::redis::open(port)?, config);
        let connection = connection.await.map_err(failed("redis"))?;
        Ok(Self { connection })
    }
}

impl Peer for Distkit {
    type Lock = Arc<RwLock>;
    type Guard<'l> = Guard;

    fn lock(&self, name: &str) -> Arc<RwLock> {
        let key = DistkitRedisKey::new(name.to_owned());
        let key = key.expect("a workload's names are short and have no colon");
        RwLock::new(LockOptions::new(key, self.connection.clone()))
    }

    async fn acquire(&self, lock: &Arc<RwLock>, mode: Mode) -> Result<Guard, String> {
        let guard = match mode {
            Mode::Read => lock.read().await.map(Guard::Read),
            Mode::Write => lock.write().await.map(Guard::Write),
        };
        guard.map_err(failed("distkit"))
    }

    async fn release(&self, guard: Self::Guard<'_>) -> Result<(), String> {
        let state = match guard {
            Guard::Read(guard) => guard.release().await,
            Guard::Write(guard) => guard.release().await,
        };
        match state.map_err(failed("distkit"))? {
            LockGuardState::Released => Ok(()),
            LockGuardState::Acquired | LockGuardState::Lost => {
                Err("distkit: the lock was lost before its release".into())
            }
        }
    }
}
