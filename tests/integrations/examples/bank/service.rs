//! A bank with transfers, a balance cache and a leader that pays interest.
//!
//! Each process has one [`Bank`]. It receives its locks and its store from the caller and spawns no
//! tasks, so the same code runs in production and in a model.

use std::collections::HashMap;
use std::error::Error;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rm_net::framework::runtime::Domain;
use rm_net::{OwnedWriteGuard, RwLock};
use tokio::time::sleep;

pub(crate) type Result<T = ()> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The name of a row in the store, and of the lock that protects the row.
pub(crate) type Key = &'static str;

/// All accounts, in the order in which they must be locked.
pub(crate) const ACCOUNTS: [Key; 2] = ["ann", "ben"];
/// The last day for which interest was paid. The holder of this row's lock is the leader.
pub(crate) const PAID_UNTIL: Key = "paid-until";
/// The flat amount that each account earns per day.
pub(crate) const DAILY_INTEREST: i64 = 1;

pub(crate) const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often the leader checks whether interest is due.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// A database that keeps the highest fencing token of each row as its high-water mark.
pub(crate) trait Store: Send + Sync {
    /// Returns the current day according to the database's clock.
    fn today(&self) -> impl Future<Output = Result<i64>> + Send;

    /// Returns a row's value and raises its mark, so that no earlier holder can change the value.
    ///
    /// Readers raise the mark too, because they cache the value. This cannot lock out another
    /// reader, since only `commit` rejects tokens.
    fn load(&self, key: Key, token: u64) -> impl Future<Output = Result<i64>> + Send;

    /// Applies all writes atomically, or none if any token is below the mark of its row.
    fn commit(&self, writes: &[Write]) -> impl Future<Output = Result> + Send;
}

/// A new value for a row, with the fencing token of the row's lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Write {
    pub(crate) key: Key,
    pub(crate) value: i64,
    pub(crate) token: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Transfer {
    pub(crate) from: Key,
    pub(crate) to: Key,
    pub(crate) amount: i64,
}

/// A balance, with the token of the read lock under which it was loaded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cached {
    pub(crate) balance: i64,
    pub(crate) token: u64,
}

/// The state of one process.
pub(crate) struct Bank<S> {
    pub(crate) locks: Domain,
    pub(crate) store: S,
    cache: Mutex<HashMap<Key, Cached>>,
}

impl<S: Store> Bank<S> {
    pub(crate) fn new(locks: &Domain, store: S) -> Self {
        Self {
            locks: locks.clone(),
            store,
            cache: Mutex::default(),
        }
    }

    /// Moves money between two accounts, completely or not at all.
    pub(crate) async fn transfer(&self, transfer: Transfer) -> Result {
        if transfer.from == transfer.to || transfer.amount <= 0 {
            return Err("a transfer needs two accounts and a positive amount".into());
        }
        let (from, to) = self.lock_both(transfer.from, transfer.to).await?;
        let debit = self
            .prepare(transfer.from, -transfer.amount, from.fence())
            .await?;
        let credit = self
            .prepare(transfer.to, transfer.amount, to.fence())
            .await?;
        self.store.commit(&[debit, credit]).await
    }

    /// Returns an account's balance, from the cache if it is current.
    pub(crate) async fn balance(&self, account: Key) -> Result<i64> {
        let lock = RwLock::new(&self.locks, account);
        let reader = lock.read().timeout(LOCK_TIMEOUT).await?;

        // Every writer raises the token, so an equal token proves that the balance is unchanged.
        let token = reader.fence();
        if let Some(cached) = self.cache().get(account)
            && cached.token == token
        {
            return Ok(cached.balance);
        }
        let balance = self.store.load(account, token).await?;
        self.cache().insert(account, Cached { balance, token });
        Ok(balance)
    }

    /// Competes for leadership, and pays interest while leading, until `stop` completes.
    pub(crate) async fn campaign(&self, stop: impl Future<Output = ()>) {
        let mut stop = pin!(stop);
        loop {
            tokio::select! {
                biased;
                () = &mut stop => return,
                // A real service would log the error.
                _error = self.lead() => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Waits to become the leader, and then leads until the lock is lost or a payment fails.
    async fn lead(&self) -> Result {
        let leader = RwLock::new(&self.locks, PAID_UNTIL).write_owned().await?;
        loop {
            self.pay_interest(leader.fence()).await?;
            tokio::select! {
                biased;
                reason = leader.lost() => return Err(reason.into()),
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    /// Pays the interest that is due. The store rejects the payment if a later leader has started.
    pub(crate) async fn pay_interest(&self, term: u64) -> Result {
        let today = self.store.today().await?;
        let days = today - self.store.load(PAID_UNTIL, term).await?;
        if days <= 0 {
            return Ok(());
        }
        let mut guards = Vec::new();
        let mut writes = vec![Write {
            key: PAID_UNTIL,
            value: today,
            token: term,
        }];
        for account in ACCOUNTS {
            let guard = self.lock(account).await?;
            writes.push(
                self.prepare(account, days * DAILY_INTEREST, guard.fence())
                    .await?,
            );
            guards.push(guard);
        }
        self.store.commit(&writes).await
    }

    /// Loads a balance, and returns the write that adds `amount` to it.
    pub(crate) async fn prepare(&self, account: Key, amount: i64, token: u64) -> Result<Write> {
        match self.store.load(account, token).await?.checked_add(amount) {
            Some(value) if value >= 0 => Ok(Write {
                key: account,
                value,
                token,
            }),
            _ => Err(format!("the balance of {account} cannot change by {amount}").into()),
        }
    }

    /// Locks two accounts in alphabetical order, so that opposite transfers cannot deadlock.
    pub(crate) async fn lock_both(
        &self,
        a: Key,
        b: Key,
    ) -> Result<(OwnedWriteGuard, OwnedWriteGuard)> {
        let first = self.lock(a.min(b)).await?;
        let second = self.lock(a.max(b)).await?;
        Ok(if a < b {
            (first, second)
        } else {
            (second, first)
        })
    }

    pub(crate) async fn lock(&self, account: Key) -> Result<OwnedWriteGuard> {
        Ok(RwLock::new(&self.locks, account)
            .write_owned()
            .timeout(LOCK_TIMEOUT)
            .await?)
    }

    pub(crate) fn cache(&self) -> MutexGuard<'_, HashMap<Key, Cached>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
