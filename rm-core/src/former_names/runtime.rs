//! Hidden aliases for renamed methods of domains, requests, holds and values.

use core::borrow::BorrowMut;
use core::task::{Context, Poll};
use core::time::Duration;

use crate::deadlock::Probe;
use crate::id::PeerId;
use crate::resource::ResourceType;
use crate::runtime::{
    Acquire, AcquireError, Ask, Convert, Domain, FastPath, GracefulShutdown, Held, LockTransaction,
    ResourceRef, Scope, WaitMode,
};
use crate::value::{Value, WriteError};

impl Domain {
    #[doc(hidden)]
    #[must_use]
    pub fn transaction(&self) -> LockTransaction {
        self.lock_transaction()
    }

    #[doc(hidden)]
    pub fn on_look(&self, from: PeerId, probe: Probe) {
        self.on_probe(from, probe)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn trusted_for(&self) -> Option<Duration> {
        self.valid_for()
    }

    #[doc(hidden)]
    pub fn on_debtor_silent(&self, peer: PeerId) {
        self.on_debtor_unresponsive(peer)
    }

    #[doc(hidden)]
    pub fn wind_up(&self, scope: Scope, within: Duration) -> GracefulShutdown {
        self.shut_down_gracefully(scope, within)
    }
}

impl<T: ResourceType, R: ResourceRef<T>> Acquire<T, R> {
    #[doc(hidden)]
    pub fn poll_past_gate(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Held<T, R>, AcquireError>> {
        self.poll_slow_path(cx)
    }
}

impl<T, R, H> Convert<T, R, H>
where
    T: ResourceType,
    R: ResourceRef<T>,
    H: BorrowMut<Held<T, R>>,
{
    #[doc(hidden)]
    pub const fn patience(self, wait_mode: WaitMode) -> Self {
        self.wait_mode(wait_mode)
    }

    #[doc(hidden)]
    pub const fn set_patience(&mut self, wait_mode: WaitMode) {
        self.set_wait_mode(wait_mode)
    }
}

impl<T: ResourceType, R: ResourceRef<T>> Held<T, R> {
    #[doc(hidden)]
    pub fn doubt_value(&self) -> Result<(), WriteError> {
        self.mark_value_stale()
    }
}

impl<L> Ask<L> {
    #[doc(hidden)]
    #[must_use]
    pub const fn patience(self, wait_mode: WaitMode) -> Self {
        self.wait_mode(wait_mode)
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn door(self, path: FastPath) -> Self {
        self.fast_path(path)
    }
}

impl Value {
    #[doc(hidden)]
    #[must_use]
    pub fn is_doubtful(&self) -> bool {
        self.may_be_stale()
    }
}
