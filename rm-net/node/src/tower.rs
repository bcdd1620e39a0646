//! A `tower` layer that serves each HTTP request while holding a lock. Requires the `tower`
//! feature.
//!
//! You provide a function that maps a request to a lock name and mode. The layer acquires that
//! lock, with a timeout, before it calls the inner service. It inserts a [`RequestLock`] into the
//! request's extensions, which provides the fencing token and reports whether the lock was lost.
//!
//! **Lock duration.** The lock is held until the response's body has ended or is dropped, and all
//! clones of the [`RequestLock`] have been dropped. A slow HTTP client can therefore prolong the
//! hold of a streamed body. Select no lock for an endless body, such as a stream of events.
//!
//! **Errors.** If the lock cannot be acquired, the request fails with a boxed [`AcquireError`],
//! following the convention of other `tower` layers. The error lists the blockers. With `axum`, use
//! a `HandleErrorLayer` to turn it into a response, such as 503 with `Retry-After`.
//!
//! **Lock loss.** The layer does not interrupt the service if the lock is lost. A handler that must
//! stop in that case should await [`RequestLock::lost`].
//!
//! **Cancellation.** Dropping the future cancels the lock request or releases the lock.
//!
//! **Readiness.** The layer is ready when the inner service is ready. Anything that the service
//! reserves in `poll_ready`, such as a concurrency slot, stays reserved while the request waits for
//! its lock. Place concurrency-limiting layers outside this layer, where they also bound the number
//! of waiting requests.
//!
#![cfg_attr(not(doctest), doc = include_str!("tower_example.md"))]

use std::error::Error;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::request::Parts;
use http::{Method, Request, Response};
use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;
use rm_core::runtime::Domain;
use rm_rwlock::all::{AnyGuard, LockSpec};
use rm_rwlock::{AcquireError, LockMode, LostReason, RwLock};
use tower_layer::Layer;
use tower_service::Service;

/// Default time that a request waits for its lock.
const TIMEOUT: Duration = Duration::from_secs(1);
/// After a timeout, how long to spend finding out who blocked the request.
const BLOCKER_QUERY_TIMEOUT: Duration = Duration::from_millis(250);

/// A type-erased error, as used by `tower` layers.
pub type BoxError = Box<dyn Error + Send + Sync>;

type LockSelector = dyn Fn(&Parts) -> Option<LockSpec> + Send + Sync;
type Label = dyn Fn(&Parts) -> Option<String> + Send + Sync;

/// A layer that serves each request while holding a lock. Clones are cheap.
#[derive(Clone)]
pub struct LockLayer {
    locks: Domain,
    which: Arc<LockSelector>,
    timeout: Duration,
    label: Arc<Label>,
}

impl LockLayer {
    /// Creates a layer that takes its locks from `locks`, such as
    /// [`Client::domain`](crate::Client::domain).
    ///
    /// `which` returns the name and mode of the lock that a request needs, or `None` if it needs no
    /// lock. Build the result with [`LockSpec::read`], [`LockSpec::write`] or [`by_method`].
    ///
    /// The name is derived from untrusted input, so build it from validated data such as route
    /// parameters. The request fails if the name is empty or longer than 255 bytes.
    pub fn new(
        locks: &Domain,
        which: impl Fn(&Parts) -> Option<LockSpec> + Send + Sync + 'static,
    ) -> Self {
        Self {
            locks: locks.clone(),
            which: Arc::new(which),
            timeout: TIMEOUT,
            label: Arc::new(|request| Some(request.method.to_string())),
        }
    }

    /// Sets the function that labels a request's lock. The label appears in traces and logs, and is
    /// shown to requests that wait for the lock. The default label is the HTTP method. Return
    /// `None` for no label.
    ///
    /// Every client that may request the lock can see the label, even without permission to inspect
    /// it. Avoid including the URL path, which often contains secrets.
    #[must_use]
    pub fn label(
        mut self,
        label: impl Fn(&Parts) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.label = Arc::new(label);
        self
    }

    /// Sets how long a request waits for its lock. The default is 1 s. After a timeout, identifying
    /// the blockers may take up to 250 ms more.
    #[must_use]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}

/// Selects the lock called `name`, in read mode for safe methods (GET, HEAD, OPTIONS, TRACE) and in
/// write mode otherwise.
pub fn by_method(method: &Method, name: impl AsRef<[u8]>) -> LockSpec {
    if method.is_safe() {
        LockSpec::read(name)
    } else {
        LockSpec::write(name)
    }
}

impl fmt::Debug for LockLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockLayer")
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

impl<S> Layer<S> for LockLayer {
    type Service = Locked<S>;

    fn layer(&self, service: S) -> Locked<S> {
        Locked {
            service,
            layer: self.clone(),
        }
    }
}

/// The service produced by [`LockLayer`].
#[derive(Clone, Debug)]
pub struct Locked<S> {
    service: S,
    layer: LockLayer,
}

impl<S, B, R> Service<Request<B>> for Locked<S>
where
    S: Service<Request<B>, Response = Response<R>> + Clone + Send + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send,
    B: Send + 'static,
{
    type Response = Response<LockedBody<R>>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.service.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        // Call the instance that was polled ready, and keep the clone for the next request.
        let clone = self.service.clone();
        let mut service = std::mem::replace(&mut self.service, clone);
        let layer = self.layer.clone();
        let (mut parts, body) = request.into_parts();
        Box::pin(async move {
            let lock = match (layer.which)(&parts) {
                Some(spec) => Some(RequestLock(Arc::new(take(&layer, &spec, &parts).await?))),
                None => None,
            };
            if let Some(lock) = &lock {
                parts.extensions.insert(lock.clone());
            }
            let response = service.call(Request::from_parts(parts, body)).await;
            let response = response.map_err(Into::into)?;
            Ok(response.map(|body| LockedBody { body, lock }))
        })
    }
}

pin_project! {
    /// The body of a response from [`Locked`], which holds the request's lock until its end.
    #[derive(Debug)]
    pub struct LockedBody<B> {
        #[pin]
        body: B,
        // Fields are dropped in order, so the body's destructor runs under the lock.
        lock: Option<RequestLock>,
    }
}

impl<B: Body> Body for LockedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let mut this = self.project();
        let frame = ready!(this.body.as_mut().poll_frame(cx));
        if frame.is_none() || this.body.is_end_stream() {
            *this.lock = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Acquires the lock. After a timeout, makes one `try` request, because the error from such a
/// request lists the blockers. That request is limited to [`BLOCKER_QUERY_TIMEOUT`].
async fn take(layer: &LockLayer, spec: &LockSpec, parts: &Parts) -> Result<AnyGuard, AcquireError> {
    let lock = RwLock::new(&layer.locks, spec.name());
    let label = (layer.label)(parts);
    let timeout = layer.timeout;
    // A macro is needed because each mode has its own request type.
    macro_rules! take {
        ($variant:ident, $ask:ident, $try_ask:ident) => {{
            let mut ask = lock.$ask().timeout(timeout);
            let mut again = lock.$try_ask();
            if let Some(label) = label {
                ask = ask.label(label.as_str());
                again = again.label(label);
            }
            let outcome = match ask.await {
                Err(late @ AcquireError::Timeout { .. }) => {
                    let named =
                        tokio::time::timeout(BLOCKER_QUERY_TIMEOUT, again.into_future()).await;
                    named.unwrap_or(Err(late))
                }
                other => other,
            };
            outcome.map(AnyGuard::$variant)
        }};
    }
    match spec.mode() {
        LockMode::Read => take!(Read, read_owned, try_read_owned),
        LockMode::Upgradable => take!(Upgradable, upgradable_read_owned, try_upgradable_read_owned),
        LockMode::Write => take!(Write, write_owned, try_write_owned),
    }
}

/// The lock held for a request, available as a request extension. Clones share the lock, which is
/// released when the last clone is dropped.
#[derive(Clone, Debug)]
#[must_use = "the lock is released when the last clone is dropped"]
pub struct RequestLock(Arc<AnyGuard>);

impl RequestLock {
    /// Returns the fencing token to pass to the storage that the lock protects. See
    /// [`Guard::fence`](rm_rwlock::Guard::fence).
    #[must_use]
    pub fn fence(&self) -> u64 {
        self.0.fence()
    }

    /// Returns the mode in which the lock is held.
    #[must_use]
    pub fn mode(&self) -> LockMode {
        self.0.mode()
    }

    /// Returns `true` if the lock is still valid according to this node's clock.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.0.is_valid()
    }

    /// Returns how long the lock stays valid if its lease is not renewed, or `None` if it has no
    /// lease.
    #[must_use]
    pub fn valid_for(&self) -> Option<Duration> {
        self.0.valid_for()
    }

    /// Waits until the lock is lost, and returns the reason. Never completes while the lock is
    /// valid. This method is cancel safe.
    pub async fn lost(&self) -> LostReason {
        match &*self.0 {
            AnyGuard::Read(guard) => guard.lost().await,
            AnyGuard::Upgradable(guard) => guard.lost().await,
            AnyGuard::Write(guard) => guard.lost().await,
        }
    }
}
