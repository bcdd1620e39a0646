//! Acquisition of a named lock or semaphore over the current process's connection.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use rm_core::id::ResourceKey;
use rm_core::runtime::AcquireError;
use rm_node::Client;
use rm_process::Unpoisoned as _;
use rm_rwlock::{OwnedReadGuard, OwnedWriteGuard, RwLock};
use rm_types::semaphore::OwnedPermit;

use crate::connection::{LazyClient, ProcessConnection};

/// A lock or semaphore. Unlike the library's handles, it stays usable after a `fork`.
pub(crate) struct NamedResource {
    pub(crate) client: Arc<LazyClient>,
    pub(crate) name: ResourceKey,
    /// The handle of a read-write lock, and the connection to which the handle belongs.
    handle: Mutex<Option<(RwLock, Weak<ProcessConnection>)>>,
}

/// The mode or the amount of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestedAccess {
    Read,
    Write,
    Units { units: u64, total: u64 },
}

/// The library's guard for a [`RequestedAccess`].
pub(crate) enum GrantedAccess {
    Read(OwnedReadGuard),
    Write(OwnedWriteGuard),
    Units(OwnedPermit),
}

impl NamedResource {
    pub(crate) fn new(client: &Arc<LazyClient>, name: ResourceKey) -> Arc<Self> {
        let (client, handle) = (Arc::clone(client), Mutex::default());
        Arc::new(Self {
            client,
            name,
            handle,
        })
    }

    /// Acquires a read-write lock that was used before, if its credit is cached.
    pub(crate) fn try_cached(
        &self,
        access: RequestedAccess,
    ) -> Option<(GrantedAccess, Arc<ProcessConnection>)> {
        let handle = self.handle.lock().unpoisoned();
        let (lock, connection) = handle.as_ref()?;
        let connection = connection.upgrade()?;
        connection.connected().filter(|it| it.caches)?;
        let granted = match access {
            RequestedAccess::Read => GrantedAccess::Read(lock.try_read_cached_owned()?),
            RequestedAccess::Write => GrantedAccess::Write(lock.try_write_cached_owned()?),
            RequestedAccess::Units { .. } => return None,
        };
        Some((granted, connection))
    }

    /// Acquires the resource through `client`, which belongs to `connection`. With a zero timeout,
    /// the request asks the server but does not wait for holders.
    pub(crate) async fn acquire(
        &self,
        connection: &Arc<ProcessConnection>,
        client: &Client,
        access: RequestedAccess,
        timeout: Option<Duration>,
        label: Option<String>,
    ) -> Result<GrantedAccess, AcquireError> {
        // The request types have the same methods, but no common trait.
        macro_rules! granted {
            ($waiting:expr, $trying:expr) => {{
                let request = match timeout {
                    None => $waiting,
                    Some(Duration::ZERO) => $trying,
                    Some(timeout) => $waiting.timeout(timeout),
                };
                match label {
                    Some(label) => request.label(label).await?,
                    None => request.await?,
                }
            }};
        }
        Ok(match access {
            RequestedAccess::Read => {
                let lock = self.rw_lock(connection, client);
                GrantedAccess::Read(granted!(lock.read_owned(), lock.try_read_owned()))
            }
            RequestedAccess::Write => {
                let lock = self.rw_lock(connection, client);
                GrantedAccess::Write(granted!(lock.write_owned(), lock.try_write_owned()))
            }
            RequestedAccess::Units { units, total } => {
                let semaphore = client.semaphore(self.name.as_bytes(), total);
                GrantedAccess::Units(granted!(
                    semaphore.acquire_owned(units),
                    semaphore.try_acquire_owned(units)
                ))
            }
        })
    }

    /// Looks up the lock's handle, and keeps it for [`try_cached`](Self::try_cached).
    fn rw_lock(&self, connection: &Arc<ProcessConnection>, client: &Client) -> RwLock {
        let lock = client.rw_lock(self.name.as_bytes());
        *self.handle.lock().unpoisoned() = Some((lock.clone(), Arc::downgrade(connection)));
        lock
    }
}
