//! Tests of the background threads. The server runs only as many workers as it has work for, and a
//! stalled thread costs no lease.
//!
//! All nodes in a process share the workers, so these tests have their own binary and run one at a
//! time. With a single CPU there is only one worker, and the first two tests pass trivially.

#![cfg(target_os = "linux")]

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use rm_net::{Client, Node};
use rm_rwlock::OwnedWriteGuard;
use rm_test_support::net::{Cluster, background_reads, long_cache, until, within};
use tokio::sync::{Mutex, Notify};

const SHORT_LEASE: Duration = Duration::from_secs(4);

static TURN: Mutex<()> = Mutex::const_new(());

/// Reads `file` in each worker thread's `/proc` directory, and returns the number that `figure`
/// extracts from it.
fn of_each_worker(file: &str, figure: impl Fn(&str) -> Option<u64>) -> Vec<u64> {
    let threads = fs::read_dir("/proc/self/task").expect("the list of threads");
    let is_worker = |folder: &PathBuf| {
        fs::read_to_string(folder.join("comm")).is_ok_and(|name| name == "rm-serve\n")
    };
    let workers = threads
        .flatten()
        .map(|thread| thread.path())
        .filter(is_worker);
    // Disk I/O threads have the same name as the workers and may have exited by now, so skip
    // unreadable files.
    let texts = workers.filter_map(|folder| fs::read_to_string(folder.join(file)).ok());
    let figures: Vec<_> = texts.map(|text| figure(&text).expect(file)).collect();
    assert!(!figures.is_empty(), "no thread is named `rm-serve`");
    figures
}

/// Returns the number of times that the workers have gone to sleep.
fn sleeps() -> u64 {
    let sleeps = of_each_worker("status", |status| {
        let (_, rest) = status.split_once("\nvoluntary_ctxt_switches:")?;
        rest.split_whitespace().next()?.parse().ok()
    });
    sleeps.iter().sum()
}

/// Returns the CPU time of each worker, in ticks of 10 ms.
fn ticks() -> Vec<u64> {
    of_each_worker("stat", |stat| {
        let (_, rest) = stat.rsplit_once(") ")?;
        let in_program_and_kernel = rest.split(' ').skip(11).take(2);
        in_program_and_kernel
            .map(|ticks| ticks.parse::<u64>().ok())
            .sum()
    })
}

/// Acquires previously unused locks, one after the other.
async fn take_new(client: &Client, prefix: usize, numbers: Range<u64>) {
    for number in numbers {
        let lock = client.rw_lock(format!("{prefix}/{number}"));
        drop(lock.write().await.expect("free"));
    }
}

#[tokio::test]
async fn single_request_wakes_only_one_worker() {
    const REQUESTS: u64 = 1_000;
    let _turn = TURN.lock().await;
    // Busy polling would hide the wake-up of a second worker.
    rm_net::set_busy_poll(false);
    let cluster = Cluster::start().await;
    let client = cluster.client_with("a", long_cache).await;
    let before = sleeps();
    take_new(&client, 0, 0..REQUESTS).await;
    let sleeps = sleeps().saturating_sub(before);
    // Allow some wake-ups for timers. Waking a second worker for each request would double the
    // count.
    assert!(
        sleeps < REQUESTS * 5 / 4,
        "{sleeps} sleeps for {REQUESTS} requests"
    );
}

#[tokio::test]
async fn many_clients_are_served_by_several_workers() {
    const CLIENTS: usize = 16;
    const ROUND: u64 = 50;
    /// The CPU time above which a worker counts as active.
    const TICKS_MIN: u64 = 5;
    /// Far more rounds than two workers need to reach `TICKS_MIN`.
    const ROUNDS_MAX: u64 = 200;
    let _turn = TURN.lock().await;
    rm_net::set_busy_poll(true);
    let cluster = Cluster::start().await;
    let names: Vec<_> = (0..CLIENTS).map(|number| format!("c{number}")).collect();
    let clients = join_all(names.iter().map(|name| cluster.client(name))).await;
    let wanted = std::thread::available_parallelism().map_or(1, |count| count.get().min(2));
    let before = ticks();
    let mut used = Vec::new();
    for round in 0..ROUNDS_MAX {
        let numbers = round * ROUND..(round + 1) * ROUND;
        let clients = clients.iter().enumerate();
        join_all(clients.map(|(prefix, client)| take_new(client, prefix, numbers.clone()))).await;
        let now = ticks();
        used = now
            .iter()
            .zip(&before)
            .map(|(now, before)| now.saturating_sub(*before))
            .collect();
        if used.iter().filter(|&&ticks| ticks >= TICKS_MIN).count() >= wanted {
            return;
        }
    }
    panic!("too few active workers; ticks per worker: {used:?}");
}

/// A waker that blocks the thread that calls it, as an expensive message would.
struct Stall {
    entered: Notify,
    resume: std::sync::Mutex<mpsc::Receiver<()>>,
}

impl Wake for Stall {
    fn wake(self: Arc<Self>) {
        self.entered.notify_one();
        let _ = self.resume.lock().expect("not poisoned").recv();
    }
}

/// Blocks the thread that completes `future` after `trigger`, and checks that the lease of `guard`
/// is renewed meanwhile.
async fn assert_renewed_during_stall(
    guard: &OwnedWriteGuard,
    future: impl Future,
    trigger: impl Future<Output = ()>,
) {
    let (_resume, resume) = mpsc::channel();
    let stall = Arc::new(Stall {
        entered: Notify::new(),
        resume: resume.into(),
    });
    let (mut future, waker) = (pin!(future), Waker::from(Arc::clone(&stall)));
    assert!(
        future
            .as_mut()
            .poll(&mut Context::from_waker(&waker))
            .is_pending()
    );
    within("the stall", trigger).await;
    within("the stall", stall.entered.notified()).await;
    let deadline = || Instant::now() + guard.valid_for().expect("the lease is valid");
    let first = deadline();
    until("the lease is renewed", || {
        deadline() > first + SHORT_LEASE / 8
    })
    .await;
}

/// Starts a server, and a relay that grants much shorter leases than it announces.
async fn server_and_relay() -> (Cluster, Node, Client) {
    let cluster = Cluster::with_lease(SHORT_LEASE).await;
    let relay = Node::builder()
        .listen("127.0.0.1:0")
        .lease(Duration::from_secs(30));
    let relay = relay
        .creditor(&cluster.endpoint)
        .start()
        .await
        .expect("started");
    until("the relay is connected", || relay.is_connected()).await;
    let client = Client::connect(&relay.addresses()[0].to_string()).await;
    (cluster, relay, client.expect("connected"))
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn server_answers_renewals_while_the_session_is_stalled() {
        let _turn = TURN.lock().await;
        let cluster = Cluster::with_lease(SHORT_LEASE).await;
        let client = cluster.client("a").await;
        let guard = client.rw_lock("held").write_owned().await.expect("free");
        let passed = client.rw_lock("passed").write_owned().await.expect("free");
        let request = cluster.server.rw_lock("passed").write_owned().into_future();
        assert_renewed_during_stall(&guard, request, async { drop(passed) }).await;
    }

    #[tokio::test]
    async fn client_renews_while_its_thread_is_stalled() {
        let _turn = TURN.lock().await;
        let cluster = Cluster::with_lease(SHORT_LEASE).await;
        let client = cluster.client_with("client", background_reads).await;
        let guard = client.rw_lock("held").write_owned().await.expect("free");
        let mut request = pin!(cluster.server.rw_lock("held").write_owned().into_future());
        let recall = async { assert!(request.as_mut().now_or_never().is_none()) };
        assert_renewed_during_stall(&guard, guard.wanted(), recall).await;
    }

    #[tokio::test]
    async fn relay_renews_a_shortened_lease_while_the_session_is_stalled() {
        let _turn = TURN.lock().await;
        let (_cluster, relay, client) = server_and_relay().await;
        let guard = client.rw_lock("held").write_owned().await.expect("free");
        let passed = client.rw_lock("passed").write_owned().await.expect("free");
        let request = relay.rw_lock("passed").write_owned().into_future();
        assert_renewed_during_stall(&guard, request, async { drop(passed) }).await;
    }

    #[tokio::test]
    async fn client_renews_a_shortened_lease_while_its_thread_is_stalled() {
        let _turn = TURN.lock().await;
        let (_cluster, relay, client) = server_and_relay().await;
        let guard = client.rw_lock("held").write_owned().await.expect("free");
        let mut request = pin!(relay.rw_lock("held").write_owned().into_future());
        let recall = async { assert!(request.as_mut().now_or_never().is_none()) };
        assert_renewed_during_stall(&guard, guard.wanted(), recall).await;
    }
}
