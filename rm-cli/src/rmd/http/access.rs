//! Access control for the HTTP interface.
//!
//! Any client that can reach the address has the read access of `anonymous`. The address that shows
//! lock names is on loopback unless `rmd` runs with `--insecure`. However, a browser on this
//! machine can reach it too, and a browser runs untrusted pages. Three defenses keep them out:
//!
//! - **Host check.** An attacker can serve a page under a name and then point that name at
//!   127.0.0.1 (DNS rebinding). The page's requests carry that name in the `Host` header, so on
//!   loopback the server accepts only loopback names.
//! - **Origin check.** A mutating request is refused if it comes from a page of another origin, or
//!   from another machine.
//! - **No cross-origin access.** No response allows other origins to read it, and the status page
//!   runs only its own script.

use std::net::{IpAddr, SocketAddr};

use hyper::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, HOST, HeaderMap, HeaderName, HeaderValue, ORIGIN,
    REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Method, StatusCode};

use super::reply::{HttpReply, invalid};

/// Security headers for every response. The status page cannot load content from other origins, and
/// other origins cannot load content from this server.
pub(super) const HEADERS: [(HeaderName, HeaderValue); 6] = [
    (
        CONTENT_SECURITY_POLICY,
        HeaderValue::from_static(
            "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; \
             base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        ),
    ),
    (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    (REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
    (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    (
        HeaderName::from_static("cross-origin-resource-policy"),
        HeaderValue::from_static("same-origin"),
    ),
    (
        HeaderName::from_static("cross-origin-opener-policy"),
        HeaderValue::from_static("same-origin"),
    ),
];

/// Checks that a request from `peer` to `local` is allowed.
pub(super) fn check(
    method: &Method,
    headers: &HeaderMap,
    local: SocketAddr,
    peer: SocketAddr,
) -> Result<(), HttpReply> {
    let is_reading = matches!(*method, Method::GET | Method::HEAD);
    if !is_reading && !is_here(peer.ip()) {
        let error = "changes are accepted only from this machine";
        let hint = "send the request from the machine on which rmd runs";
        return Err(HttpReply::refuse(StatusCode::FORBIDDEN, error, hint));
    }
    let mut hosts = headers.get_all(HOST).iter();
    let (Some(Ok(host)), None) = (hosts.next().map(HeaderValue::to_str), hosts.next()) else {
        let error = "the request must have exactly one Host header";
        let hint = "set the Host header to the address that you connect to";
        return Err(invalid(error, hint));
    };
    if (is_here(local.ip()) || !is_reading) && !is_loopback_host(host) {
        let error = "the Host header is not a loopback name or address";
        let hint = "use http://127.0.0.1, http://[::1] or http://localhost, with the port";
        return Err(HttpReply::refuse(
            StatusCode::MISDIRECTED_REQUEST,
            error,
            hint,
        ));
    }
    if !is_reading && !is_own_origin(headers, host) {
        let error = "cross-origin requests are not allowed";
        let hint = "send the request with a tool such as curl, without an Origin header";
        return Err(HttpReply::refuse(StatusCode::FORBIDDEN, error, hint));
    }
    Ok(())
}

fn is_here(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

/// Returns `true` if `host`, with an optional port, is a loopback address or `localhost`.
fn is_loopback_host(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if !port.contains(']') => {
            if port.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit()) {
                return false;
            }
            name
        }
        _ => host,
    };
    let bracketed = name
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let ip = match bracketed {
        Some(digits) => digits.parse().map(IpAddr::V6),
        None => name.parse().map(IpAddr::V4),
    };
    ip.is_ok_and(is_here) || name.eq_ignore_ascii_case("localhost")
}

/// Returns `true` if the request comes from this server's own page or not from a page at all.
fn is_own_origin(headers: &HeaderMap, host: &str) -> bool {
    let mut origins = headers.get_all(ORIGIN).iter();
    let is_own = |origin: &HeaderValue| {
        let origin = origin.to_str();
        origin.is_ok_and(|origin| origin.strip_prefix("http://") == Some(host))
    };
    let site = headers.get("sec-fetch-site");
    let is_elsewhere = site.is_some_and(|site| site != "same-origin" && site != "none");
    !is_elsewhere && origins.all(is_own)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: &str = "127.0.0.1:7680";
    const PUBLIC: &str = "0.0.0.0:7680";
    const FAR: &str = "192.0.2.7:4000";

    fn status(method: &Method, local: &str, peer: &str, headers: &[(&'static str, &str)]) -> u16 {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, value.parse().unwrap());
        }
        let checked = check(method, &map, local.parse().unwrap(), peer.parse().unwrap());
        checked.map_or_else(|refused| refused.status.as_u16(), |()| 200)
    }

    #[test]
    fn loopback_listener_accepts_only_loopback_host_names() {
        let get = |host: &str| status(&Method::GET, LOCAL, LOCAL, &[("host", host)]);
        for good in [
            "127.0.0.1:7680",
            "localhost",
            "LocalHost:1",
            "[::1]:7680",
            "127.9.9.9",
            "[::ffff:127.0.0.1]",
        ] {
            assert_eq!(get(good), 200, "{good}");
        }
        for bad in [
            "evil.example:7680",
            "192.0.2.1",
            "localhost.evil.example",
            "127.0.0.1.evil.example",
            "",
            ":80",
            "localhost:",
            "localhost:x",
            "a@localhost:1",
            "[::2]",
        ] {
            assert_eq!(get(bad), 421, "{bad}");
        }
        assert_eq!(status(&Method::GET, LOCAL, LOCAL, &[]), 400);
        let two = [("host", "localhost"), ("host", "localhost")];
        assert_eq!(status(&Method::GET, LOCAL, LOCAL, &two), 400);
    }

    #[test]
    fn public_listener_allows_any_reader_but_only_local_writers() {
        let host = [("host", "rm-1.example:7680")];
        assert_eq!(status(&Method::GET, PUBLIC, FAR, &host), 200);
        assert_eq!(status(&Method::PUT, PUBLIC, FAR, &host), 403);
        assert_eq!(status(&Method::PUT, PUBLIC, LOCAL, &host), 421);
        let here = [("host", "127.0.0.1:7680")];
        assert_eq!(status(&Method::PUT, PUBLIC, LOCAL, &here), 200);
    }

    #[test]
    fn cross_origin_writes_are_refused() {
        let put = |more: (&'static str, &str)| {
            status(
                &Method::PUT,
                LOCAL,
                LOCAL,
                &[("host", "127.0.0.1:7680"), more],
            )
        };
        assert_eq!(put(("accept", "*/*")), 200);
        assert_eq!(put(("origin", "http://127.0.0.1:7680")), 200);
        assert_eq!(put(("origin", "http://127.0.0.1:80")), 403);
        assert_eq!(put(("origin", "https://evil.example")), 403);
        assert_eq!(put(("origin", "null")), 403);
        assert_eq!(put(("sec-fetch-site", "cross-site")), 403);
        assert_eq!(put(("sec-fetch-site", "same-origin")), 200);
    }
}
