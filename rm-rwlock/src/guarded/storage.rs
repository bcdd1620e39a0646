//! Storage for guarded data, with a record of when the data was last known to be current.

use core::fmt;
use std::sync::Arc;

use rm_core::runtime::ResourceRef;
use rm_core::sync::AtomicU64;

use super::error::{OpenError, OpenRefused};
use super::opened::{Alone, DataGuard};
use crate::credit::RwLockType;
use crate::guard::Guard;
use crate::lock::RwLock;
use crate::mode::{Mode, Write};

/// Guarded data in a cell `C` that tracks its borrows.
pub struct Place<C: ?Sized> {
    pub(super) cell: Arc<C>,
    /// The value of the fencing counter when the data was last marked current, or zero if it never
    /// was.
    pub(super) current: Arc<AtomicU64>,
}

impl<C: ?Sized> Place<C> {
    pub(super) fn new(cell: Arc<C>) -> Self {
        Self {
            cell,
            current: Arc::new(AtomicU64::new(0)),
        }
    }

    /// Returns the cell if there are no other references to it.
    pub(super) fn take(self) -> Result<C, Self>
    where
        C: Sized,
    {
        let Self { cell, current } = self;
        Arc::try_unwrap(cell).map_err(|cell| Self { cell, current })
    }

    /// Converts the cell to another type, such as an unsized one.
    pub(super) fn map<D: ?Sized>(self, coerce: fn(Arc<C>) -> Arc<D>) -> Place<D> {
        let (cell, current) = (coerce(self.cell), self.current);
        Place { cell, current }
    }
}

impl<C: ?Sized> Clone for Place<C> {
    fn clone(&self) -> Self {
        Self {
            cell: Arc::clone(&self.cell),
            current: Arc::clone(&self.current),
        }
    }
}

impl<C: ?Sized> fmt::Debug for Place<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Place").finish_non_exhaustive()
    }
}

/// A type that gives access to guarded data. It is created from the data's storage (a `Place`) and
/// a guard of the data's lock.
pub trait Open: Sized {
    type Mode: Mode;
    type Refers: ResourceRef<RwLockType>;
    type Cell: ?Sized;

    /// Borrows the data, unless the guard was lost or a conflicting borrow exists.
    fn open(
        place: Place<Self::Cell>,
        guard: Guard<Self::Mode, Self::Refers>,
    ) -> Result<Self, OpenError<Self::Mode, Self::Refers>>;

    /// Like `open`, but first checks that the guard belongs to `lock`.
    fn open_by(
        lock: &RwLock,
        place: &Place<Self::Cell>,
        guard: Guard<Self::Mode, Self::Refers>,
    ) -> Result<Self, OpenError<Self::Mode, Self::Refers>> {
        // A guard of another lock would not exclude the other users of this data.
        let expected = lock.resource().map(|handle| core::ptr::from_ref(&**handle));
        if expected != Some(core::ptr::from_ref(guard.resource())) {
            let why = OpenRefused::OtherLock;
            return Err(OpenError { guard, why });
        }

        Self::open(place.clone(), guard)
    }
}

impl<T: ?Sized, M: Mode, R: ResourceRef<RwLockType>> Open for DataGuard<T, M, R> {
    type Mode = M;
    type Refers = R;
    type Cell = tokio::sync::RwLock<T>;

    fn open(place: Place<Self::Cell>, guard: Guard<M, R>) -> Result<Self, OpenError<M, R>> {
        Self::try_borrow(guard, place.current, || M::open(&place.cell))
    }
}

impl<T: ?Sized, R: ResourceRef<RwLockType>> Open for DataGuard<T, Write, R, Alone<T>> {
    type Mode = Write;
    type Refers = R;
    type Cell = tokio::sync::Mutex<T>;

    fn open(place: Place<Self::Cell>, guard: Guard<Write, R>) -> Result<Self, OpenError<Write, R>> {
        Self::try_borrow(guard, place.current, || place.cell.try_lock_owned().ok())
    }
}

/// Borrows the data using a guard of its lock. Returns `None` if the guard was lost or a
/// conflicting borrow exists.
pub(super) fn opened<O: Open>(
    place: &Place<O::Cell>,
    guard: Guard<O::Mode, O::Refers>,
) -> Option<O> {
    O::open(place.clone(), guard).ok()
}
