//! Tests of reading answers on the application's runtime, and of the background thread's takeover.

use std::future::poll_fn;
use std::panic;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Wake, Waker};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use rm_net::Client;
use rm_test_support::net::{Cluster, TIMEOUT, long_cache};
use tokio::runtime::{Builder, Runtime};

const LEASE: Duration = Duration::from_secs(600);
/// Number of consecutive answers that show that the background thread has stopped reading.
const STREAK: usize = 20;

/// A waker that records whether the requesting thread woke it.
struct Witness {
    task: Waker,
    thread: ThreadId,
    is_local: Arc<AtomicBool>,
}

impl Wake for Witness {
    fn wake(self: Arc<Self>) {
        self.is_local
            .store(thread::current().id() == self.thread, Ordering::SeqCst);
        self.task.wake_by_ref();
    }
}

/// Acquires a new lock. Returns `true` if this thread read the grant.
async fn is_read_here(client: &Client, number: usize) -> bool {
    let (lock, is_local) = (client.rw_lock(number.to_string()), Arc::default());
    let mut request = pin!(lock.write().timeout(TIMEOUT).into_future());
    let granted = poll_fn(|cx| {
        let waker = Waker::from(Arc::new(Witness {
            task: cx.waker().clone(),
            thread: thread::current().id(),
            is_local: Arc::clone(&is_local),
        }));
        request.as_mut().poll(&mut Context::from_waker(&waker))
    });
    drop(granted.await.expect("free"));
    is_local.load(Ordering::SeqCst)
}

/// Returns a runtime that has been reading all answers for the client, and is no longer running.
fn stalled_reader(lease: Duration) -> (Runtime, Cluster, Client) {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let (cluster, client) = runtime.block_on(async {
        let cluster = Cluster::with_lease(lease).await;
        let (client, mut streak) = (cluster.client_with("a", long_cache).await, 0);
        for number in 0..20_000 {
            streak = if is_read_here(&client, number).await {
                streak + 1
            } else {
                0
            };
            if streak == STREAK {
                return (cluster, client);
            }
        }
        panic!("the background thread kept reading");
    });
    (runtime, cluster, client)
}

fn assert_recall_is_answered(cluster: &Cluster) {
    let lock = cluster.server.rw_lock("0");
    assert!(lock.write().timeout(TIMEOUT).blocking().is_ok());
}

#[test]
fn recall_is_answered_while_the_runtime_is_stalled() {
    let (_runtime, cluster, _client) = stalled_reader(LEASE);
    assert_recall_is_answered(&cluster);
}

#[test]
fn recall_is_answered_after_the_runtime_has_shut_down() {
    let (runtime, cluster, _client) = stalled_reader(LEASE);
    drop(runtime);
    assert_recall_is_answered(&cluster);
}

#[test]
fn default_client_leaves_the_panic_hook_alone_on_a_runtime_without_an_io_driver() {
    static HAS_PANICKED: AtomicBool = AtomicBool::new(false);
    let with_io = Builder::new_current_thread().enable_all().build();
    let with_io = with_io.expect("a runtime");
    let cluster = with_io.block_on(Cluster::start());
    let client = with_io.block_on(Client::connect(&cluster.endpoint));
    let client = client.expect("connected");
    let (this, former) = (thread::current().id(), panic::take_hook());
    let (entered, is_entered) = mpsc::channel();
    let (resume, resumed) = mpsc::channel::<()>();
    let resumed = Mutex::new(resumed);
    panic::set_hook(Box::new(move |info| {
        if thread::current().name() == Some("in the hook") {
            entered.send(()).expect("the test waits");
            let _ = resumed.lock().expect("one caller").recv_timeout(TIMEOUT);
        } else {
            HAS_PANICKED.fetch_or(thread::current().id() == this, Ordering::SeqCst);
            former(info);
        }
    }));
    // While a thread runs the hook, `take_hook` and `set_hook` wait for that thread.
    let in_hook = thread::Builder::new().name("in the hook".into());
    let in_hook = in_hook.spawn(|| panic!("expected")).expect("a thread");
    is_entered.recv().expect("the hook runs");
    let (start, runtime) = (Instant::now(), Builder::new_current_thread().build());
    let runtime = runtime.expect("a runtime");
    let read_here = (0..10).filter(|&number| runtime.block_on(is_read_here(&client, number)));
    let (read_here, spent) = (read_here.count(), start.elapsed());
    drop(resume);
    assert!(in_hook.join().is_err());
    assert!(spent < TIMEOUT / 2, "the client waited for the hook");
    assert!(!HAS_PANICKED.load(Ordering::SeqCst));
    assert_eq!(read_here, 0);
}

#[tokio::test]
async fn background_thread_reads_by_default() {
    let cluster = Cluster::start().await;
    let client = Client::connect(&cluster.endpoint).await.expect("connected");
    for number in 0..100 {
        assert!(!is_read_here(&client, number).await);
    }
}

mod timed {
    use super::*;

    #[test]
    fn lease_is_renewed_while_the_runtime_is_stalled() {
        let lease = Duration::from_secs(2);
        let (_runtime, cluster, client) = stalled_reader(lease);
        let guard = client
            .rw_lock("0")
            .write_owned()
            .blocking()
            .expect("cached");
        let other = cluster.server.rw_lock("0");
        assert!(other.write().timeout(2 * lease).blocking().is_err());
        assert!(guard.is_valid());
    }
}
