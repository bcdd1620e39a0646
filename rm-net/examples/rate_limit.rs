//! A concurrency limit and a rate limit on calls to an external service. Both are enforced across
//! all instances of your service.
//!
//! Run it with `cargo run -p rm-net --example rate_limit`.
//!
//! The part to copy is [`Limits`]:
//!
//! - **A concurrency limit** is a semaphore. Each call holds a permit and releases it when it
//!   finishes. If an instance dies, its permits are reclaimed when its lease expires.
//! - **A rate limit** *consumes* a unit before each call and refills it one window after the call.
//!   Each unit is therefore used at most once per window, which limits the calls of all instances
//!   in any window. If an instance dies, its units are reclaimed when its lease expires, so choose
//!   a lease that is longer than the window.
//!
//! Semaphore units stay cached at the instance that used them last, so a busy instance rarely
//! contacts the server.
//!
//! The rest of the file runs a scenario. Three instances each make forty calls as fast as they can,
//! and the service checks the limits.

use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rm_net::{Client, Node};
use rm_types::{AcquireError, Semaphore};
use tokio::task::JoinSet;

type Failure = Box<dyn Error + Send + Sync>;

const CONCURRENCY: u64 = 4;
const IN_WINDOW: u64 = 30;
const WINDOW: Duration = Duration::from_millis(250);

/// One instance's handles to the shared limits.
#[derive(Clone)]
struct Limits {
    at_once: Semaphore,
    in_window: Semaphore,
}

impl Limits {
    fn new(client: &Client) -> Self {
        // All instances must use the same number of units, because that number is part of the
        // semaphore's name.
        Self {
            at_once: client.semaphore("payments/calls", CONCURRENCY),
            in_window: client.semaphore("payments/rate", IN_WINDOW),
        }
    }

    /// Runs `call` as soon as both the concurrency limit and the rate limit allow it.
    async fn call<R>(&self, call: impl Future<Output = R>) -> Result<R, AcquireError> {
        let timeout = Duration::from_secs(30);
        let permit = self.at_once.acquire(1).timeout(timeout).await?;
        self.in_window.consume(1).timeout(timeout).await?;
        let result = call.await;
        drop(permit);
        let in_window = self.in_window.clone();
        tokio::spawn(async move {
            tokio::time::sleep(WINDOW).await;
            // Ignore errors. If this instance was disconnected during the call, the server has
            // already reclaimed its semaphore units.
            let _ = in_window.refill(1);
        });
        Ok(result)
    }
}

/// The external service, which records each call.
#[derive(Default)]
struct Payments {
    calls: Mutex<Vec<Instant>>,
    now: AtomicUsize,
    most: AtomicUsize,
}

impl Payments {
    fn calls(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn pay(&self) {
        let now = 1 + self.now.fetch_add(1, Ordering::SeqCst);
        self.most.fetch_max(now, Ordering::SeqCst);
        self.calls().push(Instant::now());
        tokio::task::yield_now().await;
        self.now.fetch_sub(1, Ordering::SeqCst);
    }
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
pub(crate) async fn main() -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let server = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
    let server = server.start().await?;
    let address = server
        .local_addr()
        .ok_or("the server is not listening")?
        .to_string();

    let payments = Arc::new(Payments::default());
    let mut calls = JoinSet::new();
    let mut instances = Vec::new();
    for _ in 0..3 {
        let client = Client::from_env().endpoint(&address).await?;
        let limits = Limits::new(&client);
        instances.push(client);
        for _ in 0..40 {
            let (limits, payments) = (limits.clone(), Arc::clone(&payments));
            calls.spawn(async move { limits.call(payments.pay()).await });
        }
    }
    let began = Instant::now();
    while let Some(done) = calls.join_next().await {
        done??;
    }
    let took = began.elapsed();
    for client in instances {
        client.close().await;
    }
    server.stop().await;

    let mut calls = std::mem::take(&mut *payments.calls());
    calls.sort_unstable();
    let most = payments.most.load(Ordering::SeqCst);
    // At most `IN_WINDOW` calls may fall within one rate-limit window, so calls that are
    // `IN_WINDOW` positions apart must be at least one window apart in time.
    let pairs = calls.iter().zip(calls.iter().skip(IN_WINDOW as usize));
    let shortest = pairs
        .map(|(one, next)| *next - *one)
        .min()
        .unwrap_or_default();
    println!(
        "{} calls of three instances in {took:.1?}: at most {most} concurrently,",
        calls.len()
    );
    println!(
        "and any {} of them took at least {shortest:.1?}",
        IN_WINDOW + 1
    );
    if calls.len() == 120 && most <= CONCURRENCY as usize && shortest >= WINDOW {
        Ok(())
    } else {
        Err("a limit was exceeded".into())
    }
}
