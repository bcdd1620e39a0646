//! Requests for a server's view, which need no session.
//!
//! A member answers only while its membership is valid.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use rm_core::view::View;
use rm_protocol::session::packet::{Body, Hello, HelloOptions, Release, WIRE_VERSION};

use crate::context::NodeContext;
use crate::sys::task::TaskSet;
use crate::transport::{Stream, Transport, packets};

/// Runs `ask` for all `addresses` concurrently, and returns the answers that arrive within
/// `timeout`. Cancel safe.
pub(crate) async fn ask_each<T, F>(
    addresses: &[String],
    timeout: Duration,
    ask: impl Fn(String) -> F,
) -> Vec<T>
where
    T: Send + 'static,
    F: Future<Output = Option<T>> + Send + 'static,
{
    let mut queries = TaskSet::default();
    for address in addresses {
        let query = tokio::time::timeout(timeout, ask(address.clone()));
        queries.spawn(async move { query.await.ok().flatten() });
    }

    let mut answers = Vec::new();
    while let Some(answer) = queries.join_next().await {
        answers.extend(answer.ok().flatten());
    }
    answers
}

/// Asks an endpoint for its newest view. Returns `None` if it has none.
pub(crate) async fn ask_for_view(
    context: &NodeContext,
    transport: &Transport,
    endpoint: &str,
) -> io::Result<Option<Arc<View>>> {
    let dialed = transport.dial(endpoint).await;
    ask_over(context, dialed.map_err(io::Error::other)?).await
}

/// Like [`ask_for_view`], but over an unused connection.
pub(crate) async fn ask_over(
    context: &NodeContext,
    stream: Stream,
) -> io::Result<Option<Arc<View>>> {
    match query(context, &context.name, HelloOptions::default(), stream).await? {
        Body::View(view) => Ok(Some(view)),
        _ => Ok(None),
    }
}

/// Sends a request for the view under `name` over an unused connection, and returns the answer.
pub(crate) async fn query(
    context: &NodeContext,
    name: &str,
    options: HelloOptions,
    stream: Stream,
) -> io::Result<Body> {
    // Record the connection, because the endpoint may be this node itself.
    let _outgoing = context.self_connections.note(&stream);

    // The session number 0 marks a request for the view.
    let hello = Hello {
        version: WIRE_VERSION,
        release: Release::CURRENT,
        name: name.into(),
        boot: context.incarnation.boot,
        ticket: context.ticket,
        session: 0,
        reg: 0,
        next_expected: 1,
        capitals: Vec::new(),
        options,
    };
    let answer = packets::greet(&stream, hello, &mut BytesMut::new()).await?;
    answer.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
