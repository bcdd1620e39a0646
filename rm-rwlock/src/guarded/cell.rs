//! A cell that allows many shared borrows or one exclusive borrow. It is kept for compatibility
//! with programs written for commit `3577b74`.
//!
//! [`Guarded`](super::Guarded) does not use this cell. Both types track borrows with a tokio lock,
//! and only call its `try_` methods.

use core::fmt;
use core::ops::Deref;
use std::sync::Arc;

use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use crate::mode::{LockMode, Opens as _, Read, Write};

/// Data with runtime borrow tracking.
pub struct DataCell<T>(Arc<RwLock<T>>);

impl<T> DataCell<T> {
    /// Creates a cell that contains `data`.
    pub fn new(data: T) -> Self {
        Self(Arc::new(RwLock::new(data)))
    }

    /// Borrows the data. The borrow is exclusive if `mode` is `Write`, and shared otherwise.
    /// Returns `None` if a conflicting borrow exists.
    #[must_use]
    pub fn try_borrow(self: &Arc<Self>, mode: LockMode) -> Option<Borrow<T>> {
        let guard = match mode {
            LockMode::Read | LockMode::Upgradable => CellGuard::Shared(Read::open(&self.0)?),
            LockMode::Write => CellGuard::Exclusive(Write::open(&self.0)?),
        };
        Some(Borrow(guard))
    }
}

impl<T> fmt::Debug for DataCell<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataCell").finish_non_exhaustive()
    }
}

/// A tracked borrow of the data.
#[must_use = "dropping it ends the borrow"]
pub struct Borrow<T>(CellGuard<T>);

enum CellGuard<T> {
    Shared(OwnedRwLockReadGuard<T>),
    Exclusive(OwnedRwLockWriteGuard<T>),
}

impl<T> Borrow<T> {
    /// Returns a mutable reference to the data if this borrow is exclusive.
    pub fn exclusive(&mut self) -> Option<&mut T> {
        match &mut self.0 {
            CellGuard::Shared(_) => None,
            CellGuard::Exclusive(guard) => Some(guard),
        }
    }
}

impl<T> Deref for Borrow<T> {
    type Target = T;

    fn deref(&self) -> &T {
        match &self.0 {
            CellGuard::Shared(guard) => guard,
            CellGuard::Exclusive(guard) => guard,
        }
    }
}

impl<T> fmt::Debug for Borrow<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Borrow")
            .field("is_exclusive", &matches!(self.0, CellGuard::Exclusive(_)))
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_borrows_coexist_and_exclude_writers() {
        let cell = Arc::new(DataCell::new(1));
        let mut first = cell.try_borrow(LockMode::Read).expect("free");
        let second = cell.try_borrow(LockMode::Upgradable).expect("shared");
        assert_eq!(first.exclusive(), None);
        assert!(cell.try_borrow(LockMode::Write).is_none());
        drop((first, second));
        assert!(cell.try_borrow(LockMode::Write).is_some());
    }

    #[test]
    fn exclusive_borrow_excludes_readers() {
        let cell = Arc::new(DataCell::new(1));
        let mut writer = cell.try_borrow(LockMode::Write).expect("free");
        assert!(cell.try_borrow(LockMode::Read).is_none());
        *writer.exclusive().expect("alone") += 1;
        drop(writer);
        assert_eq!(*cell.try_borrow(LockMode::Read).expect("free"), 2);
    }
}
