//! Compares an acquire and release through the agent's HTTP API with Redis's `SET NX` lock.
//!
//! Both clients use one blocking socket and no library. The cases alternate in short batches, so
//! that background load affects them equally.
//!
//! ```text
//! cargo xtask bench http
//! ```

use std::error::Error;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rm_bench::stats::median_duration;
use rm_bench::table::{print_header, row};
use rm_test_support::built::artifact;
use rm_test_support::process::{ChildGuard, Listening};

const BATCHES: usize = 100;
const PAIRS_PER_BATCH: usize = 100;

/// Deletes a key if it still belongs to the caller.
const RELEASE: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

type Measured<T> = Result<T, Box<dyn Error>>;

struct LineSocket(BufReader<TcpStream>);

impl LineSocket {
    fn connect(address: &str) -> Measured<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    fn line(&mut self) -> Measured<String> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        line.truncate(line.trim_end().len());
        Ok(line)
    }

    /// Sends a command to Redis, and fails unless the first line of the reply is `expected`.
    fn redis(&mut self, words: &[&str], expected: &str) -> Measured<()> {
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
    fn http(&mut self, method: &str, id: &str, body: &str, expected: &str) -> Measured<()> {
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

fn start_redis() -> Measured<(ChildGuard, LineSocket)> {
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

fn rmd(flags: &[&str]) -> Result<Listening, String> {
    Listening::start(
        Command::new(artifact("rmd"))
            .args(["--json", "--log", "off"])
            .args(flags),
    )
}

fn main() -> Measured<()> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().display().to_string();
    let server = rmd(&[
        "--listen",
        "127.0.0.1:0",
        "--data-dir",
        &format!("{path}/data"),
    ])?;
    let socket = format!("unix:{path}/agent.sock");
    let agent = rmd(&[
        "--agent",
        "--listen",
        &socket,
        "--creditor",
        &server.address,
        "--lock-api",
        "127.0.0.1:0",
    ])?;
    let event = agent.lines.next().ok_or("the agent has no lock API")?;
    let address = event
        .split('"')
        .find(|it| it.starts_with("127."))
        .ok_or("no address")?;
    let (mut api, (_process, mut redis)) = (LineSocket::connect(address)?, start_redis()?);
    redis.redis(&["SCRIPT", "LOAD", RELEASE], "$40")?;
    let script = redis.line()?;

    let (mut times, mut number) = ([const { Vec::<Duration>::new() }; 3], 0);
    for case in (0..3).cycle().take(3 * BATCHES) {
        for _ in 0..PAIRS_PER_BATCH {
            number += 1;
            let (id, started) = (format!("{number:032}"), Instant::now());
            if case == 0 {
                redis.redis(&["SET", "lock", &id, "NX", "PX", "10000"], "+OK")?;
                redis.redis(&["EVALSHA", &script, "1", "lock", &id], ":1")?;
            } else {
                let name = if case == 1 { "lock" } else { &id };
                api.http("PUT", &id, &format!(r#"{{"name":"{name}"}}"#), "held")?;
                api.http("DELETE", &id, "", "204")?;
            }
            times[case].push(started.elapsed());
        }
    }
    let medians = times.map(|it| median_duration(it).as_secs_f64() * 1e6);
    print_header("| Acquire and release | Median | Ratio |");
    for (title, median) in ["Redis, SET NX", "HTTP, cached", "HTTP, first use"]
        .iter()
        .zip(medians)
    {
        let cells = [
            format!("{median:.1} µs"),
            format!("{:.2}", median / medians[0]),
        ];
        println!("{}", row(title, cells));
    }
    Ok(())
}
