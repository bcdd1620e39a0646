//! Tests of the `tower` layer: which lock a request gets, how long the lock is held, and what
//! happens if acquiring it fails.

use std::convert::Infallible;
use std::future::{Future, Ready, ready};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use axum::body::Body;
use futures_util::stream;
use http::{Method, Request, Response};
use http_body_util::BodyExt as _;
use rm_net::Node;
use rm_net::tower::{BoxError, LockLayer, RequestLock, by_method};
use rm_rwlock::{AcquireError, LockMode};
use tower::{Layer, Service, ServiceExt, service_fn};

/// A handler's response, whose extensions contain the lock that was attached to the request.
type Answer = Response<()>;

fn request(method: Method, path: &str) -> Request<()> {
    let request = Request::builder().method(method).uri(path).body(());
    request.expect("a request")
}

fn by_path(node: &Node) -> LockLayer {
    LockLayer::new(node.domain(), |request| {
        let name = request.uri.path().strip_prefix("/volumes/")?;
        Some(by_method(&request.method, name))
    })
}

/// Returns the request's lock in the response.
async fn echo_lock(request: Request<()>) -> Result<Answer, Infallible> {
    let mut answer = Response::new(());
    *answer.extensions_mut() = request.extensions().clone();
    Ok(answer)
}

/// Never responds.
async fn hang(_: Request<()>) -> Result<Answer, Infallible> {
    std::future::pending().await
}

async fn answer(layer: &LockLayer, request: Request<()>) -> Option<RequestLock> {
    let answer = layer.layer(service_fn(echo_lock)).oneshot(request).await;
    answer.expect("an answer").extensions_mut().remove()
}

#[tokio::test]
async fn mutating_request_gets_an_exclusive_lock_and_a_writer_token() {
    let node = Node::in_process();
    let lock = answer(&by_path(&node), request(Method::POST, "/volumes/a")).await;
    let lock = lock.expect("the path names a lock");
    assert_eq!((lock.mode(), lock.fence() % 2), (LockMode::Write, 1));
    assert!(lock.is_valid() && lock.valid_for().is_none());
    assert!(node.rw_lock("a").try_read().await.is_err());
    assert!(node.rw_lock("b").try_write().await.is_ok());
}

#[tokio::test]
async fn read_only_requests_share_the_lock() {
    let node = Node::in_process();
    let layer = by_path(&node);
    let one = answer(&layer, request(Method::GET, "/volumes/a")).await;
    let other = answer(&layer, request(Method::HEAD, "/volumes/a")).await;
    let modes = [one, other].map(|lock| lock.map(|lock| lock.mode()));
    assert_eq!(modes, [Some(LockMode::Read); 2]);
}

#[tokio::test]
async fn a_request_that_names_no_lock_takes_none() {
    let node = Node::in_process();
    let lock = answer(&by_path(&node), request(Method::POST, "/health")).await;
    assert!(lock.is_none());
}

#[tokio::test]
async fn the_lock_lasts_as_long_as_the_last_clone() {
    let node = Node::in_process();
    let lock = answer(&by_path(&node), request(Method::POST, "/volumes/a")).await;
    let clone = lock.clone();
    drop(lock);
    assert!(node.rw_lock("a").try_write().await.is_err());
    drop(clone);
    assert!(node.rw_lock("a").try_write().await.is_ok());
}

/// Responds with a body of two chunks, and keeps no clone of the lock.
async fn download(_: Request<()>) -> Result<Response<Body>, Infallible> {
    let chunks = stream::iter(["one", "two"].map(Ok::<_, Infallible>));
    Ok(Response::new(Body::from_stream(chunks)))
}

#[tokio::test]
async fn the_lock_lasts_until_the_body_ends() {
    let node = Node::in_process();
    let service = by_path(&node).layer(service_fn(download));
    let answer = service.oneshot(request(Method::GET, "/volumes/a")).await;
    let mut body = answer.expect("an answer").into_body();

    for _ in 0..2 {
        assert!(node.rw_lock("a").try_write().await.is_err());
        assert!(body.frame().await.is_some());
    }
    assert!(body.frame().await.is_none());
    assert!(node.rw_lock("a").try_write().await.is_ok());
}

#[tokio::test]
async fn dropped_body_releases_the_lock() {
    let node = Node::in_process();
    let service = by_path(&node).layer(service_fn(download));
    let answer = service.oneshot(request(Method::GET, "/volumes/a")).await;
    assert!(node.rw_lock("a").try_write().await.is_err());
    drop(answer);
    assert!(node.rw_lock("a").try_write().await.is_ok());
}

#[tokio::test]
async fn timed_out_request_fails_and_names_the_holder() {
    let node = Node::in_process();
    let _held = answer(&by_path(&node), request(Method::PUT, "/volumes/a")).await;
    let layer = by_path(&node).timeout(Duration::from_millis(10));
    let service = layer.layer(service_fn(echo_lock));
    let failed = service.oneshot(request(Method::GET, "/volumes/a")).await;
    let error: BoxError = failed.expect_err("it is held");
    let text = error.to_string();
    assert!(text.contains("\"PUT\""), "{text}");
    assert!(
        !text.contains("volumes"),
        "the error must not reveal the path: {text}"
    );
    let error = error.downcast::<AcquireError>().expect("an AcquireError");
    assert!(matches!(*error, AcquireError::Busy { .. }), "{error}");
}

#[tokio::test]
async fn invalid_lock_name_fails_the_request() {
    let node = Node::in_process();
    let service = by_path(&node).layer(service_fn(echo_lock));
    let failed = service.oneshot(request(Method::GET, "/volumes/")).await;
    let error = failed
        .expect_err("an empty name")
        .downcast::<AcquireError>();
    assert!(matches!(error.as_deref(), Ok(AcquireError::BadName(_))));
}

#[tokio::test]
async fn dropped_call_releases_its_lock_or_cancels_its_request() {
    let node = Node::in_process();
    let layer = by_path(&node);
    let mut cx = Context::from_waker(Waker::noop());
    {
        let write = || request(Method::POST, "/volumes/a");
        let mut served = pin!(layer.layer(service_fn(hang)).oneshot(write()));
        assert!(served.as_mut().poll(&mut cx).is_pending());
        let mut waits = pin!(layer.layer(service_fn(echo_lock)).oneshot(write()));
        assert!(waits.as_mut().poll(&mut cx).is_pending());
        assert_eq!(node.totals().waiting, 1);
        assert!(node.rw_lock("a").try_read().await.is_err());
    }
    assert_eq!(node.totals().waiting, 0);
    assert!(node.rw_lock("a").try_write().await.is_ok());
}

/// A service that panics if it is called before `poll_ready`. Its clones start out not ready.
#[derive(Default)]
struct Strict {
    is_ready: bool,
}

impl Clone for Strict {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Service<Request<()>> for Strict {
    type Response = Answer;
    type Error = Infallible;
    type Future = Ready<Result<Answer, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.is_ready = true;
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<()>) -> Self::Future {
        assert!(self.is_ready, "called before it was ready");
        ready(Ok(Response::new(())))
    }
}

#[tokio::test]
async fn the_service_that_is_called_is_the_one_that_was_ready() {
    let node = Node::in_process();
    let mut service = by_path(&node).layer(Strict::default());
    for _ in 0..2 {
        let ready = ServiceExt::<Request<()>>::ready(&mut service).await;
        let call = ready
            .expect("ready")
            .call(request(Method::POST, "/volumes/a"));
        assert!(call.await.is_ok());
    }
}
