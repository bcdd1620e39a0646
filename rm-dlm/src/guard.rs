//! Guards: the right to use a lock in some mode, until dropped or lost.

use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::Arc;

use rm_core::error::LostReason;
use rm_core::id::{ResourceKey, TypeId};
use rm_core::runtime::{
    Acquire, AcquireError, Ask, Fenced, Handle, Held, Patience, Resource, ResourceRef, Waiter,
};
use rm_core::value::{Value, WriteError};
use rm_types::request::{Outcome, sealed::Sealed};
use thiserror::Error;

use crate::convert::Convert;
use crate::credit::{DlmType, Level, Shares};
use crate::mode::Mode;

/// A guard that goes on in its mode: it could not become weaker.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ReduceError {
    /// The other mode has rights that this one has not.
    #[error("{to} is not weaker than {from}: ask for it by `convert`")]
    NotWeaker {
        /// The guard's mode.
        from: Mode,
        /// The mode that was named.
        to: Mode,
    },
    /// To keep out another kind of holders from here on takes a fencing token, and there is none at the moment: the server does
    /// not answer, or this node is closing.
    #[error(
        "not at once: the server does not answer, or this node is closing; `convert` waits for it, and NL and CR are had at once"
    )]
    NotNow,
    /// The guard was lost.
    #[error("the guard was lost: {0}")]
    Lost(LostReason),
}

/// The right to use a lock in some mode; `R` is how it refers to the lock.
///
/// Dropping it gives the right back: synchronously, without fail, without a runtime. The credit stays cached.
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock"]
pub struct Guard<R: ResourceRef<DlmType>> {
    held: Held<DlmType, R>,
    mode: Mode,
}

impl<R: ResourceRef<DlmType>> Fenced for Guard<R> {
    fn fencing(&self) -> (TypeId, &ResourceKey, u64) {
        self.held.fencing()
    }
}

/// A guard that borrows the lock's handle.
pub type GuardRef<'a> = Guard<&'a Resource<DlmType>>;
/// A guard with a handle of its own.
pub type OwnedGuard = Guard<Handle<DlmType>>;

impl<R: ResourceRef<DlmType>> Guard<R> {
    pub(crate) const fn new(held: Held<DlmType, R>, mode: Mode) -> Self {
        Self { held, mode }
    }

    /// The mode in which the lock is held.
    #[must_use]
    pub const fn mode(&self) -> Mode {
        self.mode
    }

    /// Asks that its mode become `to`, without letting go of anything meanwhile: set how long it may wait, then await it.
    ///
    /// It goes before new requests. Cancel safe: dropping the future withdraws it ([`Convert`] has the one exception).
    ///
    /// # Errors
    /// [`AcquireError::WouldDeadlock`], at once, where another guard converts too and each waits for the other: drop one
    /// of them, or [`reduce`](Self::reduce) it, and ask again. [`AcquireError::SessionLost`] where the guard was lost. After any
    /// other error it is as it was.
    pub fn convert(&mut self, to: Mode) -> Convert<'_, R> {
        let level = to.level(self.held.resource().capital());
        Convert::new(self.held.convert(level), &mut self.mode, to)
    }

    /// Asks that its mode become `to`, if nobody is in the way. As [`convert`](Self::convert).
    ///
    /// # Errors
    /// [`AcquireError::Busy`] where somebody is in the way, and those of [`convert`](Self::convert).
    pub fn try_convert(&mut self, to: Mode) -> Convert<'_, R> {
        self.convert(to).at_once()
    }

    /// Goes on in a weaker mode, and lets others in. At once; it sends nothing that anybody waits for.
    ///
    /// # Errors
    /// [`ReduceError`]: it goes on in its mode.
    pub fn reduce(&mut self, to: Mode) -> Result<(), ReduceError> {
        let from = self.mode;
        if !from.includes(to) {
            return Err(ReduceError::NotWeaker { from, to });
        }
        if to.colour().is_none() || from == to {
            let keep = to.shares(self.held.resource().capital());
            self.held.reduce(&keep);
            self.mode = to;
            return Ok(());
        }
        // What stays of B has the kind of the new mode, which is a conversion that no other holder is in the way of.
        let mut convert = self.try_convert(to);
        let mut cx = Context::from_waker(Waker::noop());
        match Pin::new(&mut convert).poll(&mut cx) {
            Poll::Ready(Ok(())) => Ok(()),
            Poll::Ready(Err(AcquireError::SessionLost(why))) => Err(ReduceError::Lost(why)),
            Poll::Ready(Err(_)) | Poll::Pending => Err(ReduceError::NotNow),
        }
    }

    /// The value block, as the last writer left it; `None`: none was written. Sends nothing: it came with the credit.
    ///
    /// It is *doubtful* ([`Value::is_doubtful`]) where one who may have written later was lost.
    ///
    /// # Errors
    /// [`AcquireError::BadRequest`] in NL and CR, beside which others write: [`read_value`](Self::read_value) asks for it.
    /// [`AcquireError::SessionLost`] where the guard was lost.
    pub fn value(&self) -> Result<Option<Arc<Value>>, AcquireError> {
        if !self.mode.reads_value() {
            return Err(AcquireError::BadRequest {
                why: "NL and CR do not keep writers out: ask by `read_value`",
            });
        }
        self.held.value().map_err(AcquireError::SessionLost)
    }

    /// The value block, in any mode. In NL and CR it asks the cluster, and waits for no writer: beside one it is what that one
    /// wrote last.
    ///
    /// It is *doubtful* where that is not told: another request waits for the writer too, or the value has more than 1,024 bytes
    /// and its writer is at another node.
    ///
    /// Cancel safe: dropping the future changes nothing.
    ///
    /// # Errors
    /// Those of a `try`, but for [`AcquireError::Busy`].
    pub async fn read_value(&self) -> Result<Option<Arc<Value>>, AcquireError> {
        if self.mode.reads_value() {
            return self.value();
        }
        // Beside readers and beside concurrent writers, neither of which write the value.
        for mode in [Mode::Pr, Mode::Cw] {
            let holders = match self.look(mode).await {
                Err(AcquireError::Busy { holders }) => holders,
                // Who may only read cannot look beside concurrent writers.
                Err(AcquireError::NotAllowed { .. }) if mode == Mode::Cw => break,
                looked => return looked,
            };
            // Of two writers one has let go meanwhile.
            let told = holders.into_iter().filter_map(|holder| holder.value);
            if let Some(value) = told.max_by_key(|value| value.version) {
                let is_written = *value != Value::not_written();
                return Ok(is_written.then_some(value));
            }
        }
        self.held.known_value().map_err(AcquireError::SessionLost)
    }

    /// Reads the value with a share of B, of the kind that a mode has.
    async fn look(&self, mode: Mode) -> Result<Option<Arc<Value>>, AcquireError> {
        let any = Level::new(Shares { a: 0, b: 1 }, mode.colour());
        let resource: &Resource<DlmType> = self.held.resource();
        let look = Acquire::new(resource, Ask::new(any).patience(Patience::Try)).await?;
        look.value().map_err(AcquireError::SessionLost)
    }

    /// Writes the value block, for all who hold after this guard. Sends nothing: it goes where the credit goes. Where this guard
    /// or its node is lost before that, the value that others read is doubtful.
    ///
    /// # Errors
    /// [`WriteError::NotExclusive`] in other modes than PW and EX, and others. Then nothing was written.
    pub fn set_value(&self, bytes: impl AsRef<[u8]>) -> Result<(), WriteError> {
        self.held.set_value(bytes)
    }

    /// Makes the value block *doubtful* for all who read it, until the next write: for a holder who cannot say what should stand
    /// there.
    ///
    /// # Errors
    /// [`WriteError::NotExclusive`] in other modes than PW and EX, and others. Then nothing changed.
    pub fn doubt_value(&self) -> Result<(), WriteError> {
        self.held.doubt_value()
    }

    /// The fencing token, never zero: larger than that of every conflicting hold that ended before this one
    /// began. That of PW and EX is odd.
    #[must_use]
    pub const fn fence(&self) -> u64 {
        self.held.fence()
    }

    /// Returns whether the guard may still be used, by this node's clock at this moment. Once it may not, it never may again.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.held.is_valid()
    }

    /// The time for which it may still be used if its lease is not extended; zero once it was lost; `None` where no
    /// lease bounds it, at the root's own process.
    #[must_use]
    pub fn valid_for(&self) -> Option<Duration> {
        self.held.valid_for()
    }

    /// Returns whether somebody waits because of this guard, as far as this node knows.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.held.is_wanted()
    }

    /// Waits until somebody waits because of this guard, and says who and in which mode: the *blocking notice* of the
    /// classic managers. Each is told once; the next call waits for the next.
    ///
    /// Cancel safe: dropping the future loses no notice.
    ///
    /// # Errors
    /// Why it was lost, if it is.
    pub async fn wanted(&self) -> Result<Waiter, LostReason> {
        self.held.wanted().await
    }

    /// Waits until it is lost, and says why. Never ends while it is valid.
    ///
    /// Cancel safe: dropping the future changes nothing.
    pub async fn lost(&self) -> LostReason {
        self.held.lost().await
    }
}

impl<R: ResourceRef<DlmType>> Sealed for Guard<R> {}

impl<R: ResourceRef<DlmType>> Outcome<DlmType, R> for Guard<R> {
    fn granted(held: Held<DlmType, R>, ask: Level) -> Result<Self, AcquireError> {
        let capital = held.resource().capital();
        let mode = Mode::of(&ask, capital);
        Ok(Self::new(held, mode.unwrap_or_default()))
    }
}
