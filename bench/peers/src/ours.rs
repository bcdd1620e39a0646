//! The benchmark client for this project's lock service: a TCP client of `rmd`. Releasing a lock is
//! a local operation, because the client keeps the lock's credit cached.

use rm_net::{Client, ClientBuilder};
use rm_rwlock::{ReadGuard, RwLock, WriteGuard};

use crate::peer::{Mode, Peer, failed};

/// Returns a builder for a client of `address`, which is created as the README does.
pub(crate) fn builder(address: &str) -> ClientBuilder {
    Client::from_env().endpoint(address)
}

/// A client with its own session and cache.
#[derive(Debug)]
pub(crate) struct Ours {
    client: Client,
}

/// A guard of either mode.
#[derive(Debug)]
pub(crate) enum Guard<'l> {
    Read(ReadGuard<'l>),
    Write(WriteGuard<'l>),
}

impl Ours {
    pub(crate) async fn connect(address: &str) -> Result<Self, String> {
        Self::of(builder(address)).await
    }

    pub(crate) async fn of(builder: ClientBuilder) -> Result<Self, String> {
        let client = builder.await.map_err(failed("rmd"))?;
        Ok(Self { client })
    }

    /// Returns the number of members in the client's view of the cluster.
    pub(crate) fn members(&self) -> usize {
        let view = self.client.domain().view();
        view.map_or(0, |view| view.members().len())
    }
}

impl Peer for Ours {
    type Lock = RwLock;
    type Guard<'l> = Guard<'l>;

    fn lock(&self, name: &str) -> RwLock {
        self.client.rw_lock(name)
    }

    async fn acquire<'l>(&self, lock: &'l RwLock, mode: Mode) -> Result<Guard<'l>, String> {
        match mode {
            Mode::Read => lock.read().await.map(Guard::Read),
            Mode::Write => lock.write().await.map(Guard::Write),
        }
        .map_err(failed("rmd"))
    }

    async fn release(&self, guard: Self::Guard<'_>) -> Result<(), String> {
        // Dropping the guard releases the lock.
        match guard {
            Guard::Read(guard) => drop(guard),
            Guard::Write(guard) => drop(guard),
        }
        Ok(())
    }
}
