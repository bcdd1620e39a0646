//! The replies of the HTTP handlers, and their conversion to responses.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Response, StatusCode};
use serde::Serialize;

use crate::io::output::{escape_text, json};

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
/// The content type of the Prometheus text format.
const EXPOSITION: &str = "text/plain; version=0.0.4; charset=utf-8";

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

    /// Refuses a request for a path that does not exist.
    pub(super) fn unknown_path(hint: &str) -> Self {
        Self::refuse(StatusCode::NOT_FOUND, "unknown path", hint)
    }

    /// Refuses a request that the server cannot answer at present.
    pub(super) fn unavailable(error: &str, hint: &str) -> Self {
        Self::refuse(StatusCode::SERVICE_UNAVAILABLE, error, hint)
    }

    /// Builds the response. `methods` lists the methods that the requested path accepts.
    pub(super) fn into_response(
        self,
        mut headers: HeaderMap,
        methods: &'static str,
    ) -> Response<Full<Bytes>> {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        if self.status == StatusCode::METHOD_NOT_ALLOWED {
            headers.insert(ALLOW, HeaderValue::from_static(methods));
        }

        let mut response = Response::new(Full::new(self.body));
        *response.status_mut() = self.status;
        *response.headers_mut() = headers;
        response
    }
}

/// Refuses a request that is invalid.
pub(super) fn invalid(error: &str, hint: &str) -> HttpReply {
    HttpReply::refuse(StatusCode::BAD_REQUEST, error, hint)
}
