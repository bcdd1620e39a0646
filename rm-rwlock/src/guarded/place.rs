//! The place where the data of a process lies, and a note of when it was last known to be current.

use core::fmt;
use std::sync::Arc;

use rm_core::runtime::ResourceRef;
use rm_core::sync::AtomicU64;

use super::error::{OpenError, OpenRefused};
use super::opened::{Alone, Opened};
use crate::credit::RwLockType;
use crate::guard::Guard;
use crate::lock::RwLock;
use crate::mode::{Mode, Write};

/// Data in a cell `C`, which counts who has it open.
pub struct Place<C: ?Sized> {
    pub(super) cell: Arc<C>,
    /// The fencing clock at which the data was last known to be current; zero: never.
    pub(super) current: Arc<AtomicU64>,
}

impl<C: ?Sized> Place<C> {
    pub(super) fn new(cell: Arc<C>) -> Self {
        Self {
            cell,
            current: Arc::new(AtomicU64::new(0)),
        }
    }

    /// The cell, if nobody else knows it.
    pub(super) fn take(self) -> Result<C, Self>
    where
        C: Sized,
    {
        let Self { cell, current } = self;
        Arc::try_unwrap(cell).map_err(|cell| Self { cell, current })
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

/// The open data that a guard of the right lock makes of a place.
pub trait Open: Sized {
    type Mode: Mode;
    type Refers: ResourceRef<RwLockType>;
    type Cell: ?Sized;

    /// Opens the data, unless the guard was lost or another has it open.
    fn open(
        place: Place<Self::Cell>,
        guard: Guard<Self::Mode, Self::Refers>,
    ) -> Result<Self, OpenError<Self::Mode, Self::Refers>>;

    /// Opens the data with any guard, unless that is of another lock, was lost, or another has the data open.
    fn open_by(
        lock: &RwLock,
        place: &Place<Self::Cell>,
        guard: Guard<Self::Mode, Self::Refers>,
    ) -> Result<Self, OpenError<Self::Mode, Self::Refers>> {
        let own = lock.resource().map(|own| core::ptr::from_ref(&**own));
        if own != Some(core::ptr::from_ref(guard.resource())) {
            let why = OpenRefused::OtherLock;
            return Err(OpenError { guard, why });
        }
        Self::open(place.clone(), guard)
    }
}

impl<T: ?Sized, M: Mode, R: ResourceRef<RwLockType>> Open for Opened<T, M, R> {
    type Mode = M;
    type Refers = R;
    type Cell = tokio::sync::RwLock<T>;

    fn open(place: Place<Self::Cell>, guard: Guard<M, R>) -> Result<Self, OpenError<M, R>> {
        Self::with(guard, place.current, || M::open(&place.cell))
    }
}

impl<T: ?Sized, R: ResourceRef<RwLockType>> Open for Opened<T, Write, R, Alone<T>> {
    type Mode = Write;
    type Refers = R;
    type Cell = tokio::sync::Mutex<T>;

    fn open(place: Place<Self::Cell>, guard: Guard<Write, R>) -> Result<Self, OpenError<Write, R>> {
        Self::with(guard, place.current, || place.cell.try_lock_owned().ok())
    }
}

/// Opens what a guard of the place's lock opens, unless another has the data open.
pub(super) fn opened<O: Open>(
    place: &Place<O::Cell>,
    guard: Guard<O::Mode, O::Refers>,
) -> Option<O> {
    O::open(place.clone(), guard).ok()
}
