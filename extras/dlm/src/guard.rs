//! Lock guards. A guard holds a lock in one mode until the guard is dropped or the lock is lost.

use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use std::sync::Arc;

use rm_core::error::LostReason;
use rm_core::id::{ResourceKey, TypeId};
use rm_core::owner::Precedence;
use rm_core::runtime::{
    Acquire, AcquireError, Ask, Fenced, Handle, Held, Resource, ResourceRef, WaitMode,
};
use rm_core::value::{Value, WriteError};
use rm_types::request::{Outcome, sealed::Sealed};
use thiserror::Error;

use crate::credit::{DlmType, Level, Shares};
use crate::mode::Mode;

/// An error from [`Guard::reduce`]. The guard keeps its current mode.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ReduceError {
    /// The requested mode has rights that the current mode lacks.
    #[error("{to} is not weaker than {from}; use `convert` instead")]
    NotWeaker {
        /// The guard's current mode.
        from: Mode,
        /// The requested mode.
        to: Mode,
    },
    /// Downgrading to CW or PR requires a new fencing token. No token is available because the
    /// server is unresponsive or this node is shutting down.
    #[error(
        "cannot reduce the mode immediately: the server is unresponsive or this node is \
         shutting down; use `convert` to wait, or reduce to NL or CR"
    )]
    NotNow,
    /// The guard was lost.
    #[error("the guard was lost: {0}")]
    Lost(LostReason),
}

/// A guard that holds a six-mode lock. `R` is a borrowed or owned reference to the lock.
///
/// Dropping the guard releases the lock. The release is synchronous, cannot fail and needs no
/// runtime. The credit stays cached on this node.
///
/// # Examples
///
/// ```
/// use rm_net::dlm::Mode;
///
/// # rm_net::framework::runtime::block_on(async {
/// let client = rm_net::Client::in_process();
/// let lock = client.dlm_lock("catalog");
/// let mut guard = lock.lock(Mode::Pr).await?;
/// guard.convert(Mode::Ex).await?;
/// assert_eq!(guard.mode(), Mode::Ex);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock"]
pub struct Guard<R: ResourceRef<DlmType>> {
    pub(crate) held: Held<DlmType, R>,
    mode: Mode,
}

impl<R: ResourceRef<DlmType>> Fenced for Guard<R> {
    fn fencing(&self) -> (TypeId, &ResourceKey, u64) {
        self.held.fencing()
    }
}

/// A request to convert a guard to another mode. If it is dropped after a conversion between PR and
/// CW was granted, the guard keeps the new mode.
pub type Convert<'a, R> = rm_types::lock::Convert<'a, DlmType, R, Mode>;

/// A guard that borrows the lock's handle.
pub type GuardRef<'a> = Guard<&'a Resource<DlmType>>;
/// A guard that owns a handle to the lock.
pub type OwnedGuard = Guard<Handle<DlmType>>;

impl<R: ResourceRef<DlmType>> Guard<R> {
    pub(crate) const fn new(held: Held<DlmType, R>, mode: Mode) -> Self {
        Self { held, mode }
    }

    /// Replaces the label that diagnostics show for the holder.
    pub(crate) fn set_label(&mut self, label: &str) {
        self.held.set_label(label);
    }

    /// Keeps only `shares`, and reports `mode` from now on.
    pub(crate) fn reduce_to_shares(&mut self, shares: &Shares, mode: Mode) {
        self.held.reduce(shares);
        self.mode = mode;
    }

    /// Returns the mode in which the lock is held.
    #[must_use]
    pub const fn mode(&self) -> Mode {
        self.mode
    }

    /// Converts the guard to mode `to` without releasing the lock. Set an optional timeout on the
    /// returned future, then await it.
    ///
    /// The conversion waits behind older requests, unless they wait for this guard. This method is
    /// cancel safe: dropping the future cancels the conversion. See [`Convert`] for one exception.
    ///
    /// # Errors
    ///
    /// Fails immediately with [`AcquireError::WouldDeadlock`] if this conversion and another
    /// guard's conversion block each other. Drop or [`reduce`](Self::reduce) one of the guards and
    /// retry.
    ///
    /// Returns [`AcquireError::SessionLost`] if the guard was lost. After any other error, the
    /// guard is unchanged.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::dlm::Mode;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.dlm_lock("catalog");
    /// let mut guard = lock.lock(Mode::Pr).await?;
    /// guard.convert(Mode::Pw).await?;
    /// assert_eq!(guard.mode(), Mode::Pw);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn convert(&mut self, to: Mode) -> Convert<'_, R> {
        self.start_conversion(to, WaitMode::Forever)
    }

    /// Converts the guard to mode `to` if nothing blocks the conversion. See
    /// [`convert`](Self::convert).
    ///
    /// # Errors
    ///
    /// Returns [`AcquireError::Busy`] if the conversion is blocked. The other errors are the same
    /// as for [`convert`](Self::convert).
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::dlm::Mode;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.dlm_lock("catalog");
    /// let mut guard = lock.lock(Mode::Pr).await?;
    /// let reader = lock.lock(Mode::Pr).await?;
    /// assert!(guard.try_convert(Mode::Pw).await.is_err());
    /// assert_eq!(guard.mode(), Mode::Pr);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_convert(&mut self, to: Mode) -> Convert<'_, R> {
        self.start_conversion(to, WaitMode::Try)
    }

    #[track_caller]
    fn start_conversion(&mut self, to: Mode, wait_mode: WaitMode) -> Convert<'_, R> {
        let [from, level] = [self.mode, to].map(|mode| mode.level(self.held.resource().capital()));
        Convert::new(
            &mut self.held,
            (&mut self.mode, &from),
            (Ok(to), level),
            wait_mode,
        )
    }

    /// Downgrades the guard to a weaker mode, which may unblock other requests. Returns
    /// immediately, without a network round trip.
    ///
    /// # Errors
    ///
    /// Returns a [`ReduceError`] and leaves the mode unchanged if `to` is not weaker, no fencing
    /// token is available, or the guard was lost.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::dlm::Mode;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.dlm_lock("catalog");
    /// let mut guard = lock.lock(Mode::Ex).await?;
    /// guard.reduce(Mode::Pr)?;
    /// assert!(lock.try_lock(Mode::Pr).await.is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn reduce(&mut self, to: Mode) -> Result<(), ReduceError> {
        let from = self.mode;
        if !from.includes(to) {
            return Err(ReduceError::NotWeaker { from, to });
        }
        if to.compatibility_class().is_none() || from == to {
            let keep = to.shares(self.held.resource().capital());
            self.held.reduce(&keep);
            self.mode = to;
            return Ok(());
        }
        // In CW and PR, the guard keeps one share of the second credit pool (B), which must be
        // tagged with the new mode's compatibility class. Changing the tag takes a conversion, but
        // no other holder can block it.
        let mut convert = self.try_convert(to).precedence(Precedence::First);
        let mut cx = Context::from_waker(Waker::noop());
        match Pin::new(&mut convert).poll(&mut cx) {
            Poll::Ready(Ok(())) => Ok(()),
            Poll::Ready(Err(AcquireError::SessionLost(why))) => Err(ReduceError::Lost(why)),
            Poll::Ready(Err(_)) | Poll::Pending => Err(ReduceError::NotNow),
        }
    }

    /// Returns the lock's value block (a small byte string stored with the lock), or `None` if it
    /// was never written. Sends no message, because the value arrives with the credit.
    ///
    /// The value is *possibly stale* ([`Value::may_be_stale`]) if a holder that may have written a
    /// newer value was lost.
    ///
    /// # Errors
    ///
    /// Returns [`AcquireError::BadRequest`] in the NL and CR modes, because another holder may be
    /// writing the value. Use [`read_value`](Self::read_value) in those modes. Returns
    /// [`AcquireError::SessionLost`] if the guard was lost.
    pub fn value(&self) -> Result<Option<Arc<Value>>, AcquireError> {
        if !self.mode.reads_value() {
            return Err(AcquireError::BadRequest {
                why: "cannot use `value` in NL or CR, which allow concurrent writers; use `read_value`",
            });
        }
        self.held.value().map_err(AcquireError::SessionLost)
    }

    /// Reads the value block in any mode.
    ///
    /// In NL and CR, this method queries the cluster without waiting for writers. If a writer holds
    /// the lock, the result is that writer's latest value.
    ///
    /// The result is marked *possibly stale* if a writer holds the lock and its value cannot be
    /// fetched. This happens if another request is also waiting for the writer, or if the writer is
    /// on another node and the value exceeds 1,024 bytes.
    ///
    /// This method is cancel safe: dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`DlmLock::try_lock`](crate::DlmLock::try_lock), except
    /// [`AcquireError::Busy`].
    pub async fn read_value(&self) -> Result<Option<Arc<Value>>, AcquireError> {
        if self.mode.reads_value() {
            return self.value();
        }
        // Briefly acquire PR or, failing that, CW, because other holders may be using either mode.
        // No holder can write the value while one of these modes is held.
        for mode in [Mode::Pr, Mode::Cw] {
            let holders = match self.peek_value(mode).await {
                Err(AcquireError::Busy { holders }) => holders,
                // A caller with read-only permission cannot request CW.
                Err(AcquireError::NotAllowed { .. }) if mode == Mode::Cw => break,
                looked => return looked,
            };
            // If two writers are reported as holders, one of them has since released the lock, so
            // use the newer value.
            let told = holders.into_iter().filter_map(|holder| holder.value);
            if let Some(value) = told.max_by_key(|value| value.version) {
                let is_written = *value != Value::not_written();
                return Ok(is_written.then_some(value));
            }
        }
        self.held.known_value().map_err(AcquireError::SessionLost)
    }

    /// Reads the value block by briefly acquiring just enough extra credit to exclude writers.
    /// `mode` (PR or CW) determines which other holders are compatible with the read.
    async fn peek_value(&self, mode: Mode) -> Result<Option<Arc<Value>>, AcquireError> {
        let any = Level::new(Shares { a: 0, b: 1 }, mode.compatibility_class());
        let resource: &Resource<DlmType> = self.held.resource();
        let look = Acquire::new(resource, Ask::new(any).wait_mode(WaitMode::Try)).await?;
        look.value().map_err(AcquireError::SessionLost)
    }

    /// Writes the value block for subsequent holders.
    ///
    /// Sends no message, because the value travels with the credit. If this guard or its node is
    /// lost before the credit is returned, other holders see a possibly stale value.
    ///
    /// # Errors
    ///
    /// Returns a [`WriteError`], such as [`WriteError::NotExclusive`] if the mode is not PW or EX.
    /// The value is unchanged.
    pub fn set_value(&self, bytes: impl AsRef<[u8]>) -> Result<(), WriteError> {
        self.held.set_value(bytes)
    }

    /// Marks the value block as *possibly stale* until the next write. Use this when the holder
    /// cannot determine the correct value.
    ///
    /// # Errors
    ///
    /// Returns a [`WriteError`], such as [`WriteError::NotExclusive`] if the mode is not PW or EX.
    /// The value is unchanged.
    pub fn mark_value_stale(&self) -> Result<(), WriteError> {
        self.held.mark_value_stale()
    }

    /// Returns the fencing token. The token is nonzero and greater than that of every conflicting
    /// hold that ended before this one began. Tokens for PW and EX are odd.
    ///
    /// A token for NL, CR or CW must not raise a store's high-water mark, because the store would
    /// then reject a valid writer.
    #[must_use]
    pub const fn fence(&self) -> u64 {
        self.held.fence()
    }

    rm_core::guard_methods!(release);
}

impl<R: ResourceRef<DlmType>> Sealed for Guard<R> {}

impl<R: ResourceRef<DlmType>> Outcome<DlmType, R> for Guard<R> {
    fn granted(held: Held<DlmType, R>, ask: Level) -> Result<Self, AcquireError> {
        let capital = held.resource().capital();
        let mode = Mode::of(&ask, capital);
        Ok(Self::new(held, mode.unwrap_or_default()))
    }
}
