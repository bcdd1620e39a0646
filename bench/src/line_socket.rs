//! A blocking client of Redis and of the HTTP lock API that uses no library.

use std::error::Error;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};

use rm_test_support::process::ChildGuard;

/// The result of a benchmark step.
pub type Measured<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// A connection for a line-based protocol.
#[derive(Debug)]
pub struct LineSocket(BufReader<TcpStream>);

impl LineSocket {
    /// Connects to `address`.
    pub fn connect(address: &str) -> Measured<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Reads one line, without its terminator.
    pub fn line(&mut self) -> Measured<String> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        line.truncate(line.trim_end().len());
        Ok(line)
    }

    /// Sends a command to Redis, and fails unless the first line of the reply is `expected`.
    pub fn redis(&mut self, words: &[&str], expected: &str) -> Measured<()> {
        let encode = |word: &&str| format!("${}\r\n{word}\r\n", word.len());
        let encoded: Vec<_> = words.iter().map(encode).collect();
        let command = format!("*{}\r\n{}", words.len(), encoded.concat());
        self.0.get_mut().write_all(command.as_bytes())?;
        let reply = self.line()?;
        (reply == expected)
            .then_some(())
            .ok_or_else(|| reply.into())
    }

    /// Sends a request about a hold, and fails unless the response contains `expected`.
    pub fn http(&mut self, method: &str, id: &str, body: &str, expected: &str) -> Measured<()> {
        let request = format!(
            "{method} /v1/holds/{id} HTTP/1.1\r\nHost: localhost\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        self.0.get_mut().write_all(request.as_bytes())?;
        let (mut response, mut length) = (self.line()?, 0);
        while let Some((name, value)) = self.line()?.split_once(": ") {
            if name == "content-length" {
                length = value.parse()?;
            }
        }
        (&mut self.0).take(length).read_to_string(&mut response)?;
        response
            .contains(expected)
            .then_some(())
            .ok_or_else(|| response.into())
    }
}

/// Starts Redis on a free port, and connects to it.
pub fn start_redis() -> Measured<(ChildGuard, LineSocket)> {
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let mut command = Command::new("redis-server");
    command.args(["--bind", "127.0.0.1", "--save", "", "--port"]);
    command
        .arg(address.port().to_string())
        .stdout(Stdio::piped());
    let mut redis = ChildGuard::spawn(&mut command)
        .map_err(|error| format!("install redis-server: {error}"))?;
    redis
        .stdout_lines()
        .find("Ready to accept")
        .ok_or("Redis did not start")?;
    Ok((redis, LineSocket::connect(&address.to_string())?))
}
