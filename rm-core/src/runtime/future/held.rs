//! The hold that a granted request produces.

use core::fmt;
use core::ops::Deref;
use core::sync::atomic::{AtomicU32, Ordering};
use core::task::{Context, Poll};
use core::time::Duration;
use std::borrow::Cow;
use std::sync::Arc;

use crate::error::LostReason;
use crate::monitor::{self, Operation, RequestEnd, Sharing};
use crate::primitives::FastPath;
use crate::resource::{ResourceType, describe_mode, reported_mode};
use crate::runtime::error::AcquireError;
use crate::runtime::fast_path::Pass;
use crate::runtime::request::ask::WaitMode;
use crate::runtime::resource::{HoldKey, Resource, ResourceRef};
use crate::time::Time;
use crate::value::{Value, WriteError};

/// A hold: the right to use the requested credit until this value is dropped or the hold is lost.
///
/// Dropping a hold is synchronous, cannot fail and needs no async runtime. The credit stays cached
/// on this node. If a panic drops a hold that may write the resource's value, an existing value is
/// marked as possibly stale.
///
/// In a forked child, the hold is lost with [`LostReason::Inherited`], and dropping it has no
/// effect.
///
/// # Examples
///
/// ```
/// # mod rm_net { pub use rm_core as framework; }
/// use rm_net::framework::resource::ResourceType;
/// use rm_net::framework::runtime::{Held, ResourceRef};
///
/// // Keeps a hold until another request needs it.
/// async fn hold_until_wanted<T: ResourceType, R: ResourceRef<T>>(held: Held<T, R>) {
///     match held.wanted().await {
///         Ok(waiter) => println!("releasing for node {}", waiter.node),
///         Err(reason) => println!("the hold was lost: {reason}"),
///     }
///     drop(held);
/// }
/// ```
#[must_use = "dropping the hold releases it immediately"]
pub struct Held<T: ResourceType, R: Deref<Target = Resource<T>>> {
    pub(in crate::runtime) resource: R,
    pub(in crate::runtime) fence: u64,
    /// Identifies the hold within its resource, either as a fast-path hold or by its slot.
    pub(in crate::runtime) hold_key: HoldKey,
    /// The sequence number of the last waiter notification that this guard reported. Loom does not
    /// need to model this atomic, because it is shared only among users of one hold and nothing
    /// depends on which of them is notified first.
    pub(in crate::runtime) last_notified: AtomicU32,
    /// Whether dropping this value must not release the hold, because the hold was handed over to
    /// the node or merged into another hold. Such a hold is never on the fast path.
    pub(super) is_transferred: bool,
}

impl<T: ResourceType, R: ResourceRef<T>> Held<T, R> {
    #[inline]
    pub(in crate::runtime) const fn new(resource: R, hold_key: HoldKey, fence: u64) -> Self {
        Self {
            resource,
            fence,
            hold_key,
            last_notified: AtomicU32::new(0),
            is_transferred: false,
        }
    }

    /// Recreates a hold that the previous process has had since `since`. The hold keeps `fence`, or
    /// else gets the current token. Returns `None` if the loaded credit does not cover `level`.
    ///
    /// The saved recalls must be delivered only after all holds are restored.
    #[doc(hidden)]
    pub fn restore(
        resource: R,
        level: &T::Level,
        label: &str,
        fence: Option<u64>,
        since: Time,
    ) -> Option<Self> {
        let (hold_key, fence) = resource.restore_hold(level, label, fence, since)?;
        Some(Self::new(resource, hold_key, fence))
    }

    /// Tries to acquire a hold through the given fast path, without locking, sending messages or
    /// waiting.
    ///
    /// [`Acquire`](crate::runtime::Acquire) also tries this first. A future should call
    /// [`Resource::poll_pass`] beforehand, so that other tasks on its thread can run.
    ///
    /// # Errors
    ///
    /// Gives `resource` back if the fast path is unavailable, so that the caller can make a regular
    /// request.
    #[inline(always)]
    pub fn pass(resource: R, path: FastPath) -> Result<Self, R> {
        // For a conflict table, the path alone does not identify a mode.
        if !T::MODE_LEVELS.is_empty() {
            return Err(resource);
        }

        match resource.pass(path) {
            Some((pass, fence)) => Ok(Self::new(resource, HoldKey::FastPath(pass), fence)),
            None => Err(resource),
        }
    }

    /// Like [`pass`](Self::pass), but also works for a mode of a conflict table, given its index.
    #[doc(hidden)]
    #[inline(always)]
    pub fn pass_as(resource: R, path: FastPath, mode: usize) -> Result<Self, R> {
        match resource.pass_as(path, mode) {
            Some((pass, fence)) => Ok(Self::new(resource, HoldKey::FastPath(pass), fence)),
            None => Err(resource),
        }
    }

    /// Acquires `ask` if the credit is cached on this node and no other request is waiting for it.
    /// Uses the fast path `path` if possible. Never sends a message or waits.
    #[inline]
    pub fn try_cached(
        resource: R,
        ask: &T::Level,
        path: Option<FastPath>,
        label: Option<&str>,
    ) -> Option<Self> {
        if let Some(monitor) = monitor::current() {
            let (mode, sharing) = resource.announced_mode(ask);
            monitor.before(resource.key(), Operation::Acquire(&mode, sharing));
        }

        let (hold_key, fence) = resource.take(ask, path, label)?;
        resource.announce_grant(fence);
        Some(Self::new(resource, hold_key, fence))
    }

    /// Creates another guard for the same hold. The hold is released when its last guard is
    /// dropped.
    ///
    /// No credit is transferred, so this never waits. The guards have the same fencing token and
    /// are lost together.
    ///
    /// A shared hold cannot be converted, split, merged or handed over to the node.
    ///
    /// # Panics
    ///
    /// Panics if the hold was acquired through [`FastPath::Exclusive`]. Request a hold that you intend
    /// to share through the shared fast path, or without a fast path.
    pub fn share(&self) -> Self
    where
        R: Clone,
    {
        let other = Self::new(
            self.resource.clone(),
            self.resource.share(self.hold_key),
            self.fence,
        );

        // The new guard must not report a waiter that this guard has already reported.
        // Relaxed: see the documentation of the `last_notified` field.
        let last_notified = self.last_notified.load(Ordering::Relaxed);
        other.last_notified.store(last_notified, Ordering::Relaxed);
        other
    }

    /// Returns the fencing token. It is larger than the token of every conflicting hold that ended
    /// before this one began.
    #[must_use]
    #[inline]
    pub const fn fence(&self) -> u64 {
        self.fence
    }

    /// Returns the resource that this hold belongs to.
    #[must_use]
    pub const fn resource(&self) -> &R {
        &self.resource
    }

    /// Returns `true` if the hold is still valid according to this node's clock. An invalid hold
    /// never becomes valid again.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.why_lost().is_none()
    }

    /// Returns the reason why the hold was lost, or `None` if it is still valid.
    #[must_use]
    pub fn why_lost(&self) -> Option<LostReason> {
        let key = self.resource.key();
        monitor::before(key, Operation::Check);

        let lost = self.resource.lost(self.hold_key);
        lost.inspect(|why| monitor::after(key, format_args!("lost: {why}")))
    }

    /// Returns how long the hold remains valid if its lease is not renewed. Returns zero if the
    /// hold is lost, and `None` if no lease limits it.
    #[must_use]
    pub fn valid_for(&self) -> Option<Duration> {
        monitor::before(self.resource.key(), Operation::Check);
        self.resource.valid_for(self.hold_key)
    }

    /// Returns `true` if this node knows of a request that is waiting for this hold.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.resource.is_wanted(self.hold_key)
    }

    /// Returns the resource's value as set by the last writer, or `None` if it was never written.
    /// This sends no message, because the value arrives with the credit.
    ///
    /// The value is *possibly stale* ([`Value::may_be_stale`]) if a holder that may have written a
    /// newer value was lost.
    ///
    /// # Errors
    ///
    /// Fails if the hold was lost, because other holders may have written the value since.
    pub fn value(&self) -> Result<Option<Arc<Value>>, LostReason> {
        monitor::before(self.resource.key(), Operation::ReadValue);
        self.resource.value(self.hold_key)
    }

    /// Returns this node's copy of the resource's value. Use this if the hold permits concurrent
    /// writers. The value is *possibly stale* if another node may have written a newer one. This
    /// sends no message.
    ///
    /// # Errors
    ///
    /// Fails if the hold was lost.
    pub fn known_value(&self) -> Result<Option<Arc<Value>>, LostReason> {
        monitor::before(self.resource.key(), Operation::ReadValue);
        self.resource.known_value(self.hold_key)
    }

    /// Marks the value as *possibly stale* for all readers until the next write. Use this when a
    /// writer cannot determine the correct value.
    ///
    /// # Errors
    ///
    /// Returns a [`WriteError`] if this hold cannot write the value. The value is then unchanged.
    pub fn mark_value_stale(&self) -> Result<(), WriteError> {
        monitor::before(self.resource.key(), Operation::WriteValue);
        self.resource.doubt_value(self.hold_key)
    }

    /// Writes the resource's value, which is visible to every hold that begins after this one ends.
    ///
    /// This sends no message, because the value travels with the credit. If this hold or its node
    /// is lost before the value has been passed on, other holders see a possibly stale value.
    ///
    /// An empty value uses no memory while the resource is unused. The root stores any other value
    /// permanently.
    ///
    /// # Errors
    ///
    /// Returns a [`WriteError`] if the value cannot be written. The value is then unchanged.
    pub fn set_value(&self, bytes: impl AsRef<[u8]>) -> Result<(), WriteError> {
        monitor::before(self.resource.key(), Operation::WriteValue);
        self.resource.set_value(self.hold_key, bytes.as_ref())
    }

    /// Returns the reason that an operator gave for the latest forced release of this resource on
    /// this node. See [`Domain::release_reason`](crate::runtime::Domain::release_reason).
    #[must_use]
    pub fn release_reason(&self) -> Option<Arc<str>> {
        let resource: &Resource<T> = &self.resource;
        if resource.is_inherited() {
            return None;
        }

        let reasons = &resource.context().reasons;
        reasons.of(resource.kind_id(), resource.key())
    }
}

#[cfg(feature = "testing")]
impl<T: ResourceType, R: ResourceRef<T>> Held<T, R> {
    /// Returns the time until which the hold is valid by this node's clock, or `None` if it is
    /// known to be lost.
    #[doc(hidden)]
    pub fn valid_until(&self) -> Option<Time> {
        self.resource.valid_until(self.hold_key)
    }
}

impl<T: ResourceType, R: ResourceRef<T>> crate::runtime::request::fenced::Fenced for Held<T, R> {
    fn fencing(&self) -> (crate::id::TypeId, &crate::id::ResourceKey, u64) {
        (self.resource.kind_id(), self.resource.key(), self.fence)
    }
}

impl<T: ResourceType, R: ResourceRef<T>> Drop for Held<T, R> {
    #[inline]
    fn drop(&mut self) {
        match self.hold_key {
            HoldKey::FastPath(Pass::Exclusive) => {
                // Mark the value before the release, so that the next holder sees the mark.
                self.resource
                    .doubt_value_if_panicking(HoldKey::FastPath(Pass::Exclusive));
                self.resource.leave_fast_path(Pass::Exclusive);
            }
            HoldKey::FastPath(pass) => self.resource.leave_fast_path(pass),
            HoldKey::Slot(_) if self.is_transferred => {}
            HoldKey::Slot(token) => self.resource.release(token),
        }
    }
}

impl<T: ResourceType, R: ResourceRef<T>> fmt::Debug for Held<T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Held")
            .field("resource", &*self.resource)
            .field("fence", &self.fence)
            .finish()
    }
}

/// Reports to the model checker's [`monitor`], if there is one.
impl<T: ResourceType> Resource<T> {
    /// Reports a request that is about to start. The monitor may delay the request or fail it.
    #[inline(always)]
    pub(super) fn poll_announce(
        &self,
        cx: &Context<'_>,
        ask: &T::Level,
        wait_mode: WaitMode,
        operation: fn(&str, Sharing) -> Operation<'_>,
    ) -> Poll<Result<(), AcquireError>> {
        let Some(monitor) = monitor::current() else {
            return Poll::Ready(Ok(()));
        };

        let (mode, sharing) = self.announced_mode(ask);
        monitor.on_node(&self.context().name);
        monitor.poll_request(cx, self.key(), operation(&mode, sharing), wait_mode)
    }

    /// Returns the description of `ask` in a trace, and whether equal requests can share the lock.
    fn announced_mode(&self, ask: &T::Level) -> (Cow<'static, str>, Sharing) {
        let capital = self.capital();
        let mode = match reported_mode::<T>(self.key(), ask, capital) {
            renamed if renamed != T::mode_name(ask, capital) => renamed.into(),
            _ => describe_mode::<T>(ask, capital),
        };
        match T::fast_path_for(ask, capital) {
            Some(FastPath::Shared) => (mode, Sharing::Shared),
            _ => (mode, Sharing::Exclusive),
        }
    }

    /// Reports that a request was granted with the fencing token `fence`.
    #[inline(always)]
    pub(super) fn announce_grant(&self, fence: u64) {
        monitor::on_request_end(self.key(), RequestEnd::Granted(fence));
    }
}
