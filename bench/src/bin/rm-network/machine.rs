//! The machine summary that is printed above the results. It shows the load average, the raw
//! round-trip time and the Redis `PING` time.

use std::io::{self, BufRead as _, BufReader};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::Duration;

use rm_bench::baseline;
use rm_test_support::process::ChildGuard;

pub(crate) fn line() -> String {
    let told = |time: io::Result<Duration>| match time {
        Ok(time) => format!("{time:.1?}"),
        Err(error) => format!("not measured ({error})"),
    };
    let load = baseline::load().map_or("unknown".into(), |load| load.to_string());
    let (echo, ping) = (told(baseline::echo()), told(ping()));
    format!("load {load}; raw round trip: {echo}; Redis PING: {ping}")
}

/// Starts a Redis server on loopback and measures the round-trip time of a `PING`.
fn ping() -> io::Result<Duration> {
    let dir = tempfile::tempdir()?;
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let mut command = Command::new("redis-server");
    command
        .args(["--bind", "127.0.0.1", "--save", "", "--port"])
        .arg(address.port().to_string())
        .current_dir(dir.path())
        .stdout(Stdio::piped());
    let mut redis = ChildGuard::spawn(&mut command)?;
    let log = BufReader::new(redis.stdout.take().expect("it is piped"));
    let mut lines = log.lines().map_while(Result::ok);
    // Wait until Redis has bound the port. Otherwise the port may belong to another process.
    match lines.any(|line| line.contains("Ready to accept")) {
        true => baseline::ping(&address.to_string()),
        false => Err(io::Error::other("redis-server did not start")),
    }
}
