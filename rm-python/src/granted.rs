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
use rm_types::PathGuard;
use rm_types::path::{PathMode, PathUpgrade};

use crate::arguments::wait_mode;
use crate::typed::TypedGuard;

pub(crate) enum GrantedAccess {
    Read(OwnedReadGuard),
    Upgradable(OwnedUpgradableGuard),
    Upgrading(Box<Upgrade<Handle<RwLockType>>>),
    Write(OwnedWriteGuard),
    Path(PathGuard),
    UpgradingPath(Box<PathUpgrade<PathGuard>>),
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
            Self::Path(guard) => guard,
            Self::UpgradingPath(upgrade) => upgrade.guard(),
            Self::Typed(typed) => typed.guard(),
            Self::Other(guard) => &**guard,
            Self::Moved => unreachable!("each conversion stores its result"),
        }
    }

    /// Returns the mode, unless the guard belongs to a semaphore.
    pub(crate) fn mode(&self) -> Option<AnyMode> {
        Some(match self {
            Self::Read(_) => AnyMode::ReadWrite(LockMode::Read),
            Self::Upgradable(_) | Self::Upgrading(_) => AnyMode::ReadWrite(LockMode::Upgradable),
            Self::Write(_) => AnyMode::ReadWrite(LockMode::Write),
            Self::Path(guard) => path_mode(guard),
            Self::UpgradingPath(upgrade) => path_mode(upgrade.guard()),
            Self::Typed(typed) => typed.mode(),
            Self::Other(_) | Self::Moved => return None,
        })
    }

    /// Starts an upgrade. Returns `false` unless the guard is upgradable or a path's.
    pub(crate) fn start_upgrade(&mut self, timeout: Option<Duration>) -> bool {
        self.convert(|granted| match (granted, timeout) {
            (Self::Upgradable(guard), None) => Ok(Self::Upgrading(guard.upgrade().into())),
            (Self::Upgradable(guard), Some(Duration::ZERO)) => {
                Ok(Self::Upgrading(guard.try_upgrade().into()))
            }
            (Self::Upgradable(guard), Some(timeout)) => {
                Ok(Self::Upgrading(guard.upgrade().timeout(timeout).into()))
            }
            (Self::Path(guard), _) => {
                let upgrade = PathUpgrade::new(guard, wait_mode(timeout));
                Ok(Self::UpgradingPath(upgrade.into()))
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
            Self::UpgradingPath(upgrade) => {
                let outcome = ready!(Pin::new(&mut **upgrade).poll(cx));
                self.end_conversion();
                return Poll::Ready(outcome);
            }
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

    /// Takes the guard back from its conversion, which is withdrawn if it has not completed.
    pub(crate) fn end_conversion(&mut self) {
        if let Self::Typed(typed) = self {
            return typed.cancel();
        }
        self.convert(|granted| match granted {
            Self::Upgrading(upgrade) => Ok(Self::Upgradable(
                upgrade.cancel().expect("the upgrade has not completed"),
            )),
            Self::UpgradingPath(upgrade) => Ok(Self::Path(upgrade.into_guard())),
            other => Err(other),
        });
    }

    /// Converts to a read guard. Returns `None` unless it is a write, upgradable or path guard.
    pub(crate) fn downgrade(&mut self) -> Option<Result<(), AcquireError>> {
        if let Self::Path(guard) = self {
            return Some(guard.downgrade());
        }

        let applies = self.convert(|granted| match granted {
            Self::Upgradable(guard) => Ok(Self::Read(guard.downgrade())),
            Self::Write(guard) => Ok(Self::Read(guard.downgrade())),
            other => Err(other),
        });
        applies.then_some(Ok(()))
    }

    /// Replaces the guard. `convert` returns the guard as its error if it does not apply.
    fn convert(&mut self, convert: impl FnOnce(Self) -> Result<Self, Self>) -> bool {
        let converted = convert(mem::replace(self, Self::Moved));
        let applies = converted.is_ok();
        *self = converted.unwrap_or_else(|unchanged| unchanged);
        applies
    }
}

fn path_mode(guard: &PathGuard) -> AnyMode {
    AnyMode::Path(match guard.guards()[0].mode() {
        PathMode::Write => LockMode::Write,
        PathMode::IntentRead | PathMode::IntentWrite | PathMode::Read => LockMode::Read,
    })
}
