//! Debug-build detection of a nested read that deadlocks with a waiting writer.
//!
//! If a task requests a read lock that it already holds, the second read queues behind any waiting
//! writer, which waits for the first read. The fix is
//! [`Guard::read_recursive`](crate::Guard::read_recursive), which shares the first hold. This
//! module logs a warning with the call sites of both reads.
//!
//! **Identifying tasks.** A task is identified by its waker's data and vtable pointers. They are
//! stored as integers, so they do not keep the task alive. A thread that calls `blocking` is
//! identified by its own waker. A combinator that gives its children separate wakers hides the
//! task, and then no warning is logged. If a guard outlives its task and another task reuses that
//! address, the guard can be attributed to the wrong task. The only consequence is a spurious
//! warning.
//!
//! **Cost.** In release builds and under loom, `Site` and `Reader` are zero-sized and nested reads
//! are not tracked.

use core::task::Context;

use rm_core::runtime::{Held, Resource, ResourceRef};

use crate::credit::RwLockType;
use crate::guard::Guard;
use crate::mode::{LockMode, Mode};

pub(crate) use self::imp::{Reader, Site};

impl Site {
    /// Turns a grant into a guard. A plain (non-upgradable) read is registered under the current
    /// task, so that nested reads can be detected.
    #[inline]
    pub(crate) fn guard_for<M: Mode, R>(
        self,
        held: Held<RwLockType, R>,
        cx: &Context<'_>,
    ) -> Guard<M, R>
    where
        R: ResourceRef<RwLockType>,
    {
        let reader = self.register_reader(M::MODE, held.resource(), cx);
        Guard::of_reader(held, reader)
    }
}

#[cfg(not(all(debug_assertions, not(rm_loom))))]
mod imp {
    use super::{Context, LockMode, Resource, RwLockType};

    /// The call site of a request. It is not recorded in this build.
    #[derive(Clone, Copy, Debug)]
    pub(crate) struct Site;

    /// A placeholder for a read guard's entry in the nested-read check, which is disabled in this
    /// build.
    #[derive(Debug)]
    pub(crate) struct Reader;

    impl Reader {
        pub(crate) const NONE: Self = Self;

        #[inline]
        pub(crate) const fn duplicate(&self) -> Self {
            Self
        }
    }

    impl Site {
        #[inline]
        pub(crate) const fn here() -> Self {
            Self
        }

        #[inline]
        pub(crate) const fn without_warning(self) -> Self {
            self
        }

        #[inline]
        #[expect(clippy::unused_self, reason = "the debug-build version uses it")]
        pub(super) const fn register_reader(
            self,
            _: LockMode,
            _: &Resource<RwLockType>,
            _: &Context<'_>,
        ) -> Reader {
            Reader
        }

        #[inline]
        #[expect(
            clippy::unused_self,
            clippy::needless_pass_by_ref_mut,
            reason = "the debug-build version uses it"
        )]
        pub(crate) const fn warn_if_nested(
            &mut self,
            _: LockMode,
            _: Option<&Resource<RwLockType>>,
            _: &Context<'_>,
        ) {
        }
    }
}

#[cfg(all(debug_assertions, not(rm_loom)))]
mod imp {
    use core::panic::Location;
    use core::task::Waker;
    use std::collections::HashMap;
    use std::sync::{Mutex, MutexGuard};

    use rm_core::credit::Credit;
    use rm_process::{ProcessLocal, Unpoisoned as _};

    use super::{Context, LockMode, Resource, RwLockType};
    use crate::credit::RwCredit;

    /// The call sites of all held plain reads, keyed by task and lock. Each read guard has one
    /// entry.
    static READS: ProcessLocal<Mutex<HashMap<ReadKey, Vec<&'static Location<'static>>>>> =
        ProcessLocal::new(Mutex::default);

    /// The call site of a request.
    #[derive(Clone, Copy, Debug)]
    pub(crate) struct Site {
        location: &'static Location<'static>,
        /// Whether the nested-read warning is suppressed, because it was already logged or does not
        /// apply.
        is_suppressed: bool,
    }

    /// A task and a lock that it is reading, identified by their addresses.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    struct ReadKey {
        lock: usize,
        waker_data: usize,
        waker_vtable: usize,
    }

    /// One read guard in the nested-read table.
    #[derive(Clone, Copy, Debug)]
    struct ReadEntry {
        key: ReadKey,
        location: &'static Location<'static>,
    }

    /// A read guard's entry in the table that detects nested read locks. The entry is removed when
    /// the guard is dropped.
    #[derive(Debug)]
    pub(crate) struct Reader(Option<ReadEntry>);

    impl Reader {
        /// A value with no entry in the nested-read table. Only a non-upgradable read guard whose
        /// task can be identified has an entry.
        pub(crate) const NONE: Self = Self(None);

        /// Adds a second entry to the nested-read table, for another guard that shares the same
        /// read lock.
        pub(crate) fn duplicate(&self) -> Self {
            if let Some(ReadEntry { key, location }) = self.0 {
                reads().entry(key).or_default().push(location);
            }
            Self(self.0)
        }
    }

    impl ReadKey {
        fn new(lock: &Resource<RwLockType>, waker: &Waker) -> Self {
            Self {
                lock: core::ptr::from_ref(lock).addr(),
                waker_data: waker.data().addr(),
                waker_vtable: core::ptr::from_ref(waker.vtable()).addr(),
            }
        }
    }

    /// Locks the nested-read table.
    fn reads() -> MutexGuard<'static, HashMap<ReadKey, Vec<&'static Location<'static>>>> {
        READS.lock().unpoisoned()
    }

    impl Site {
        #[track_caller]
        pub(crate) const fn here() -> Self {
            Self {
                location: Location::caller(),
                is_suppressed: false,
            }
        }

        /// Suppresses the nested-read warning. This is used for requests that do not wait, and for
        /// members of a group or a lock transaction.
        pub(crate) const fn without_warning(mut self) -> Self {
            self.is_suppressed = true;
            self
        }

        /// Adds a granted plain read to the nested-read table. Other modes get no entry.
        pub(super) fn register_reader(
            self,
            mode: LockMode,
            lock: &Resource<RwLockType>,
            cx: &Context<'_>,
        ) -> Reader {
            // The no-op waker does not identify a task.
            if mode != LockMode::Read || cx.waker().will_wake(Waker::noop()) {
                return Reader::NONE;
            }

            let key = ReadKey::new(lock, cx.waker());
            reads().entry(key).or_default().push(self.location);
            Reader(Some(ReadEntry {
                key,
                location: self.location,
            }))
        }

        /// Logs one warning if this waiting request is a deadlocked nested read.
        pub(crate) fn warn_if_nested(
            &mut self,
            mode: LockMode,
            lock: Option<&Resource<RwLockType>>,
            cx: &Context<'_>,
        ) {
            let Some(lock) = lock.filter(|_| !self.is_suppressed && mode == LockMode::Read) else {
                return;
            };

            // Copy the location, so that the table is unlocked before the resource is locked.
            let first = reads()
                .get(&ReadKey::new(lock, cx.waker()))
                .and_then(|locations| locations.first().copied());

            if let Some(first) = first
                && has_waiting_writer(lock)
            {
                self.is_suppressed = true;
                tracing::warn!(
                    lock = %lock.key(),
                    first = %first,
                    second = %self.location,
                    "deadlock: a task reads a lock a second time while a writer waits for \
                     its first read; use `read_recursive` to share the first"
                );
            }
        }
    }

    /// Returns `true` if a request that conflicts with readers is waiting on this node, or if the
    /// lock is being recalled for a request on another node.
    fn has_waiting_writer(lock: &Resource<RwLockType>) -> bool {
        let capital = lock.capital();
        lock.with_owner(|owner| {
            let conflicts = |level: &RwCredit| level.conflicts(&RwCredit::READ, capital);
            owner.is_recalled() || owner.waiting().any(|request| conflicts(request.level))
        })
    }

    impl Drop for Reader {
        fn drop(&mut self) {
            let Some(ReadEntry { key, location }) = self.0 else {
                return;
            };

            let mut reads = reads();
            if let Some(locations) = reads.get_mut(&key) {
                if let Some(index) = locations.iter().position(|other| *other == location) {
                    locations.swap_remove(index);
                }
                if locations.is_empty() {
                    reads.remove(&key);
                }
            }
        }
    }
}
