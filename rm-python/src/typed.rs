//! The guard of a typed lock, which can change its mode.
//!
//! The library's conversion borrows its guard. Python code can inspect or release a guard during a
//! conversion, so the conversion owns the hold here.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rm_core::credit::Level as _;
use rm_core::modes::DeclaredType;
use rm_core::resource::ResourceType;
use rm_core::runtime::{AcquireError, Convert, Handle, Held};
use rm_dlm::DlmType;
use rm_node::internal::any_lock::{AnyGuard, AnyMode};
use rm_types::OwnedLockGuard;
use rm_types::request::Outcome as _;

use crate::arguments::wait_mode;

/// A guard of any lock type with a conflict table.
pub(crate) trait TypedGuard: Send + Sync {
    fn guard(&self) -> &dyn AnyGuard;

    fn mode(&self) -> AnyMode;

    /// Starts a conversion. Fails if another conversion is waiting.
    fn start(&mut self, to: AnyMode, timeout: Option<Duration>) -> Result<(), AcquireError>;

    /// Polls the conversion that was started. After a failure, the guard has its previous mode.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), AcquireError>>;

    /// Withdraws the conversion, if there is one. A granted conversion is undone if possible.
    fn cancel(&mut self);

    fn downgrade(&mut self, to: AnyMode) -> Result<(), AcquireError>;
}

/// A lock type whose modes are values of [`AnyMode`].
pub(crate) trait TypedLockType: ResourceType {
    fn level_of(mode: AnyMode, capital: &Self::Credit) -> Self::Level;
}

impl TypedLockType for DlmType {
    fn level_of(mode: AnyMode, capital: &Self::Credit) -> Self::Level {
        let AnyMode::SixModes(mode) = mode else {
            unreachable!("a mode is looked up in the type of its lock");
        };
        mode.level(capital)
    }
}

impl TypedLockType for DeclaredType {
    fn level_of(mode: AnyMode, _: &Self::Credit) -> Self::Level {
        let AnyMode::Declared(declared, mode) = mode else {
            unreachable!("a mode is looked up in the type of its lock");
        };
        declared.level(mode)
    }
}

pub(crate) struct TypedHold<T: ResourceType> {
    mode: AnyMode,
    state: TypedState<T>,
}

enum TypedState<T: ResourceType> {
    Idle(OwnedLockGuard<T>),
    Converting(OwnedConversion<T>, AnyMode),
    /// The state within a transition, which no caller sees.
    Moved,
}

type OwnedConversion<T> = Convert<T, Handle<T>, Held<T, Handle<T>>>;

const IS_CONVERTING: AcquireError = AcquireError::BadRequest {
    why: "another conversion of the guard is waiting",
};

impl<T: TypedLockType> TypedHold<T> {
    pub(crate) const fn new(guard: OwnedLockGuard<T>, mode: AnyMode) -> Self {
        let state = TypedState::Idle(guard);
        Self { mode, state }
    }

    /// Turns the hold of the conversion into a guard again.
    fn end_conversion(&mut self) {
        let TypedState::Converting(conversion, _) =
            mem::replace(&mut self.state, TypedState::Moved)
        else {
            unreachable!("the callers have checked the state");
        };
        let held = conversion.into_held();
        let level = T::level_of(self.mode, held.resource().capital());
        let guard = OwnedLockGuard::granted(held, level);
        self.state = TypedState::Idle(guard.expect("every hold can become a guard"));
    }
}

impl<T: TypedLockType> TypedGuard for TypedHold<T> {
    fn guard(&self) -> &dyn AnyGuard {
        match &self.state {
            TypedState::Idle(guard) => guard.held(),
            TypedState::Converting(conversion, _) => conversion.held().expect("it owns the hold"),
            TypedState::Moved => unreachable!("each transition stores its result"),
        }
    }

    fn mode(&self) -> AnyMode {
        self.mode
    }

    fn start(&mut self, to: AnyMode, timeout: Option<Duration>) -> Result<(), AcquireError> {
        let mut held = match mem::replace(&mut self.state, TypedState::Moved) {
            TypedState::Idle(guard) => guard.into_held(),
            converting => {
                self.state = converting;
                return Err(IS_CONVERTING);
            }
        };
        let isolated = held.isolate();

        let level = T::level_of(to, held.resource().capital());
        let conversion = held.into_convert(level).wait_mode(wait_mode(timeout));
        self.state = TypedState::Converting(conversion, to);
        isolated.inspect_err(|_| self.end_conversion())
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), AcquireError>> {
        let TypedState::Converting(conversion, to) = &mut self.state else {
            unreachable!("only the operation that started a conversion ends it");
        };
        let outcome = ready!(Pin::new(conversion).poll(cx));
        if outcome.is_ok() {
            self.mode = *to;
        }
        self.end_conversion();
        Poll::Ready(outcome)
    }

    fn cancel(&mut self) {
        let TypedState::Converting(conversion, to) = &mut self.state else {
            return;
        };
        let held = conversion.held().expect("it owns the hold");
        let [old, new] = [self.mode, *to].map(|mode| T::level_of(mode, held.resource().capital()));

        // Unless the new mode includes the old one, a grant may have admitted other holders.
        let is_upgrade = new.reaches(&old) && !T::classes_of(&new).conflicts(T::classes_of(&old));
        if !is_upgrade
            && let Some(held) = conversion.withdrawn_unless_granted()
            && held.level() == new
        {
            self.mode = *to;
        }
        self.end_conversion();
    }

    fn downgrade(&mut self, to: AnyMode) -> Result<(), AcquireError> {
        let TypedState::Idle(guard) = &mut self.state else {
            return Err(IS_CONVERTING);
        };
        guard.downgrade(T::level_of(to, guard.held().resource().capital()))?;
        self.mode = to;
        Ok(())
    }
}
