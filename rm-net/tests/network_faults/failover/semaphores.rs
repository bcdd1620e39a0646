//! Tests of a semaphore whose limits have different roots.

use rm_core::id::ResourceKey;
use rm_core::resource::ResourceType as _;
use rm_net::types::SemaphoreType;
use rm_node::internal::ClientExt as _;
use rm_test_support::net::within;

use super::LONG;
use super::trio::Trio;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_different_roots_are_warned_of_their_limits() {
    let Some(trio) = Trio::start(LONG).await else {
        return;
    };
    let clients = [trio.client("old", "a").await, trio.client("new", "b").await];
    let view = clients[0].domain().view().expect("a view");
    let root = |limit: u64| {
        let key = ResourceKey::new(format!("slots#{limit}").as_bytes()).expect("a name");
        view.root_id(SemaphoreType::ID, &key)
    };
    let other = (3..1_000).find(|limit| root(*limit) != root(2));
    let other = other.expect("the members share the semaphores");
    let (tx, mut rx) = tokio::sync::mpsc::unbounded_channel();
    let mut permits = Vec::new();
    for (client, limit) in clients.iter().zip([2, other]) {
        let tx = tx.clone();
        client.on_warning(move |text| drop(tx.send(text)));
        permits.push(client.semaphore("slots", limit).acquire_owned(1).await);
    }
    for _ in &clients {
        let text = within("a warning", rx.recv()).await.expect("a sender");
        assert!(text.contains(&format!("2 and {other}")), "{text}");
    }
}
