//! Dispatches requests to their handlers. An invalid request gets a JSON response with an error
//! message and a hint.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{HeaderValue, RETRY_AFTER};
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use rm_node::internal::NodeExt as _;

use super::metrics::Metrics;
use super::reply::{Handled, HttpReply};
use super::{
    BODY_BYTES_MAX, HttpSite, HttpState, PathSet, REQUEST_TIME, access, cluster, handlers,
    request_body,
};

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
    let timed_out = || HttpReply::unavailable("the request timed out", "try again later");
    let (Ok(mut reply) | Err(mut reply)) = reply.unwrap_or_else(|_| Err(timed_out()));
    Metrics::count_response(reply.status.as_u16());
    if is_head {
        reply.body.clear();
    }
    let is_unavailable = reply.status == StatusCode::SERVICE_UNAVAILABLE;
    let mut response = reply.into_response(HeaderMap::from_iter(access::HEADERS), methods);
    if is_unavailable {
        let seconds = HeaderValue::from_static("1");
        response.headers_mut().insert(RETRY_AFTER, seconds);
    }
    response
}

async fn route(
    state: &Arc<HttpState>,
    site: HttpSite,
    peer: SocketAddr,
    request: Request<Incoming>,
) -> Handled {
    access::check(request.method(), request.headers(), site.address, peer)?;
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    if site.paths == PathSet::Monitoring && !MONITORING_PATHS.contains(&path) {
        let hint = "this address serves only /healthz, /readyz, /routez and /metrics";
        return Err(HttpReply::unknown_path(hint));
    }
    let is_reading = matches!(head.method, Method::GET | Method::HEAD);
    if head.method == Method::PUT && path == "/log" {
        if state.node.has_rules() {
            return Err(HttpReply::refuse(
                StatusCode::FORBIDDEN,
                "cannot change the log filter over HTTP: this server has access rules, and \
                 HTTP requests are not authenticated",
                "set the log filter in the configuration file or with RUST_LOG, and restart \
                 the server",
            ));
        }
        return match request_body::read(body, BODY_BYTES_MAX).await {
            Ok(body) => Ok(handlers::change_log(state, &body)),
            Err(_) => Err(HttpReply::refuse(
                StatusCode::PAYLOAD_TOO_LARGE,
                "the request body is too long or incomplete",
                "send a log filter such as info,rm_net=debug",
            )),
        };
    }
    if !is_reading {
        return Err(HttpReply::refuse(
            StatusCode::METHOD_NOT_ALLOWED,
            "this path is read-only",
            "use GET; only /log accepts PUT",
        ));
    }
    if let Some((_, content_type, text)) = FILES.iter().find(|(file, _, _)| *file == path) {
        return Ok(HttpReply {
            content_type,
            ..HttpReply::text(StatusCode::OK, *text)
        });
    }
    match path {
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
        _ => Err(HttpReply::unknown_path(
            "the valid paths are: /, /metrics, /status, /waits, /why, /resources, /resource, \
             /healthz, /readyz, /routez, /log",
        )),
    }
}
