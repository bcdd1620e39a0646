//! Tests that a node waits for a slow etcd, and gives up early on an endpoint that cannot answer.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rm_core::lease::LeaseTerms;
use rm_net::testing::Etcd;
use rm_test_support::proxy::{Cable, Proxy};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::{M, Node, config, is_good, now};

/// A proxy that delays only the writes of records and views, as a slow disk does.
#[derive(Default)]
struct SlowDisk {
    delay: Mutex<Duration>,
    /// A delay that replaces `delay` for the next write.
    next_delay: Mutex<Option<Duration>>,
    connections: AtomicU64,
    /// Whether health checks report `NOT_SERVING`.
    is_not_serving: AtomicBool,
}

impl SlowDisk {
    /// Starts the proxy, and returns it with its endpoint.
    async fn before(etcd: &Etcd) -> (Arc<Self>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let endpoint = listener.local_addr().expect("bound").to_string();
        let (disk, target) = (Arc::new(Self::default()), etcd.endpoint());

        let shared = Arc::clone(&disk);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                shared.connections.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(Arc::clone(&shared).serve(client, target.clone()));
            }
        });
        (disk, endpoint)
    }

    async fn serve(self: Arc<Self>, client: TcpStream, target: String) -> io::Result<()> {
        let (responses, mut to_etcd) = TcpStream::connect(target).await?.into_split();
        let (requests, to_client) = client.into_split();
        let (queue, mut due) = mpsc::unbounded_channel::<Vec<u8>>();

        let forward = async {
            while let Some(bytes) = due.recv().await {
                to_etcd.write_all(&bytes).await?;
            }
            Ok(())
        };
        tokio::select! {
            ended = self.read_frames(requests, queue) => ended,
            ended = forward => ended,
            ended = self.copy_responses(responses, to_client) => ended,
        }
    }

    async fn copy_responses(
        &self,
        mut from: OwnedReadHalf,
        mut to: OwnedWriteHalf,
    ) -> io::Result<()> {
        /// A gRPC message whose only field has the value `SERVING`.
        const SERVING: [u8; 7] = [0, 0, 0, 0, 2, 8, 1];

        let mut buffer = vec![0; 1 << 16];
        while let count @ 1.. = from.read(&mut buffer).await? {
            let bytes = &mut buffer[..count];
            if self.is_not_serving.load(Ordering::Relaxed)
                && let Some(start) = bytes.windows(SERVING.len()).position(|it| it == SERVING)
            {
                bytes[start + SERVING.len() - 1] = 2;
            }
            to.write_all(bytes).await?;
        }
        Ok(())
    }

    /// Passes the client's HTTP/2 frames to `queue`, and holds back the data of each write.
    async fn read_frames(
        &self,
        mut requests: OwnedReadHalf,
        queue: mpsc::UnboundedSender<Vec<u8>>,
    ) -> io::Result<()> {
        const PREFACE_BYTES: usize = 24;
        const HEADER_BYTES: usize = 9;
        const DATA: u8 = 0;

        let mut preface = vec![0; PREFACE_BYTES];
        requests.read_exact(&mut preface).await?;
        let _ = queue.send(preface);

        let mut held_until = BTreeMap::new();
        loop {
            let mut frame = vec![0; HEADER_BYTES];
            requests.read_exact(&mut frame).await?;
            let length = u32::from_be_bytes([0, frame[0], frame[1], frame[2]]);
            let (kind, stream) = (frame[3], frame[5..].to_vec());
            frame.resize(HEADER_BYTES + length as usize, 0);
            requests.read_exact(&mut frame[HEADER_BYTES..]).await?;

            if frame.windows(8).any(|bytes| bytes == b"lease_ms") {
                let next = self.next_delay.lock().expect("not poisoned").take();
                let delay = next.unwrap_or(*self.delay.lock().expect("not poisoned"));
                held_until.insert(stream.clone(), Instant::now() + delay);
            }

            match held_until.get_mut(&stream) {
                Some(until) if kind == DATA => {
                    let (at, queue) = (*until, queue.clone());
                    tokio::spawn(async move {
                        sleep_until(at).await;
                        queue.send(frame)
                    });
                    // The stream's next frame must not overtake this one.
                    *until += Duration::from_millis(5);
                }
                Some(_) | None => drop(queue.send(frame)),
            }
        }
    }
}

#[tokio::test]
async fn membership_is_renewed_while_writes_take_most_of_m() {
    let Some(etcd) = Etcd::start() else { return };
    let (disk, endpoint) = SlowDisk::before(&etcd).await;
    let mut a = Node::start(config(&endpoint), "a");
    let first = a.until_members("a").await;

    *disk.delay.lock().expect("not poisoned") = M * 5 / 8;
    // Only a slow heartbeat can extend the membership this far.
    let later = Some(now().after(M));
    let next = a.until("a renewal", |state| {
        state.good_until > later && is_good(state)
    });
    assert_eq!(next.await.reg, first.reg);
}

#[tokio::test]
async fn one_lost_write_does_not_end_the_session() {
    let Some(etcd) = Etcd::start() else { return };
    let (disk, endpoint) = SlowDisk::before(&etcd).await;
    let terms = LeaseTerms::default();
    let mut a = Node::start_with(config(&endpoint), "a", terms.length());
    a.until_members("a").await;
    let connections = disk.connections.load(Ordering::Relaxed);

    *disk.next_delay.lock().expect("not poisoned") = Some(Duration::from_secs(600));
    // The lost write is sent within `M/4`, and times out `M` later.
    let later = Some(now().after(terms.member_length() * 9 / 4));
    a.until("a renewal", |state| state.good_until > later).await;
    assert_eq!(disk.connections.load(Ordering::Relaxed), connections);
}

#[tokio::test]
async fn endpoint_that_is_not_serving_is_abandoned() {
    let Some(etcd) = Etcd::start() else { return };
    let (disk, endpoint) = SlowDisk::before(&etcd).await;
    let mut a = Node::start(config(&endpoint), "a");
    a.until_members("a").await;

    disk.is_not_serving.store(true, Ordering::Relaxed);
    *disk.delay.lock().expect("not poisoned") = Duration::from_secs(600);
    a.until("the reason", |state| {
        let problem = state.problem.as_ref();
        problem.is_some_and(|problem| problem.to_string().contains("not serving"))
    })
    .await;
}

#[tokio::test]
async fn silent_endpoint_is_abandoned_long_before_a_write_times_out() {
    let Some(etcd) = Etcd::start() else { return };
    let proxy = Proxy::to(&etcd.endpoint()).await;
    let mut a = Node::start(config(&proxy.endpoint), "a");
    a.until_members("a").await;

    proxy.set(Cable::Held);
    let failed = a.until("a problem", |state| state.problem.is_some()).await;
    let problem = failed.problem.expect("a reason").to_string();
    let expected = format!("no answer within {:?}", M * 3 / 8);
    assert!(problem.contains(&expected), "{problem}");
}

#[tokio::test]
async fn endpoint_without_a_leader_is_abandoned_before_a_request_times_out() {
    let Some(etcd) = Etcd::start() else { return };
    // A second etcd server that never starts takes away the quorum.
    let absent = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let peer = format!("--peer-urls=http://{}", absent.local_addr().expect("bound"));
    let _ = etcd.ctl(&["member", "add", "absent", &peer]);

    let config = config(&etcd.endpoint());
    let error = config.stored_view().await.expect_err("there is no quorum");
    assert!(error.to_string().contains("no leader"), "{error}");
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn membership_stays_valid_if_one_endpoint_is_healthy_but_answers_no_write() {
        let Some(etcd) = Etcd::start() else { return };
        let (disk, endpoint) = SlowDisk::before(&etcd).await;
        let endpoints = format!("{endpoint},{}", etcd.endpoint());
        let mut a = Node::start_with(config(&endpoints), "a", LeaseTerms::default().length());
        a.until_members("a").await;

        *disk.delay.lock().expect("not poisoned") = Duration::from_secs(600);
        let later = Some(now().after(LeaseTerms::default().member_length()));
        let mut good_until = a.state().good_until;
        while good_until <= later {
            let renewed = a
                .until("a renewal", |state| state.good_until > good_until)
                .await;
            assert!(Some(now()) < good_until, "the membership was suspended");
            good_until = renewed.good_until;
        }
    }
}
