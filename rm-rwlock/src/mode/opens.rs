//! The borrow that each mode takes of [guarded](crate::guarded) data: shared, or exclusive.

use core::ops::Deref;
use std::sync::Arc;

use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use super::{Read, Upgradable, Write};

/// The kind of borrow by which each mode opens the data.
pub trait Opens: Sized {
    type Borrow<T: ?Sized>: Deref<Target = T>;

    /// `None` where another has it open who is in the way.
    fn open<T: ?Sized>(data: &Arc<RwLock<T>>) -> Option<Self::Borrow<T>>;

    /// From now on it looks.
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
