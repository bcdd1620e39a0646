//! Observation of a lock's writer, with which followers find their leader.

use rm_core::id::NodeId;
use rm_core::inspect::{EntryKind, ResourceView};
use rm_core::runtime::{AcquireError, ObserveAt};

use crate::lock::RwLock;
use crate::mode::LockMode;

/// The holder of a write lock, as returned by [`RwLock::writer`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Writer {
    /// The label of the request, such as the leader's address. Empty if the request has none.
    pub label: String,
    /// The name of the holder's client or node.
    pub node: String,
    /// The holder's fencing token, which is the leader's term.
    pub fence: u64,
}

impl RwLock {
    /// Returns the current holder of the write lock, or `None` if there is none.
    ///
    /// The answer is a hint, which may be out of date when it arrives. This method borrows no
    /// credit, so it never delays a request. With access rules, it needs `inspect` on the name.
    ///
    /// # Errors
    ///
    /// Fails with [`AcquireError::Unavailable`] if the server or a possible holder does not answer.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("leader");
    /// let guard = lock.write().label("web-1").await?;
    /// assert!(lock.writer().await?.is_some_and(|leader| leader.label == "web-1"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub async fn writer(&self) -> Result<Option<Writer>, AcquireError> {
        self.observe_writer(ObserveAt::Now).await
    }

    /// Waits until the writer differs from `known`, and returns the new one. A writer with a lower
    /// token than `known` is ignored.
    ///
    /// The tasks of one client share a poll every 250 ms, so they can miss a brief hold. The wait
    /// continues while the server or the holder does not answer. This method is cancel safe.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::from_env().await?;
    /// let lock = client.rw_lock("leader");
    /// let mut leader = None;
    /// loop {
    ///     leader = lock.writer_changed(leader.as_ref()).await?;
    ///     println!("the leader is {:?}", leader.as_ref().map(|leader| &leader.label));
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if retrying cannot help, for example because an access rule forbids the query.
    pub async fn writer_changed(
        &self,
        known: Option<&Writer>,
    ) -> Result<Option<Writer>, AcquireError> {
        self.writer_after(known.map(|known| known.fence)).await
    }

    /// Like [`writer_changed`](Self::writer_changed), for a caller that knows only the token.
    #[doc(hidden)]
    pub async fn writer_after(&self, known: Option<u64>) -> Result<Option<Writer>, AcquireError> {
        let mut at = ObserveAt::Now;
        loop {
            match self.observe_writer(at).await {
                Ok(Some(writer)) if Some(writer.fence) > known => return Ok(Some(writer)),
                Ok(None) if known.is_some() => return Ok(None),
                Ok(_) | Err(AcquireError::Unavailable) => at = ObserveAt::NextPoll,
                Err(error) => return Err(error),
            }
        }
    }

    /// Queries the lock's state once, and returns its writer.
    #[doc(hidden)]
    pub async fn observe_writer(&self, at: ObserveAt) -> Result<Option<Writer>, AcquireError> {
        let resource = self.owned().map_err(|error| *error)?;
        let view = resource.observe(at).await?;
        view.map_or(Ok(None), writer_in)
    }
}

/// Returns the writer in `view`. Fails if the view neither shows a writer nor rules one out.
fn writer_in(view: ResourceView) -> Result<Option<Writer>, AcquireError> {
    let of_kind = |kind| view.entries.iter().filter(move |entry| entry.kind == kind);
    let writers = of_kind(EntryKind::Holds).filter(|entry| entry.mode == LockMode::Write.name());

    // The debtors answer at different times, so the view may span a handover.
    if let Some(writer) = writers.max_by_key(|entry| entry.fence) {
        return Ok(Some(Writer {
            label: writer.label.clone(),
            node: writer.node.clone(),
            fence: writer.fence.ok_or(AcquireError::Unavailable)?,
        }));
    }

    // A writer would have all the credit, so another holder or several loans rule one out. Loans
    // of absent debtors do not count, because they can all belong to the writer.
    let direct_loans = of_kind(EntryKind::Caches)
        .filter(|entry| entry.via.is_empty() && entry.node_id != NodeId::default());
    let is_shared = of_kind(EntryKind::Holds).next().is_some() || direct_loans.count() > 2;

    (is_shared || view.lists_all_holders())
        .then_some(None)
        .ok_or(AcquireError::Unavailable)
}
