//! The kind of borrow, shared or exclusive, that each lock mode uses to access
//! [guarded](crate::guarded) data.

use core::ops::Deref;
use std::sync::Arc;

use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use super::{Read, Upgradable, Write};

/// Maps a lock mode to the kind of borrow that the mode uses to access guarded data.
pub trait Opens: Sized {
    type Borrow<T: ?Sized>: Deref<Target = T>;

    /// Borrows the data. Returns `None` if a conflicting borrow exists.
    fn open<T: ?Sized>(data: &Arc<RwLock<T>>) -> Option<Self::Borrow<T>>;

    /// Converts the borrow into a shared one.
    fn downgrade<T: ?Sized>(borrow: Self::Borrow<T>) -> OwnedRwLockReadGuard<T>;
}

impl Opens for Read {
    type Borrow<T: ?Sized> = OwnedRwLockReadGuard<T>;

    fn open<T: ?Sized>(data: &Arc<RwLock<T>>) -> Option<Self::Borrow<T>> {
        Arc::clone(data).try_read_owned().ok()
    }

    fn downgrade<T: ?Sized>(borrow: Self::Borrow<T>) -> OwnedRwLockReadGuard<T> {
        borrow
    }
}

impl Opens for Upgradable {
    type Borrow<T: ?Sized> = OwnedRwLockReadGuard<T>;

    fn open<T: ?Sized>(data: &Arc<RwLock<T>>) -> Option<Self::Borrow<T>> {
        Read::open(data)
    }

    fn downgrade<T: ?Sized>(borrow: Self::Borrow<T>) -> OwnedRwLockReadGuard<T> {
        borrow
    }
}

impl Opens for Write {
    type Borrow<T: ?Sized> = OwnedRwLockWriteGuard<T>;

    fn open<T: ?Sized>(data: &Arc<RwLock<T>>) -> Option<Self::Borrow<T>> {
        Arc::clone(data).try_write_owned().ok()
    }

    fn downgrade<T: ?Sized>(borrow: Self::Borrow<T>) -> OwnedRwLockReadGuard<T> {
        borrow.downgrade()
    }
}
