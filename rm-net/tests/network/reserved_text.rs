//! Tests of labels and node names that have a meaning in the protocol.

use rm_core::credit::Units;
use rm_net::dlm::{CounterType, Mode};
use rm_net::{AcquireError, Node};
use rm_test_support::net::{Cluster, connect, within};
use rm_types::Lock;

const RESERVED_NAMES: [&str; 5] = [
    "operator@x",
    "objects@x",
    "member@",
    "(before the restart)",
    "web/http",
];

#[tokio::test]
async fn update_with_the_label_of_a_read_changes_the_counter() {
    let cluster = Cluster::start().await;
    let client = connect(&cluster.endpoint, "a").await;
    let counter = client.counter("mounts");
    let sum = within("the sum", counter.add(1).label("read-only")).await;
    assert_eq!(sum.ok(), Some(1));
}

#[tokio::test]
async fn label_of_a_transaction_does_not_turn_a_request_into_a_read() {
    let cluster = Cluster::start().await;
    let client = connect(&cluster.endpoint, "a").await;
    let transaction = client.lock_transaction().label("read-only");
    let lock = Lock::<CounterType>::new(client.domain(), "mounts");
    let guard = within(
        "the grant",
        lock.acquire(Units(1)).transaction(&transaction),
    )
    .await;
    assert_eq!(guard.err(), None);
}

#[tokio::test]
async fn label_is_escaped_only_on_the_locks_of_a_lockspace() {
    let cluster = Cluster::start().await;
    let client = connect(&cluster.endpoint, "a").await;
    let label = "job (libdlm)";
    for (name, shown) in [("space/1f/a", "[job (libdlm)]"), ("vg0/lv_home", label)] {
        let lock = client.dlm_lock(name);
        let transaction = client.lock_transaction().label(label);
        let with_own_label = lock.lock(Mode::Ex).label(label);
        let with_inherited_label = lock.lock(Mode::Ex).transaction(&transaction);

        for request in [with_own_label, with_inherited_label] {
            let _guard = within("the grant", request).await.expect("granted");
            let refused = within("the refusal", lock.try_lock(Mode::Ex)).await;
            let Err(AcquireError::Busy { holders }) = refused else {
                panic!("{refused:?}");
            };
            assert_eq!(holders[0].label, shown);
        }
    }
}

#[tokio::test]
async fn client_with_a_reserved_name_gets_locks() {
    let cluster = Cluster::start().await;
    for name in RESERVED_NAMES {
        let client = connect(&cluster.endpoint, name).await;
        let guard = within("the grant", client.rw_lock(name).write_owned()).await;
        assert_eq!(guard.err(), None, "{name}");
        assert_eq!(client.name(), format!("[{name}]"));
    }
}

#[tokio::test]
async fn relay_with_a_reserved_name_lends() {
    let cluster = Cluster::start().await;
    for name in RESERVED_NAMES {
        let builder = Node::builder().name(name).listen("127.0.0.1:0");
        let relay = builder.creditor(&cluster.endpoint).start().await;
        let relay = relay.expect("started");
        let endpoint = relay.local_addr().expect("listening").to_string();

        let client = connect(&endpoint, "a").await;
        let guard = within("the grant", client.rw_lock(name).write_owned()).await;
        assert_eq!(guard.err(), None, "{name}");
    }
}

#[tokio::test]
async fn name_cannot_imitate_a_path_of_relays() {
    let cluster = Cluster::start().await;
    for (name, shown) in [("a > b", "[a %3E b]"), ("a >", "[a %3E]"), ("a>b", "a>b")] {
        assert_eq!(connect(&cluster.endpoint, name).await.name(), shown);
    }
}
