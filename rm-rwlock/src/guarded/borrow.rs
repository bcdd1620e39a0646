//! Borrow tracking for guarded data. It allows either many shared borrows or one exclusive borrow,
//! regardless of the state of the distributed lock.
//!
//! Borrows of the guarded data are tracked with tokio's locks, which are never awaited. A holder of
//! the distributed lock only calls their `try_` methods.

use core::ops::{Deref, DerefMut};

use tokio::sync::{
    OwnedMappedMutexGuard, OwnedMutexGuard, OwnedRwLockMappedWriteGuard, OwnedRwLockReadGuard,
    OwnedRwLockWriteGuard,
};

use crate::mode::Opens;

/// The type through which a guard of mode `M` borrows all of the data.
pub(super) type Whole<T, M> = <M as Opens>::Borrow<T>;

/// A shared borrow of the data.
#[diagnostic::on_unimplemented(
    message = "this data is open for writing",
    note = "use `DataGuard::map_mut` or `DataGuard::filter_map_mut` to borrow a part of it"
)]
pub trait Inspects: Deref + Sized {
    /// A shared borrow of a part of the data.
    type Part<U: ?Sized>: Deref<Target = U>;

    /// Narrows the borrow to a part of the data. Returns the original borrow if `find` returns
    /// `None`.
    fn part<U: ?Sized>(
        self,
        find: impl FnOnce(&Self::Target) -> Option<&U>,
    ) -> Result<Self::Part<U>, Self>;
}

/// An exclusive borrow of the data.
#[diagnostic::on_unimplemented(
    message = "this data is open for reading",
    note = "use `DataGuard::map` or `DataGuard::filter_map` to borrow a part of it",
    note = "a mapped part of an `Exclusive` cannot be mapped again; map to the inner part in one step"
)]
pub trait Changes: DerefMut + Sized {
    /// An exclusive borrow of a part of the data.
    type Part<U: ?Sized>: DerefMut<Target = U>;

    /// Narrows the borrow to a part of the data. Returns the original borrow if `find` returns
    /// `None`.
    fn part<U: ?Sized>(
        self,
        find: impl FnOnce(&mut Self::Target) -> Option<&mut U>,
    ) -> Result<Self::Part<U>, Self>;
}

impl<T: ?Sized, P: ?Sized> Inspects for OwnedRwLockReadGuard<T, P> {
    type Part<U: ?Sized> = OwnedRwLockReadGuard<T, U>;

    fn part<U: ?Sized>(self, find: impl FnOnce(&P) -> Option<&U>) -> Result<Self::Part<U>, Self> {
        Self::try_map(self, find)
    }
}

impl<T: ?Sized> Changes for OwnedRwLockWriteGuard<T> {
    type Part<U: ?Sized> = OwnedRwLockMappedWriteGuard<T, U>;

    fn part<U: ?Sized>(
        self,
        find: impl FnOnce(&mut T) -> Option<&mut U>,
    ) -> Result<Self::Part<U>, Self> {
        Self::try_map(self, find)
    }
}

impl<T: ?Sized, P: ?Sized> Changes for OwnedRwLockMappedWriteGuard<T, P> {
    type Part<U: ?Sized> = OwnedRwLockMappedWriteGuard<T, U>;

    fn part<U: ?Sized>(
        self,
        find: impl FnOnce(&mut P) -> Option<&mut U>,
    ) -> Result<Self::Part<U>, Self> {
        Self::try_map(self, find)
    }
}

impl<T: ?Sized> Changes for OwnedMutexGuard<T> {
    type Part<U: ?Sized> = OwnedMappedMutexGuard<T, U>;

    fn part<U: ?Sized>(
        self,
        find: impl FnOnce(&mut T) -> Option<&mut U>,
    ) -> Result<Self::Part<U>, Self> {
        Self::try_map(self, find)
    }
}
