//! Tests that a client's wait for a dead member ends with that member's eviction.

use std::time::{Duration, Instant};

use rm_core::id::ResourceKey;
use rm_core::inspect::Query;
use rm_net::{Client, InspectError};
use rm_test_support::net::{RW, within};
use rm_test_support::proxy::{Cable, Proxy};

use super::trio::Trio;
use super::write;

/// A lease under which the eviction comes long before any timeout of the client.
const LEASE: Duration = Duration::from_secs(5);

/// A client that has cached a lock of a member whose machine has just lost power.
struct PowerLoss {
    client: Client,
    lock: String,
    _cluster: (Trio, Proxy),
}

impl PowerLoss {
    async fn start() -> Option<Self> {
        let mut trio = Trio::empty(LEASE)?;
        let proxy = Proxy::bind().await.expect("a port");
        trio.join("a").await;
        trio.join_with("b", |member| member.advertise(&proxy.endpoint))
            .await;
        proxy.lead_to(&trio.endpoint("b"));
        trio.until_members().await;

        let (client, lock) = (trio.client("client", "a").await, trio.lock_of("b"));
        drop(write(&client, &lock).await);

        // The connections stay open, as they do after a power loss.
        proxy.set(Cable::Held);
        trio.kill("b").await;
        Some(Self {
            client,
            lock,
            _cluster: (trio, proxy),
        })
    }
}

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn close_does_not_wait_for_an_evicted_member() {
        let Some(loss) = PowerLoss::start().await else {
            return;
        };
        loss.client.return_idle_credit(Duration::ZERO).await;

        // The timeout for unacknowledged messages is 15 s, and the eviction takes less than 2 s.
        let started = Instant::now();
        loss.client.close().await;
        assert!(started.elapsed() < Duration::from_secs(12));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn return_of_idle_credit_does_not_wait_for_an_evicted_member() {
        let Some(loss) = PowerLoss::start().await else {
            return;
        };
        let returned = loss.client.return_idle_credit(Duration::from_secs(3_600));
        within("the wait ends", returned).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn query_does_not_wait_for_an_evicted_member() {
        let Some(loss) = PowerLoss::start().await else {
            return;
        };
        let key = ResourceKey::new(loss.lock.as_bytes()).expect("a name");
        let answer = loss.client.inspect(Query::Show { type_id: RW, key }).await;
        assert!(!matches!(answer, Err(InspectError::Timeout(_))));
    }
}
