//! The baseline of a measurement over loopback: the machine's load, and round trips that do nothing else.
//!
//! `cargo xtask bench network` has this file too.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

/// So many round trips are timed.
const ROUND_TRIPS: usize = 2_000;

/// The load average over a minute.
pub(crate) fn load() -> io::Result<f64> {
    let text = std::fs::read_to_string("/proc/loadavg")?;
    let first = text.split_whitespace().next().unwrap_or_default();
    first.parse().map_err(io::Error::other)
}

/// The median round trip to one thread, which sends back what it reads.
pub(crate) fn echo() -> io::Result<Duration> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    std::thread::spawn(move || {
        let Ok((mut stream, _)) = listener.accept() else {
            return;
        };
        let _ = stream.set_nodelay(true);
        let mut bytes = [0; 64];
        while let Ok(count @ 1..) = stream.read(&mut bytes) {
            if stream.write_all(&bytes[..count]).is_err() {
                return;
            }
        }
    });
    round_trip(&address.to_string(), b"hello")
}

/// The median round trip of `PING` to the Redis that listens there.
pub(crate) fn ping(address: &str) -> io::Result<Duration> {
    round_trip(address, b"PING\r\n")
}

/// The median time from a message to the answer.
fn round_trip(address: &str, message: &[u8]) -> io::Result<Duration> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let mut took = Vec::with_capacity(ROUND_TRIPS);
    let mut answer = [0; 64];
    for _ in 0..ROUND_TRIPS {
        let began = Instant::now();
        stream.write_all(message)?;
        if stream.read(&mut answer)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        took.push(began.elapsed());
    }
    took.sort();
    Ok(took[ROUND_TRIPS / 2])
}
