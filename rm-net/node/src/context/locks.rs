//! Constructors for locks and other resources, shared by clients and nodes.

/// Adds the constructors to a type that stores its domain in a field named `domain`. `$example` is
/// the doctest setup code, and must bind `locks` to a value of that type.
macro_rules! lock_constructors {
    ($example:literal) => {
        /// Returns a handle to the read-write lock called `name`. An invalid name is reported by
        /// the first request.
        #[must_use]
        pub fn rw_lock(&self, name: impl AsRef<[u8]>) -> ::rm_rwlock::RwLock {
            ::rm_rwlock::RwLock::new(&self.domain, name)
        }

        /// Returns a handle to the resource of type `T` called `name`. If the name is invalid, or
        /// `T` was not passed to the builder's `register` method, the first request fails.
        ///
        /// # Examples
        ///
        /// ```
        /// use rm_net::framework::credit::Units;
        /// use rm_net::framework::id::{ResourceKey, TypeId};
        /// use rm_net::framework::resource::ResourceType;
        ///
        /// #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        /// struct Licenses;
        ///
        /// impl ResourceType for Licenses {
        ///     type Credit = Units;
        ///     type Level = Units;
        ///     const ID: TypeId = TypeId(2_000);
        ///     const NAME: &'static str = "licenses";
        ///
        ///     fn capital(&self, _key: &ResourceKey) -> Units {
        ///         Units(3)
        ///     }
        /// }
        ///
        /// # rm_net::framework::runtime::block_on(async {
        /// let client = rm_net::Client::builder().register(Licenses).in_process();
        /// let pool = client.resource::<Licenses>("compiler");
        /// let guard = pool.acquire(Units(2)).await?;
        /// assert!(pool.try_acquire(Units(2)).await.is_err());
        /// # Ok::<(), Box<dyn std::error::Error>>(())
        /// # }).unwrap();
        /// ```
        #[must_use]
        pub fn resource<T: ::rm_core::resource::ResourceType>(
            &self,
            name: impl AsRef<[u8]>,
        ) -> ::rm_types::Lock<T> {
            ::rm_types::Lock::new(&self.domain, name)
        }

        /// Returns a handle to the lock on `path` and everything below it. An invalid path is
        /// reported by the first request.
        #[must_use]
        pub fn path_lock(&self, path: impl AsRef<[u8]>) -> ::rm_types::PathLock {
            ::rm_types::PathLock::new(&self.domain, path)
        }

        /// Acquires several locks, either all of them or none. The locks are deduplicated and
        /// acquired in name order. See [`rm_rwlock::all`].
        ///
        /// # Examples
        ///
        /// ```
        /// use rm_net::LockSpec;
        ///
        /// # rm_net::framework::runtime::block_on(async {
        #[doc = $example]
        /// let guards = locks.lock_all([LockSpec::read("source"), LockSpec::write("target")]).await?;
        /// assert_eq!(guards.len(), 2);
        /// # Ok::<(), Box<dyn std::error::Error>>(())
        /// # }).unwrap();
        /// ```
        #[track_caller]
        pub fn lock_all(
            &self,
            names: impl IntoIterator<Item = ::rm_rwlock::all::LockSpec>,
        ) -> ::rm_rwlock::all::LockAll {
            ::rm_rwlock::all::lock_all(&self.domain, names)
        }

        /// Like [`lock_all`](Self::lock_all), but fails instead of waiting for holders or older
        /// requests.
        ///
        /// # Examples
        ///
        /// ```
        /// use rm_net::LockSpec;
        ///
        /// # rm_net::framework::runtime::block_on(async {
        #[doc = $example]
        /// let writer = locks.rw_lock("b").write_owned().await?;
        /// assert!(locks.try_lock_all([LockSpec::read("a"), LockSpec::read("b")]).await.is_err());
        /// # Ok::<(), Box<dyn std::error::Error>>(())
        /// # }).unwrap();
        /// ```
        #[track_caller]
        pub fn try_lock_all(
            &self,
            names: impl IntoIterator<Item = ::rm_rwlock::all::LockSpec>,
        ) -> ::rm_rwlock::all::LockAll {
            ::rm_rwlock::all::try_lock_all(&self.domain, names)
        }

        /// Creates a lock transaction, which enables deadlock detection for the requests that join
        /// it. The requests may be of any resource type. In a deadlock, one request fails instead
        /// of waiting forever. See [`LockTransaction`](::rm_core::runtime::LockTransaction).
        ///
        /// ```
        /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        #[doc = $example]
        /// let transfer = locks.lock_transaction().label("transfer 8");
        /// let from = locks.rw_lock("accounts/7");
        /// let guard = from.write().transaction(&transfer).await?;
        /// # drop(guard);
        /// # Ok::<(), Box<dyn std::error::Error>>(())
        /// # }).unwrap();
        /// ```
        #[must_use]
        pub fn lock_transaction(&self) -> ::rm_core::runtime::LockTransaction {
            self.domain.lock_transaction()
        }

        /// Returns a handle to the semaphore called `name`, with a capacity of `units`. An invalid
        /// name is reported by the first request.
        ///
        /// A name has one capacity at a time. A request with other `units` waits until the
        /// semaphore is idle.
        ///
        /// ```
        /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        #[doc = $example]
        /// let slots = locks.semaphore("render/slots", 4);
        /// let permit = slots.acquire(3).label("frame 7").await?;
        /// assert!(slots.try_acquire(2).await.is_err());
        /// drop(permit);
        /// slots.consume(2).await?;
        /// slots.refill(2)?;
        /// # Ok::<(), Box<dyn std::error::Error>>(())
        /// # }).unwrap();
        /// ```
        #[must_use]
        pub fn semaphore(&self, name: impl AsRef<[u8]>, units: u64) -> ::rm_types::Semaphore {
            ::rm_types::Semaphore::new(&self.domain, name, units)
        }

        /// Returns a handle for taking byte-range read and write locks on `name`. An invalid name
        /// is reported by the first request.
        ///
        /// ```
        /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        #[doc = $example]
        /// let file = locks.byte_range("volumes/42");
        /// let header = file.write(0..512).await?;
        /// let rest = file.write(512..).await?;
        /// assert!(file.try_read(500..600).await.is_err());
        /// # drop((header, rest));
        /// # Ok::<(), Box<dyn std::error::Error>>(())
        /// # }).unwrap();
        /// ```
        #[must_use]
        pub fn byte_range(&self, name: impl AsRef<[u8]>) -> ::rm_types::ByteRange {
            ::rm_types::ByteRange::new(&self.domain, name)
        }

        /// Returns a handle to the six-mode lock called `name`. It is independent of the read-write
        /// lock with the same name. An invalid name is reported by the first request.
        ///
        /// Requires the feature `dlm` of `rm-net`.
        ///
        /// ```
        /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        #[doc = $example]
        /// use rm_net::dlm::Mode;
        ///
        /// let volume = locks.dlm_lock("vg0/lv_home");
        /// let mut guard = volume.lock(Mode::Pr).await?;
        /// guard.convert(Mode::Ex).await?;
        /// # drop(guard);
        /// # Ok::<(), Box<dyn std::error::Error>>(())
        /// # }).unwrap();
        /// ```
        #[cfg(feature = "dlm")]
        #[must_use]
        pub fn dlm_lock(&self, name: impl AsRef<[u8]>) -> ::rm_dlm::DlmLock {
            ::rm_dlm::DlmLock::new(&self.domain, name)
        }

        /// Returns a handle to the 64-bit counter called `name`. Each update is exclusive and sees
        /// all earlier updates. An invalid name is reported by the first call.
        ///
        /// Requires the feature `dlm` of `rm-net`.
        ///
        /// ```
        /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        #[doc = $example]
        /// let commits = locks.counter("commits");
        /// assert_eq!(commits.add(1).await? + 1, commits.add(1).await?);
        /// # Ok::<(), Box<dyn std::error::Error>>(())
        /// # }).unwrap();
        /// ```
        #[cfg(feature = "dlm")]
        #[must_use]
        pub fn counter(&self, name: impl AsRef<[u8]>) -> ::rm_dlm::Counter {
            ::rm_dlm::Counter::new(&self.domain, name)
        }

        /// Returns a handle to the ID allocator called `name`. Its IDs are unique but unordered. An
        /// invalid name is reported by the first request.
        ///
        /// ```
        /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        #[doc = $example]
        /// let orders = locks.id_range("orders");
        /// assert_ne!(orders.next().await?, orders.next().await?);
        /// # Ok::<(), Box<dyn std::error::Error>>(())
        /// # }).unwrap();
        /// ```
        #[must_use]
        pub fn id_range(&self, name: impl AsRef<[u8]>) -> ::rm_types::IdRange {
            ::rm_types::IdRange::new(&self.domain, name)
        }

        /// Returns a handle to the sequence called `name`. Each number is larger than all earlier
        /// ones. An invalid name is reported by the first request.
        ///
        /// ```
        /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        #[doc = $example]
        /// let log = locks.sequence("log");
        /// let first = log.next().await?;
        /// assert!(log.next().await? > first);
        /// # Ok::<(), Box<dyn std::error::Error>>(())
        /// # }).unwrap();
        /// ```
        #[must_use]
        pub fn sequence(&self, name: impl AsRef<[u8]>) -> ::rm_types::Sequence {
            ::rm_types::Sequence::new(&self.domain, name)
        }
    };
}

pub(crate) use lock_constructors;
