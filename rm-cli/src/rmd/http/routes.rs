//! Dispatches requests to their handlers. An invalid request gets a JSON response with an error
//! message and a hint.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use hyper::{Method, Request, Response, StatusCode};
use rm_node::internal::NodeExt as _;
use serde::Serialize;

use super::metrics::Metrics;
use super::{
    BODY_BYTES_MAX, HttpSite, HttpState, PathSet, REQUEST_TIME, access, cluster, handlers,
    request_body,
};
use crate::io::output::{escape_text, json};

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
/// The content type of the Prometheus text format.
const EXPOSITION: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The only paths that the monitoring listener serves.
const MONITORING_PATHS: [&str; 4] = ["/healthz", "/readyz", "/routez", "/metrics"];

/// The static files of the status page: path, content type and content.
const FILES: [(&str, &str, &str); 4] = [
    ("/", "text/html; charset=utf-8", include_str!("page.html")),
    (
        "/page.css",
        "text/css; charset=utf-8",
        include_str!("page.css"),
    ),
    (
        "/page.js",
        "text/javascript; charset=utf-8",
        include_str!("page.js"),
    ),
    ("/icon.svg", "image/svg+xml", include_str!("icon.svg")),
];

/// A handler's reply, before it is converted to an HTTP response.
#[derive(Debug)]
pub(super) struct HttpReply {
    pub(super) status: StatusCode,
    pub(super) content_type: &'static str,
    pub(super) body: Bytes,
}

/// A handler's reply, or the error response with which it ended early.
pub(super) type Handled = Result<HttpReply, HttpReply>;

/// The body of an error response: what is wrong, and how to fix it.
#[derive(Serialize)]
struct ErrorBody<'a> {
    error: &'a str,
    hint: &'a str,
}

impl HttpReply {
    pub(super) fn text(status: StatusCode, text: impl Into<Bytes>) -> Self {
        Self {
            status,
            content_type: TEXT,
            body: text.into(),
        }
    }

    pub(super) fn metrics(text: String) -> Self {
        Self {
            content_type: EXPOSITION,
            ..Self::text(StatusCode::OK, text)
        }
    }

    pub(super) fn json<T: Serialize>(status: StatusCode, object: &T) -> Self {
        Self {
            content_type: JSON,
            ..Self::text(status, json(object) + "\n")
        }
    }

    /// Returns a `200 OK` reply with `object` as JSON.
    pub(super) fn found<T: Serialize>(object: &T) -> Self {
        Self::json(StatusCode::OK, object)
    }

    /// Returns an error response. Clients show its text unchanged, so the text is escaped.
    pub(super) fn refuse(status: StatusCode, error: &str, hint: &str) -> Self {
        let (error, hint) = (&escape_text(error), &escape_text(hint));
        Self::json(status, &ErrorBody { error, hint })
    }
}

/// Handles a request, subject to the request timeout. This function is cancel safe, because the
/// only state change is to the log filter, and that change is atomic.
pub(super) async fn answer(
    state: &Arc<HttpState>,
    site: HttpSite,
    peer: SocketAddr,
    request: Request<Incoming>,
) -> Response<Full<Bytes>> {
    let methods = match request.uri().path() {
        "/log" => "GET, HEAD, PUT",
        _ => "GET, HEAD",
    };
    let is_head = request.method() == Method::HEAD;
    let reply = tokio::time::timeout(REQUEST_TIME, route(state, site, peer, request)).await;
    let reply = reply.unwrap_or_else(|_| {
        let error = "the request timed out";
        HttpReply::refuse(StatusCode::SERVICE_UNAVAILABLE, error, "try again later")
    });
    Metrics::count_response(reply.status.as_u16());
    let body = if is_head { Bytes::new() } else { reply.body };
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = reply.status;
    let headers = response.headers_mut();
    headers.extend(access::HEADERS);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(reply.content_type));
    match reply.status {
        StatusCode::METHOD_NOT_ALLOWED => {
            headers.insert(ALLOW, HeaderValue::from_static(methods));
        }
        StatusCode::SERVICE_UNAVAILABLE => {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        _ => {}
    }
    response
}

async fn route(
    state: &Arc<HttpState>,
    site: HttpSite,
    peer: SocketAddr,
    request: Request<Incoming>,
) -> HttpReply {
    if let Err(refused) = access::check(request.method(), request.headers(), site.address, peer) {
        return HttpReply::refuse(refused.status, refused.error, refused.hint);
    }
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    if site.paths == PathSet::Monitoring && !MONITORING_PATHS.contains(&path) {
        let hint = "this address serves only /healthz, /readyz, /routez and /metrics";
        return HttpReply::refuse(StatusCode::NOT_FOUND, "unknown path", hint);
    }
    let is_reading = matches!(head.method, Method::GET | Method::HEAD);
    if head.method == Method::PUT && path == "/log" {
        if state.node.has_rules() {
            return HttpReply::refuse(
                StatusCode::FORBIDDEN,
                "cannot change the log filter over HTTP: this server has access rules, and \
                 HTTP requests are not authenticated",
                "set the log filter in the configuration file or with RUST_LOG, and restart \
                 the server",
            );
        }
        return match request_body::read(body, BODY_BYTES_MAX).await {
            Ok(body) => handlers::change_log(state, &body),
            Err(_) => HttpReply::refuse(
                StatusCode::PAYLOAD_TOO_LARGE,
                "the request body is too long or incomplete",
                "send a log filter such as info,rm_net=debug",
            ),
        };
    }
    if !is_reading {
        return HttpReply::refuse(
            StatusCode::METHOD_NOT_ALLOWED,
            "this path is read-only",
            "use GET; only /log accepts PUT",
        );
    }
    if let Some((_, content_type, text)) = FILES.iter().find(|(file, _, _)| *file == path) {
        return HttpReply {
            content_type,
            ..HttpReply::text(StatusCode::OK, *text)
        };
    }
    let handled = match path {
        "/healthz" => Ok(handlers::health(state).await),
        "/readyz" => handlers::readiness(state).await,
        "/routez" => handlers::routability(state).await,
        "/metrics" => handlers::metrics(state).await,
        "/status" => handlers::status(state).await,
        "/resources" => handlers::resources(state, head.uri.query()).await,
        "/resource" => cluster::resource(state, head.uri.query()).await,
        "/waits" => cluster::waits(state, head.uri.query()).await,
        "/why" => cluster::why(state, head.uri.query()).await,
        "/log" => handlers::log_filter(state),
        _ => Err(HttpReply::refuse(
            StatusCode::NOT_FOUND,
            "unknown path",
            "the valid paths are: /, /metrics, /status, /waits, /why, /resources, /resource, \
             /healthz, /readyz, /routez, /log",
        )),
    };
    handled.unwrap_or_else(|refusal| refusal)
}
