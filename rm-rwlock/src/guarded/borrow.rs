//! Borrows of a process's data: many who look at it, or one who changes it, whatever the lock says.
//!
//! The locks of `tokio` count that. Nobody waits for them: they are only tried, by who has a guard of the cluster's lock.

use core::ops::{Deref, DerefMut};

use tokio::sync::{
    OwnedMappedMutexGuard, OwnedMutexGuard, OwnedRwLockMappedWriteGuard, OwnedRwLockReadGuard,
    OwnedRwLockWriteGuard,
};

use crate::mode::Opens;

/// The borrow by which a guard of mode `M` has data open.
pub(super) type Whole<T, M> = <M as Opens>::Borrow<T>;

/// A borrow of who looks at the data.
#[diagnostic::on_unimplemented(
    message = "this data is open to be changed",
    note = "parts of it are had by `Opened::map_mut` and `Opened::filter_map_mut`"
)]
pub trait Looks: Deref + Sized {
    /// The borrow of a part of the data.
    type Part<U: ?Sized>: Deref<Target = U>;

    /// Opens a part of the data alone. Where there is no such part, all stays open.
    fn part<U: ?Sized>(
        self,
        find: impl FnOnce(&Self::Target) -> Option<&U>,
    ) -> Result<Self::Part<U>, Self>;
}

/// A borrow of who changes the data.
#[diagnostic::on_unimplemented(
    message = "this data is open to be looked at",
    note = "parts of it are had by `Opened::map` and `Opened::filter_map`",
    note = "where it is a part of an `Exclusive`, it has no parts of its own: take the inner part at once"
)]
pub trait Changes: DerefMut + Sized {
    /// The borrow of a part of the data.
    type Part<U: ?Sized>: DerefMut<Target = U>;

    /// Opens a part of the data alone. Where there is no such part, all stays open.
    fn part<U: ?Sized>(
        self,
        find: impl FnOnce(&mut Self::Target) -> Option<&mut U>,
    ) -> Result<Self::Part<U>, Self>;
}

impl<T: ?Sized, P: ?Sized> Looks for OwnedRwLockReadGuard<T, P> {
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
