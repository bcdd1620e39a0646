//! Acquisition of a named lock or semaphore over the current process's connection.

use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use rm_core::id::ResourceKey;
use rm_core::modes::DeclaredType;
use rm_core::runtime::{AcquireError, Domain, WaitMode};
use rm_dlm::DlmType;
use rm_node::internal::any_lock::AnyMode;
use rm_process::Unpoisoned as _;
use rm_rwlock::{LockMode, RwLock};
use rm_types::{Lock, PathLock, Semaphore};

use crate::connection::{LazyClient, ProcessConnection};
use crate::granted::GrantedAccess;
use crate::local::LocalSession;
use crate::typed::{TypedHold, TypedLockType as _};

/// A lock or semaphore. Unlike the library's handles, it stays usable after a `fork`.
pub(crate) struct NamedResource {
    pub(crate) client: Arc<LazyClient>,
    pub(crate) name: ResourceKey,
    /// The handle of a read-write lock, and the connection to which the handle belongs.
    handle: Mutex<Option<(RwLock, Weak<ProcessConnection>)>>,
}

/// The mode or the amount of a request.
#[derive(Clone, Copy)]
pub(crate) enum RequestedAccess {
    Mode(AnyMode),
    Units { units: u64, total: u64 },
}

impl RequestedAccess {
    pub(crate) const fn rw_lock(mode: LockMode) -> Self {
        Self::Mode(AnyMode::ReadWrite(mode))
    }
}

impl fmt::Display for RequestedAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mode(mode) => f.write_str(mode.name()),
            Self::Units { units, total } => write!(f, "{units} of {total} units"),
        }
    }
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
        let client = connection.connected()?;
        if !client.caches || client.backend.local().is_some_and(LocalSession::is_closed) {
            return None;
        }
        let granted = match access {
            RequestedAccess::Mode(AnyMode::ReadWrite(LockMode::Read)) => {
                GrantedAccess::Read(lock.try_read_cached_owned()?)
            }
            RequestedAccess::Mode(AnyMode::ReadWrite(LockMode::Write)) => {
                GrantedAccess::Write(lock.try_write_cached_owned()?)
            }
            RequestedAccess::Mode(_) | RequestedAccess::Units { .. } => return None,
        };
        Some((granted, connection))
    }

    /// Acquires the resource through `domain`, which belongs to `connection`. With a zero timeout,
    /// the request asks the server but does not wait for holders.
    pub(crate) async fn acquire(
        &self,
        connection: &Arc<ProcessConnection>,
        domain: &Domain,
        access: RequestedAccess,
        timeout: Option<Duration>,
        label: Option<&str>,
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
        macro_rules! typed {
            ($lock_type:ty, $mode:expr) => {{
                let lock = Lock::<$lock_type>::of_type(domain, $mode.type_id(), &self.name);
                let level = |capital: &_| Ok(<$lock_type>::level_of($mode, capital));
                let request = |wait_mode| lock.request_owned(wait_mode, level);
                let guard = granted!(request(WaitMode::Forever), request(WaitMode::Try));
                GrantedAccess::Typed(Box::new(TypedHold::new(guard, $mode)))
            }};
        }
        Ok(match access {
            RequestedAccess::Mode(AnyMode::ReadWrite(mode)) => {
                let lock = self.rw_lock(connection, domain);
                match mode {
                    LockMode::Read => {
                        GrantedAccess::Read(granted!(lock.read_owned(), lock.try_read_owned()))
                    }
                    LockMode::Upgradable => GrantedAccess::Upgradable(granted!(
                        lock.upgradable_read_owned(),
                        lock.try_upgradable_read_owned()
                    )),
                    _ => GrantedAccess::Write(granted!(lock.write_owned(), lock.try_write_owned())),
                }
            }
            RequestedAccess::Mode(mode @ AnyMode::SixModes(_)) => typed!(DlmType, mode),
            RequestedAccess::Mode(mode @ AnyMode::Declared(..)) => typed!(DeclaredType, mode),
            RequestedAccess::Mode(AnyMode::Path(mode)) => {
                let lock = PathLock::new(domain, self.name.as_bytes());
                GrantedAccess::Path(match mode {
                    LockMode::Read => granted!(lock.read(), lock.try_read()),
                    _ => granted!(lock.write(), lock.try_write()),
                })
            }
            RequestedAccess::Mode(mode @ AnyMode::Units(_)) => {
                let request = mode.acquire(domain, &self.name, label, timeout, Duration::ZERO);
                GrantedAccess::Other(request.await?)
            }
            RequestedAccess::Units { units, total } => {
                let semaphore = Semaphore::new(domain, self.name.as_bytes(), total);
                GrantedAccess::Other(Box::new(granted!(
                    semaphore.acquire_owned(units),
                    semaphore.try_acquire_owned(units)
                )))
            }
        })
    }

    /// Looks up the lock's handle, and keeps it for [`try_cached`](Self::try_cached).
    fn rw_lock(&self, connection: &Arc<ProcessConnection>, domain: &Domain) -> RwLock {
        let lock = RwLock::new(domain, self.name.as_bytes());
        *self.handle.lock().unpoisoned() = Some((lock.clone(), Arc::downgrade(connection)));
        lock
    }
}
