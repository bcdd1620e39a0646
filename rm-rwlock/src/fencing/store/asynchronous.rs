//! The async version of [`store`](super). It works with any runtime.
//!
//! If a future is dropped, the object is either unchanged or has both the new value and the new
//! high-water mark, depending on how far the store's call got. In both cases, it is safe to write
//! again with the same token.

use core::future::Future;

use super::{ATTEMPTS_MAX, FencedError, HighWaterMark, Stored, Swap, mark_of};

/// The async version of [`CompareAndSet`](super::CompareAndSet). You can implement its methods with
/// `async fn`.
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
    fn load(&mut self) -> impl Future<Output = Loaded<Self>> + Send;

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
    ) -> impl Future<Output = Result<Swap, Self::Error>> + Send;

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

/// Raises the high-water mark and returns the value, for a read that feeds a write or a cache. No
/// token is rejected, and nothing is written if the mark is already high enough.
///
/// If the object does not exist, it is created with the value `empty`, so that it can keep the
/// mark.
///
/// # Errors
///
/// Returns [`FencedError::Contended`] or [`FencedError::Store`]. It is safe to repeat the call.
pub async fn fenced_load<S: CompareAndSet>(
    store: &mut S,
    token: u64,
    empty: S::Value,
) -> Result<S::Value, FencedError<S::Error>> {
    for _ in 0..ATTEMPTS_MAX {
        let stored = store.load().await.map_err(FencedError::Store)?;
        let stored_mark = mark_of(stored.as_ref());
        let new_mark = stored_mark.raise_for_load(token);

        // The version check makes the raise fail if a delayed write has changed the value.
        if new_mark != stored_mark {
            let version = stored.as_ref().map(|stored| &stored.version);
            let value = stored.as_ref().map_or(&empty, |stored| &stored.value);
            let swap = store.replace(version, new_mark, value).await;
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
pub async fn fenced_put<S: CompareAndSet<Value: Clone>>(
    store: &mut S,
    token: u64,
    value: &S::Value,
) -> Result<(), FencedError<S::Error>> {
    fenced_update(store, token, |_| value.clone()).await
}

/// Updates the value under a writer's token. `change` receives the current value, or `None` if the
/// object does not exist. It is called once per attempt, and only its last result is written.
///
/// # Errors
///
/// Returns a [`FencedError`]. Each variant documents whether the write may have been applied.
pub async fn fenced_update<S: CompareAndSet>(
    store: &mut S,
    token: u64,
    mut change: impl FnMut(Option<&S::Value>) -> S::Value,
) -> Result<(), FencedError<S::Error>> {
    let mut last_attempt = None;
    for _ in 0..ATTEMPTS_MAX {
        let stored = store.load().await.map_err(FencedError::Store)?;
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
        let swap = store.replace(version, new_mark, &value).await;
        match swap.map_err(FencedError::Store)? {
            Swap::Done => return Ok(()),
            Swap::Changed => last_attempt = Some(value),
        }
    }

    Err(FencedError::Contended)
}
