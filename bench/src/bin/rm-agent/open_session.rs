//! Measures TLS overhead on an open session, both for acquires that contact the server and for
//! acquires that are served from the cache.

use std::time::{Duration, Instant};

use rm_net::Client;

use crate::fixture::Fixture;
use crate::{line, median_cell};

/// Number of first-time acquires.
const FIRST: u32 = 4_000;
/// Number of cached acquires timed as a batch, because a single one is below the clock's
/// resolution.
const CACHED: u32 = 1_000;
const CACHED_ROUNDS: u32 = 401;

pub(crate) async fn run(fixture: &Fixture) {
    let plain = fixture.plain_at(fixture.plain_addr()).client().await;
    let tls = fixture.tls_at(fixture.tls_addr()).client().await;
    println!("on a session that is open, over loopback");
    line("", &["plain", "TLS 1.3"].map(String::from));
    let (mut first, mut cached) = ([vec![], vec![]], [vec![], vec![]]);
    for n in 0..FIRST {
        for (client, spent) in [&plain, &tls].into_iter().zip(&mut first) {
            spent.push(read(client, &format!("first/{n}")).await);
        }
    }
    line("first read of a lock", &first.map(median_cell));
    for _ in 0..CACHED_ROUNDS {
        for (client, spent) in [&plain, &tls].into_iter().zip(&mut cached) {
            let lock = client.rw_lock("cached");
            let start = Instant::now();
            for _ in 0..CACHED {
                drop(lock.read().await.expect("cached"));
            }
            spent.push(start.elapsed() / CACHED);
        }
    }
    line("cached read", &cached.map(median_cell));
    println!();
    plain.close().await;
    tls.close().await;
}

async fn read(client: &Client, name: &str) -> Duration {
    let lock = client.rw_lock(name);
    let start = Instant::now();
    drop(lock.read().await.expect("granted"));
    start.elapsed()
}
