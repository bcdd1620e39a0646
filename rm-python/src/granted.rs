//! The library's guard within a Python guard, and its conversions.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rm_core::runtime::{AcquireError, Handle};
use rm_node::internal::any_lock::{AnyGuard, AnyMode};
use rm_rwlock::{
    LockMode, OwnedReadGuard, OwnedUpgradableGuard, OwnedWriteGuard, RwLockType, Upgrade,
};

use crate::typed::TypedGuard;

pub(crate) enum GrantedAccess {
    Read(OwnedReadGuard),
    Upgradable(OwnedUpgradableGuard),
    Upgrading(Box<Upgrade<Handle<RwLockType>>>),
    Write(OwnedWriteGuard),
    Typed(Box<dyn TypedGuard>),
    Other(Box<dyn AnyGuard>),
    /// The state within a conversion, which no caller sees.
    Moved,
}

impl GrantedAccess {
    pub(crate) fn guard(&self) -> &dyn AnyGuard {
        match self {
            Self::Read(guard) => guard,
            Self::Upgradable(guard) => guard,
            Self::Upgrading(upgrade) => upgrade.held().expect("the upgrade has not completed"),
            Self::Write(guard) => guard,
            Self::Typed(typed) => typed.guard(),
            Self::Other(guard) => &**guard,
            Self::Moved => unreachable!("each conversion stores its result"),
        }
    }

    /// Returns the mode, unless the guard belongs to a semaphore or a path.
    pub(crate) fn mode(&self) -> Option<AnyMode> {
        Some(match self {
            Self::Read(_) => AnyMode::ReadWrite(LockMode::Read),
            Self::Upgradable(_) | Self::Upgrading(_) => AnyMode::ReadWrite(LockMode::Upgradable),
            Self::Write(_) => AnyMode::ReadWrite(LockMode::Write),
            Self::Typed(typed) => typed.mode(),
            Self::Other(_) | Self::Moved => return None,
        })
    }

    /// Starts an upgrade. Returns `false` unless the guard is upgradable.
    pub(crate) fn start_upgrade(&mut self, timeout: Option<Duration>) -> bool {
        self.convert(|granted| match (granted, timeout) {
            (Self::Upgradable(guard), None) => Ok(Self::Upgrading(guard.upgrade().into())),
            (Self::Upgradable(guard), Some(Duration::ZERO)) => {
                Ok(Self::Upgrading(guard.try_upgrade().into()))
            }
            (Self::Upgradable(guard), Some(timeout)) => {
                Ok(Self::Upgrading(guard.upgrade().timeout(timeout).into()))
            }
            (other, _) => Err(other),
        })
    }

    /// Polls the conversion that was started. After a failure, the guard has its previous mode.
    pub(crate) fn poll_conversion(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), AcquireError>> {
        let upgrade = match self {
            Self::Upgrading(upgrade) => upgrade,
            Self::Typed(typed) => return typed.poll(cx),
            _ => unreachable!("only the operation that started a conversion ends it"),
        };
        let outcome;
        (*self, outcome) = match ready!(Pin::new(&mut **upgrade).poll(cx)) {
            Ok(guard) => (Self::Write(guard), Ok(())),
            Err(error) => (Self::Upgradable(error.guard), Err(error.why)),
        };
        Poll::Ready(outcome)
    }

    /// Withdraws the conversion, if there is one.
    pub(crate) fn cancel_conversion(&mut self) {
        if let Self::Typed(typed) = self {
            return typed.cancel();
        }
        self.convert(|granted| match granted {
            Self::Upgrading(upgrade) => Ok(Self::Upgradable(
                upgrade.cancel().expect("the upgrade has not completed"),
            )),
            other => Err(other),
        });
    }

    /// Converts to a read guard. Returns `false` unless the guard is a write or upgradable guard.
    pub(crate) fn downgrade(&mut self) -> bool {
        self.convert(|granted| match granted {
            Self::Upgradable(guard) => Ok(Self::Read(guard.downgrade())),
            Self::Write(guard) => Ok(Self::Read(guard.downgrade())),
            other => Err(other),
        })
    }

    /// Replaces the guard. `convert` returns the guard as its error if it does not apply.
    fn convert(&mut self, convert: impl FnOnce(Self) -> Result<Self, Self>) -> bool {
        let converted = convert(mem::replace(self, Self::Moved));
        let applies = converted.is_ok();
        *self = converted.unwrap_or_else(|unchanged| unchanged);
        applies
    }
}
