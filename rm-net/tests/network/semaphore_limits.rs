//! Tests of clients that use one semaphore name with different limits.

use std::sync::{Arc, Mutex};

use rm_core::access::{Action, Rule, Rules};
use rm_net::{Client, Node};
use rm_node::internal::ClientExt as _;
use rm_test_support::net::{Cluster, connect, long_cache, until};

/// The warnings that a client has received.
#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<Vec<String>>>);

impl Warnings {
    fn of(client: &Client) -> Self {
        let warnings = Self::default();
        let list = Arc::clone(&warnings.0);
        client.on_warning(move |text| list.lock().expect("no panic").push(text));
        warnings
    }

    /// Waits for the first warning.
    async fn first(&self) -> String {
        let first = || self.0.lock().expect("no panic").first().cloned();
        until("a warning arrives", || first().is_some()).await;
        first().expect("it has arrived")
    }

    /// Causes a disagreement, and asserts that it is the first one of which `client` is warned.
    async fn assert_none_yet(&self, client: &Client) {
        let (one, other) = (client.semaphore("z", 1), client.semaphore("z", 2));
        let _held = (one.acquire(1).await, other.acquire(1).await);
        let first = self.first().await;
        assert!(first.contains("'z'"), "{first}");
    }
}

#[tokio::test]
async fn both_clients_are_warned_even_behind_a_relay() {
    let cluster = Cluster::start().await;
    let relay = Node::builder().name("relay").listen("127.0.0.1:0");
    let relay = relay.creditor(&cluster.endpoint).start().await;
    let relay = relay.expect("started");
    let old = cluster.client("old").await;
    let new = connect(&relay.local_addr().expect("it listens").to_string(), "new").await;
    let warnings = [&old, &new].map(Warnings::of);
    let _old = old.semaphore("slots", 2).acquire_owned(2).await;
    let _new = new.semaphore("slots", 3).acquire_owned(3).await;
    for warnings in warnings {
        let text = warnings.first().await;
        assert!(
            text.contains("'slots'") && text.contains("2 and 3"),
            "{text}"
        );
    }
}

#[tokio::test]
async fn cached_units_cause_a_warning_only_once_they_are_held_again() {
    let cluster = Cluster::start().await;
    let old = cluster.client_with("old", long_cache).await;
    let new = cluster.client("new").await;
    let (of_old, of_new) = (Warnings::of(&old), Warnings::of(&new));
    let slots = old.semaphore("slots", 2);
    drop(slots.acquire(2).await.expect("free"));
    let _new = new.semaphore("slots", 3).acquire_owned(3).await;
    of_new.assert_none_yet(&new).await;
    let _old = slots.try_acquire_cached(1).expect("cached");
    assert!(of_old.first().await.contains("'slots'"));
}

#[tokio::test]
async fn a_limit_that_the_rules_hide_is_not_revealed() {
    let allow = |who| Rule::new([who], [Action::Read, Action::Write]).expect("a rule");
    let few = allow("anonymous").names(["slots#3", "z"]).expect("a rule");
    let rules = Rules::new(vec![allow("unix:*"), few], Vec::new()).expect("rules");
    let dir = tempfile::tempdir().expect("a directory");
    let socket = format!("unix:{}/socket", dir.path().display());
    let cluster = Cluster::with(|server| server.listen(&socket).rules(rules)).await;
    let (old, new) = (connect(&socket, "old").await, cluster.client("new").await);
    let (of_old, warnings) = (Warnings::of(&old), Warnings::of(&new));
    let _old = old.semaphore("slots", 2).acquire_owned(2).await;
    let _new = new.semaphore("slots", 3).acquire_owned(3).await;
    of_old.first().await;
    warnings.assert_none_yet(&new).await;
}

/// The recipe in the guide: every step of both rollouts is limited, and causes no warning.
#[tokio::test]
async fn a_limit_can_be_changed_in_two_rollouts() {
    let cluster = Cluster::start().await;
    let client = cluster.client("job").await;
    let warnings = Warnings::of(&client);
    let (old, new) = (
        client.semaphore("slots", 2),
        client.semaphore("slots-v2", 3),
    );
    let versions: [&[_]; 3] = [&[&old], &[&old, &new], &[&new]];
    for (rollout, limit) in versions.windows(2).zip([2, 3]) {
        let mut running = Vec::new();
        for semaphores in rollout.iter().cycle().take(10) {
            let mut permits = Vec::new();
            for semaphore in *semaphores {
                permits.extend(semaphore.try_acquire(1).await);
            }
            running.extend((permits.len() == semaphores.len()).then_some(permits));
        }
        assert_eq!(running.len(), limit);
    }
    warnings.assert_none_yet(&client).await;
}
