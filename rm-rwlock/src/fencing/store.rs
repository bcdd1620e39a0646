//! Fencing in stores that support compare-and-set, such as key-value stores and object stores with
//! conditional writes.
//!
//! A compare-and-set store replaces an object only if its version (an etag, generation or revision)
//! has not changed since it was read. That is enough for fencing. Read the object and its
//! [`HighWaterMark`], check the token, and conditionally write the value and the mark together. If
//! another write intervened, retry. You implement [`CompareAndSet`] for your store, and the
//! functions in this module run the loop. [`asynchronous`] provides the same for async stores.
//!
//! Use [`fenced_load`] for a read that feeds a write or a cache. Other reads call
//! [`CompareAndSet::load`] directly. To reject stale readers, keep the writer's token in the value
//! as a [`LastWrite`](super::LastWrite).
//!
//! A conditional write is retried only if *another* holder wrote or raised the mark in between.
//! That is rare, because the lock excludes all other valid writers, and each token raises the mark
//! only once. Retries are therefore made without delay, and the write fails after [`ATTEMPTS_MAX`]
//! attempts.
//!
//! For fencing to be correct, the compare-and-set store must not do any of the following:
//!
//! * **Reuse a version.** S3's etag is a hash of the content, so the same bytes have the same etag
//!   even if a mark in the metadata differs. With such a store, keep the mark *inside* the content
//!   ([`seal`], [`unseal`]). A generation or revision number is safe.
//! * **Forget the mark.** Deleting the object deletes its mark, also through a lifecycle rule.
//!   Replace the object with an empty one instead.
//! * **Lose acknowledged writes,** as can happen when an asynchronous replica is promoted.
//! * **Retry a conditional write automatically,** as many object store clients do when a response
//!   is lost. Disable those retries, or implement [`CompareAndSet::is_own_write`]. Otherwise an
//!   update may be applied twice.
//!
//! On S3 and Azure Blob Storage, the condition is `If-Match: <etag>`, or `If-None-Match: *` for the
//! first write. On Google Cloud Storage, it is `ifGenerationMatch`, with 0 for the first write.
//! A metadata update keeps the generation, so a mark in the metadata also needs
//! `ifMetagenerationMatch`. On S3, both 409 and 412 mean [`Swap::Changed`]. Google Cloud Storage
//! allows one write per second to an object, and a load that raises the mark counts as a write.
//!
//! Large data does not need to be written with compare-and-set. Write it under a unique name that
//! includes the fencing token, and then conditionally replace a small object that points to it.
//!
//! # Examples
//!
//! ```
//! use rm_net::rwlock::fencing::HighWaterMark;
//! use rm_net::rwlock::fencing::store::{CompareAndSet, Stored, Swap, fenced_load, fenced_put};
//!
//! /// One key of a store that counts the writes to it.
//! #[derive(Default)]
//! struct Key { revision: u64, content: Option<(HighWaterMark, String)> }
//!
//! impl CompareAndSet for Key {
//!     type Value = String;
//!     type Version = u64;
//!     type Error = std::convert::Infallible;
//!
//!     fn load(&mut self) -> Result<Option<Stored<String, u64>>, Self::Error> {
//!         let version = self.revision;
//!         let stored = self.content.clone();
//!         Ok(stored.map(|(mark, value)| Stored { mark, value, version }))
//!     }
//!
//!     fn replace(&mut self, found: Option<&u64>, mark: HighWaterMark, value: &String) -> Result<Swap, Self::Error> {
//!         if found.copied().unwrap_or(0) != self.revision {
//!             return Ok(Swap::Changed);
//!         }
//!         self.revision += 1;
//!         self.content = Some((mark, value.clone()));
//!         Ok(Swap::Done)
//!     }
//! }
//!
//! let mut key = Key::default();
//! fenced_put(&mut key, 101, &"old".to_string())?;
//! assert_eq!(fenced_load(&mut key, 105, String::new())?, "old");
//! assert!(fenced_put(&mut key, 101, &"late".to_string()).is_err());
//! fenced_put(&mut key, 105, &"new".to_string())?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod asynchronous;
#[cfg(test)]
mod tests;

use thiserror::Error;

use super::{BadMark, HighWaterMark, Refused};

/// Maximum number of attempts that a write makes when other writes keep intervening.
pub const ATTEMPTS_MAX: u32 = 16;

/// One object in a store that supports conditional replacement.
pub trait CompareAndSet {
    /// The object's content.
    type Value;
    /// The object's version. Every write must produce a new version, even if it writes the same
    /// content.
    type Version;
    /// The error type of the store's operations.
    type Error;

    /// Loads the object, or returns `None` if it does not exist. The result must be the latest
    /// version, so do not read from a cache or a stale replica.
    ///
    /// # Errors
    ///
    /// Returns the store's error.
    fn load(&mut self) -> Loaded<Self>;

    /// Atomically replaces the value and the high-water mark if the object still has the version
    /// `found`. If `found` is `None`, creates the object only if it still does not exist.
    ///
    /// # Errors
    ///
    /// Returns the store's error. In that case, the write may or may not have been applied.
    fn replace(
        &mut self,
        found: Option<&Self::Version>,
        mark: HighWaterMark,
        value: &Self::Value,
    ) -> Result<Swap, Self::Error>;

    /// Returns `true` if `stored` is the value that [`replace`](Self::replace) wrote, even though
    /// `replace` reported a conflict. This is called only if the stored mark equals the writer's
    /// token.
    ///
    /// A client that retries automatically may resend a write whose response was lost, and the
    /// retry then conflicts with the original write. With such a client, return
    /// `stored == written`, and include a unique ID of the write in each value. The mark does not
    /// identify the writer, because a load also raises it. The default returns `false`, so the
    /// update is applied again.
    fn is_own_write(&self, stored: &Self::Value, written: &Self::Value) -> bool {
        let _ = (stored, written);
        false
    }
}

/// The result of [`CompareAndSet::load`].
pub type Loaded<S> = Result<
    Option<Stored<<S as CompareAndSet>::Value, <S as CompareAndSet>::Version>>,
    <S as CompareAndSet>::Error,
>;

/// A stored object with its high-water mark and version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(
    clippy::exhaustive_structs,
    reason = "store implementations construct it"
)]
pub struct Stored<T, V> {
    /// The object's high-water mark.
    pub mark: HighWaterMark,
    /// The object's content.
    pub value: T,
    /// The object's version.
    pub version: V,
}

/// The outcome of a conditional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(
    clippy::exhaustive_enums,
    reason = "a conditional write either succeeds or conflicts"
)]
#[must_use = "the write may not have been applied"]
pub enum Swap {
    /// The write was applied.
    Done,
    /// The object has changed since it was loaded, so nothing was written.
    Changed,
}

/// The error returned by a fenced read or write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum FencedError<E> {
    /// The token was rejected. Nothing was written.
    #[error(transparent)]
    Refused(Refused),
    /// Another write intervened in every attempt. Nothing was written.
    #[error(
        "the object was modified concurrently in all {ATTEMPTS_MAX} attempts; look for a \
         writer that does not hold the lock, or try again"
    )]
    Contended,
    /// The store returned an error. The write may or may not have been applied. It is safe to write
    /// the same value again under the same token.
    #[error(transparent)]
    Store(E),
}

/// Raises the high-water mark and returns the value, for a read that feeds a write or a cache. No
/// token is rejected, and nothing is written if the mark is already high enough.
///
/// If the object does not exist, it is created with the value `empty`, so that it can keep the
/// mark.
///
/// # Errors
///
/// Returns [`FencedError::Contended`] or [`FencedError::Store`]. It is safe to repeat the call.
pub fn fenced_load<S: CompareAndSet>(
    store: &mut S,
    token: u64,
    empty: S::Value,
) -> Result<S::Value, FencedError<S::Error>> {
    for _ in 0..ATTEMPTS_MAX {
        let stored = store.load().map_err(FencedError::Store)?;
        let stored_mark = mark_of(stored.as_ref());
        let new_mark = stored_mark.raise_for_load(token);

        // The version check makes the raise fail if a delayed write has changed the value.
        if new_mark != stored_mark {
            let version = stored.as_ref().map(|stored| &stored.version);
            let value = stored.as_ref().map_or(&empty, |stored| &stored.value);
            let swap = store.replace(version, new_mark, value);
            if swap.map_err(FencedError::Store)? == Swap::Changed {
                continue;
            }
        }
        return Ok(stored.map_or(empty, |stored| stored.value));
    }

    Err(FencedError::Contended)
}

/// Writes `value` with a writer's token, replacing any value that an earlier lock holder wrote.
///
/// # Errors
///
/// Returns a [`FencedError`]. Each variant documents whether the write may have been applied.
pub fn fenced_put<S: CompareAndSet<Value: Clone>>(
    store: &mut S,
    token: u64,
    value: &S::Value,
) -> Result<(), FencedError<S::Error>> {
    fenced_update(store, token, |_| value.clone())
}

/// Updates the value under a writer's token. `change` receives the current value, or `None` if the
/// object does not exist. It is called once per attempt, and only its last result is written.
///
/// # Errors
///
/// Returns a [`FencedError`]. Each variant documents whether the write may have been applied.
pub fn fenced_update<S: CompareAndSet>(
    store: &mut S,
    token: u64,
    mut change: impl FnMut(Option<&S::Value>) -> S::Value,
) -> Result<(), FencedError<S::Error>> {
    let mut last_attempt = None;
    for _ in 0..ATTEMPTS_MAX {
        let stored = store.load().map_err(FencedError::Store)?;
        let stored = stored.as_ref();

        // Check the token in every attempt, because a later holder may have caused the conflict.
        let stored_mark = mark_of(stored);
        let new_mark = stored_mark
            .admit_write(token)
            .map_err(FencedError::Refused)?;

        // A store client that retries automatically can report a conflict with its own successful
        // write. Applying `change` again would then repeat the update.
        if let (Some(stored), Some(last_attempt)) = (stored, &last_attempt)
            && stored_mark == new_mark
            && store.is_own_write(&stored.value, last_attempt)
        {
            return Ok(());
        }

        // The version check makes the write fail if the mark has changed since it was loaded.
        let value = change(stored.map(|stored| &stored.value));
        let version = stored.map(|stored| &stored.version);
        let swap = store.replace(version, new_mark, &value);
        match swap.map_err(FencedError::Store)? {
            Swap::Done => return Ok(()),
            Swap::Changed => last_attempt = Some(value),
        }
    }

    Err(FencedError::Contended)
}

/// Returns the object's high-water mark, or `HighWaterMark::NONE` if the object does not exist.
fn mark_of<T, V>(stored: Option<&Stored<T, V>>) -> HighWaterMark {
    stored.map_or(HighWaterMark::NONE, |stored| stored.mark)
}

/// The prefix that identifies the output of `seal` and its format version.
const MAGIC: [u8; 4] = *b"rmf1";

/// Combines a high-water mark and a value into one byte string, for stores that cannot keep the
/// mark separately. The format is `rmf1`, the mark as eight big-endian bytes, and then the value.
#[must_use]
pub fn seal(mark: HighWaterMark, value: &[u8]) -> Vec<u8> {
    [&MAGIC[..], &mark.highest().to_be_bytes(), value].concat()
}

/// Splits content produced by [`seal`] into the high-water mark and the value.
///
/// # Errors
///
/// Returns an [`UnsealError`] if the content was not produced by [`seal`].
pub fn unseal(content: &[u8]) -> Result<(HighWaterMark, &[u8]), UnsealError> {
    let sealed = content.strip_prefix(&MAGIC);
    let sealed = sealed.and_then(<[u8]>::split_first_chunk);
    let (mark_bytes, value) = sealed.ok_or(UnsealError::NotSealed)?;

    let mark =
        HighWaterMark::stored(u64::from_be_bytes(*mark_bytes)).map_err(UnsealError::BadMark)?;
    Ok((mark, value))
}

/// The error returned when content does not contain a valid high-water mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum UnsealError {
    /// The content was not produced by [`seal`].
    #[error(
        "the object has no fencing mark, so it was written without fencing; seal it once, \
         then use fenced writes everywhere"
    )]
    NotSealed,
    /// The stored high-water mark is invalid.
    #[error(transparent)]
    BadMark(BadMark),
}
