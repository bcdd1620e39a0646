//! The routes of the lock API, and their responses.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use rm_core::runtime::AcquireError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::holds::{HoldEnd, HoldKey, HoldStatus, KnownState, NotStarted};
use super::proxied::HoldRefusal;
use super::request::HoldRequest;
use super::target::FenceFields;
use super::{ApiCaller, LockApi, NAMES_MAX, now};
use crate::io::output::{escape_text, millis, readable};
use crate::rmd::http::access;
use crate::rmd::http::reply::{Handled, HttpReply, invalid};
use crate::rmd::http::request_body::{self, BodyError};

/// The lengths of a valid ID. The shortest one has room for 128 bits.
const ID_LENGTHS: std::ops::RangeInclusive<usize> = 22..=64;
/// Maximum length of a body. It has room for the most locks with the longest names.
const BODY_BYTES_MAX: usize = 1 << 20;
/// How long a `PUT` waits for its grant, unless it is a try request.
const FIRST_WAIT: Duration = Duration::from_millis(100);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RenewBody {
    known: Option<KnownState>,
}

#[derive(Serialize)]
#[serde(tag = "state", rename_all = "lowercase")]
enum StateBody<'a> {
    Waiting,
    Held {
        #[serde(flatten)]
        fence: FenceFields,
        valid_ms: u64,
    },
    Lost {
        reason: &'a str,
    },
}

/// A path, with the hold that it names.
#[derive(Clone, Copy)]
enum LockRoute {
    Hold(HoldKey),
    Renew(HoldKey),
    Writer,
}

impl LockRoute {
    fn of(path: &str) -> Result<Self, HttpReply> {
        let rest = path.strip_prefix("/v1/holds/");
        let (id, route) = match rest.map(|rest| (rest, rest.split_once('/'))) {
            Some((id, None)) => (id, Self::Hold(HoldKey::of(id))),
            Some((_, Some((id, "renew")))) => (id, Self::Renew(HoldKey::of(id))),
            None if path == "/v1/writer" => return Ok(Self::Writer),
            _ => {
                let hint = "the paths are /v1/holds/ID, /v1/holds/ID/renew and /v1/writer";
                return Err(HttpReply::unknown_path(hint));
            }
        };
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if ID_LENGTHS.contains(&id.len()) && id.bytes().all(is_plain) {
            return Ok(route);
        }
        let error = "an ID must consist of 22 to 64 letters, digits, hyphens or underscores";
        Err(invalid(error, "use a new random UUID for each hold"))
    }

    const fn methods(self) -> &'static str {
        match self {
            Self::Hold(_) => "PUT, DELETE",
            Self::Renew(_) => "POST",
            Self::Writer => "GET",
        }
    }
}

impl LockApi {
    /// Handles a request. Cancel safe.
    pub(super) async fn answer(
        &'static self,
        caller: &ApiCaller,
        request: Request<Incoming>,
    ) -> Response<Full<Bytes>> {
        let route = LockRoute::of(request.uri().path());
        let methods = route.as_ref().map_or("", |route| route.methods());
        let (Ok(reply) | Err(reply)) = self.route(caller, route, request).await;
        self.refusals.report(&reply);

        let headers = [(CACHE_CONTROL, HeaderValue::from_static("no-store"))];
        reply.into_response(headers.into_iter().collect(), methods)
    }

    async fn route(
        &'static self,
        caller: &ApiCaller,
        route: Result<LockRoute, HttpReply>,
        request: Request<Incoming>,
    ) -> Handled {
        if let &ApiCaller::Tcp { local, peer } = caller {
            access::check(request.method(), request.headers(), local, peer)?;
        }
        let (route, received) = (route?, now());
        match (request.method().clone(), route) {
            (Method::PUT, LockRoute::Hold(key)) => {
                let request = HoldRequest::new(self, caller, read_json(request).await?)?;
                let is_try = request.timeout == Some(Duration::ZERO);
                let longest = if is_try { Duration::MAX } else { FIRST_WAIT };
                let started = self.start(key, request, received);
                let hold = started.map_err(|why| self.not_started(why))?;
                let known = Some(KnownState::Waiting);
                Ok(self.status(self.renew(&hold, received, known, longest).await))
            }
            (Method::POST, LockRoute::Renew(key)) => {
                let RenewBody { known } = read_json(request).await?;
                let hold = self.holds.find(key).map_err(|end| self.ended(end))?;
                Ok(self.status(self.renew(&hold, received, known, Duration::MAX).await))
            }
            (Method::DELETE, LockRoute::Hold(key)) => Ok(match self.holds.release(key) {
                HoldEnd::Released | HoldEnd::Refused(_) => {
                    HttpReply::text(StatusCode::NO_CONTENT, "")
                }
                lost @ HoldEnd::Lost(_) => self.ended(lost),
            }),
            (Method::GET, LockRoute::Writer) => self.writer(caller, request.uri().query()).await,
            _ => Err(HttpReply::refuse(
                StatusCode::METHOD_NOT_ALLOWED,
                "this path does not accept that method",
                &format!("use {}", route.methods()),
            )),
        }
    }

    fn not_started(&self, why: NotStarted) -> HttpReply {
        let too_many = |error: String| {
            let hint = "release holds, or try again later";
            HttpReply::refuse(StatusCode::TOO_MANY_REQUESTS, &error, hint)
        };
        match why {
            NotStarted::Ended(end) => self.ended(end),
            NotStarted::OtherBody => HttpReply::refuse(
                StatusCode::CONFLICT,
                "this ID belongs to a different request",
                "use a new random ID for each hold",
            ),
            NotStarted::TooMany => too_many(format!(
                "the agent already has its maximum of {} holds",
                self.holds.capacity
            )),
            NotStarted::TooManyNames => too_many(format!(
                "the agent's holds would have more than {NAMES_MAX} locks together"
            )),
            NotStarted::Unwatchable(error) => invalid(
                &format!("cannot watch the caller's process: {error}"),
                "omit `release_on_exit`, which needs Linux 5.3 or later",
            ),
        }
    }

    fn status(&self, status: HoldStatus) -> HttpReply {
        match status {
            HoldStatus::Waiting => HttpReply::found(&StateBody::Waiting),
            HoldStatus::Held { fence, validity } => HttpReply::found(&StateBody::Held {
                fence,
                valid_ms: millis(validity),
            }),
            HoldStatus::Over(end) => self.ended(end),
        }
    }

    fn ended(&self, end: HoldEnd) -> HttpReply {
        let reason = match &end {
            HoldEnd::Released => "the hold was released",
            HoldEnd::Lost(loss) => &loss.reason,
            HoldEnd::Refused(refusal) => {
                let reply = refused(refusal);
                if reply.status == StatusCode::SERVICE_UNAVAILABLE && self.stopping.is_cancelled() {
                    let hint = "try again after its restart, with a new ID";
                    return HttpReply::refuse(reply.status, "the agent is stopping", hint);
                }
                return reply;
            }
        };

        // Clients show the reason unchanged, and it may quote an operator.
        let reason = &escape_text(reason);
        HttpReply::json(StatusCode::GONE, &StateBody::Lost { reason })
    }
}

/// Reads a JSON object. An empty body stands for an empty object.
async fn read_json<T: DeserializeOwned>(request: Request<Incoming>) -> Result<T, HttpReply> {
    let (head, body) = request.into_parts();
    let body = request_body::read(body, BODY_BYTES_MAX).await;
    let body = body.map_err(|error| match error {
        BodyError::TooLong => HttpReply::refuse(
            StatusCode::PAYLOAD_TOO_LARGE,
            &format!("the body is longer than {BODY_BYTES_MAX} bytes"),
            "list fewer locks, or shorten `label`",
        ),
        BodyError::Incomplete => invalid("the body is incomplete", "send it again"),
    })?;
    let content_type = head.headers.get(CONTENT_TYPE).map(HeaderValue::to_str);
    let content_type = content_type.and_then(Result::ok).unwrap_or_default();
    let media_type = content_type.split(';').next().unwrap_or_default();
    if !body.is_empty() && !media_type.trim().eq_ignore_ascii_case("application/json") {
        return Err(HttpReply::refuse(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "the body must be JSON",
            "set Content-Type: application/json",
        ));
    }
    let text = if body.is_empty() { &b"{}"[..] } else { &body };
    let hint = "see clients/openapi.json for the fields";
    if !text.trim_ascii_start().starts_with(b"{") {
        return Err(invalid("the body is not a JSON object", hint));
    }
    serde_json::from_slice(text).map_err(|error| invalid(&error.to_string(), hint))
}

pub(super) fn refused(HoldRefusal { error, name }: &HoldRefusal) -> HttpReply {
    let again = "try again, with a new ID for a hold";
    let (status, hint) = match error {
        AcquireError::Busy { .. }
        | AcquireError::Timeout { .. }
        | AcquireError::WouldDeadlock { .. } => (StatusCode::CONFLICT, again),
        AcquireError::NotAllowed { .. } => (StatusCode::FORBIDDEN, "change the access rules"),
        AcquireError::Refused => (StatusCode::TOO_MANY_REQUESTS, again),
        AcquireError::Unavailable | AcquireError::ShuttingDown => {
            (StatusCode::SERVICE_UNAVAILABLE, again)
        }
        _ => (
            StatusCode::BAD_REQUEST,
            "correct the request or the server's settings",
        ),
    };
    let holders = error.holders().iter();
    let holders = holders.map(|it| json!({"node": it.node, "label": it.label, "mode": it.mode}));
    let holders: Vec<_> = holders.collect();
    let error = match name {
        Some(name) => format!("lock \"{}\": {error}", readable(name.as_bytes())),
        None => error.to_string(),
    };
    let body = json!({"error": error, "hint": hint, "holders": holders});
    HttpReply::json(status, &body)
}
