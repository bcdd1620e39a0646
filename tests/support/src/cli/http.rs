//! A minimal HTTP client that lets a test control every byte of a request.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::Value;

use super::Daemon;
use crate::process::TIMEOUT;
use crate::wait::wait_until;

/// An HTTP response.
#[derive(Debug)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The status line and the headers, in lowercase.
    pub head: String,
    /// The body.
    pub body: String,
}

impl Answer {
    /// Parses the body as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).expect("JSON")
    }
}

/// Starts a daemon that serves HTTP, and returns it with its HTTP address.
pub fn daemon(flags: &[&str]) -> (Daemon, String) {
    let daemon = Daemon::start_with(&[&["--http", "127.0.0.1:0"], flags].concat());
    let page = page(&daemon);
    (daemon, page)
}

/// Reads the HTTP address from the second line of the daemon's output.
pub fn page(daemon: &Daemon) -> String {
    let line = daemon.line().expect("the daemon prints its HTTP address");
    let event: Value = serde_json::from_str(&line).expect("an object");
    assert_eq!(event["event"], "page");
    event["address"].as_str().expect("an address").to_owned()
}

/// Sends a `GET` request.
pub fn get(address: &str, path: &str) -> Answer {
    request(address, "GET", path, "", "")
}

/// Requests `path` until the response satisfies `is_expected`, and returns that response.
#[track_caller]
pub fn get_until(address: &str, path: &str, is_expected: impl Fn(&Answer) -> bool) -> Answer {
    wait_until(&format!("{path} has the expected response"), || {
        let answer = get(address, path);
        if is_expected(&answer) {
            Ok(answer)
        } else {
            Err(answer)
        }
    })
}

/// Sends a request. Each line of `headers` must end with CRLF.
pub fn request(address: &str, method: &str, path: &str, headers: &str, body: &str) -> Answer {
    let length = body.len();
    let host = match headers.contains("Host:") {
        true => String::new(),
        false => format!("Host: {address}\r\n"),
    };
    send(
        address,
        &format!(
            "{method} {path} HTTP/1.1\r\n{host}{headers}Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        ),
    )
}

/// Sends `text` verbatim, and reads until the server closes the connection.
pub fn send(address: &str, text: &str) -> Answer {
    let mut stream = TcpStream::connect(address).expect("the server is listening");
    stream.set_read_timeout(Some(TIMEOUT)).expect("set");
    // The server may reject the request and close the connection before the write completes.
    let _ = stream.write_all(text.as_bytes());
    let mut bytes = Vec::new();
    let _ = stream.read_to_end(&mut bytes);
    let answer = String::from_utf8_lossy(&bytes).into_owned();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    let status = head
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok());
    Answer {
        status: status.unwrap_or_else(|| panic!("no answer: {answer:?}")),
        head: head.to_ascii_lowercase(),
        body: body.to_owned(),
    }
}
