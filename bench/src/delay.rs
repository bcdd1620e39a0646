//! A TCP proxy that adds a fixed latency in each direction.
//!
//! The proxy in `rm-test-support` uses tokio, whose timers cannot resolve fractions of a
//! millisecond. This proxy uses threads instead, and keeps reading while earlier data is delayed.
//! Connecting costs no round trip here, which favors clients that connect often.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// Maximum number of chunks in flight per connection and direction. Beyond this limit the sender
/// blocks, as on a real network.
const IN_FLIGHT_MAX: usize = 1024;
const PIECE_BYTES: usize = 16 << 10;

/// Starts a proxy to `server` and returns its address. The proxy runs until the process exits.
pub fn delayed(server: SocketAddr, each_way: Duration) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            // On failure, the client sees a closed connection.
            let _ = connect(client, server, each_way);
        }
    });
    Ok(address)
}

fn connect(client: TcpStream, server: SocketAddr, each_way: Duration) -> io::Result<()> {
    let there = TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    there.set_nodelay(true)?;
    pass(client.try_clone()?, there.try_clone()?, each_way);
    pass(there, client, each_way);
    Ok(())
}

/// Forwards one direction of a connection.
fn pass(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (sent, in_flight) = mpsc::sync_channel::<(Instant, Vec<u8>)>(IN_FLIGHT_MAX);
    thread::spawn(move || {
        let mut piece = vec![0; PIECE_BYTES];
        while let Ok(count @ 1..) = from.read(&mut piece) {
            let due = Instant::now() + delay;
            if sent.send((due, piece[..count].to_vec())).is_err() {
                return;
            }
        }
    });
    thread::spawn(move || {
        // By default, Linux may extend each sleep by 50 µs. A failure only reduces the precision.
        #[cfg(target_os = "linux")]
        let _ = rustix::thread::set_current_timer_slack(Some(std::num::NonZeroU64::MIN));
        for (due, bytes) in in_flight {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                return;
            }
        }
        let _ = to.shutdown(Shutdown::Write);
    });
}
