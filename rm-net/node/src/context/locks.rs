//! The constructors of locks and other resources, which clients and nodes have alike.

/// Adds the constructors to a type that has its domain in the field `domain`. `$example` makes `locks`, of that type, in the
/// examples.
macro_rules! lock_constructors {
    ($example:literal) => {
        /// The lock called `name`. A bad name shows at the first request.
        #[must_use]
        pub fn rw_lock(&self, name: impl AsRef<[u8]>) -> ::rm_rwlock::RwLock {
            ::rm_rwlock::RwLock::new(&self.domain, name)
        }

        /// Asks for several locks: all of them or none, sorted by name, each once. See [`rm_rwlock::all`].
        #[track_caller]
        pub fn lock_all(
            &self,
            names: impl IntoIterator<Item = ::rm_rwlock::all::Named>,
        ) -> ::rm_rwlock::all::LockAll {
            ::rm_rwlock::all::lock_all(&self.domain, names)
        }

        /// As [`lock_all`](Self::lock_all), if all can be had without waiting for holders or older requests.
        #[track_caller]
        pub fn try_lock_all(
            &self,
            names: impl IntoIterator<Item = ::rm_rwlock::all::Named>,
        ) -> ::rm_rwlock::all::LockAll {
            ::rm_rwlock::all::try_lock_all(&self.domain, names)
        }

        /// A transaction of locks: requests of any type that name it are denied in a deadlock, one of them, instead of waiting for
        /// ever. See [`Transaction`](::rm_core::runtime::Transaction).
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
        pub fn lock_transaction(&self) -> ::rm_core::runtime::Transaction {
            self.domain.transaction()
        }

        /// The semaphore called `name` with so many units. A bad name shows at the first request.
        ///
        /// A semaphore of another number is another semaphore, so all who share one say the same.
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

        /// Read and write locks on the ranges of what is called `name`. A bad name shows at the first request.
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

        /// The lock of six modes called `name`: another one than the read-write lock of that name. A bad name shows at the first
        /// request.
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

        /// The counter called `name`, of 64 bits: whoever counts does so alone, and sees all that was counted before. A bad name shows
        /// at the first call.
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

        /// The identifiers called `name`: unique, and in no order. A bad name shows at the first request.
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

        /// The sequence called `name`: each number is larger than all before it. A bad name shows at the first request.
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
