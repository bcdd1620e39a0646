//! Tests of conversions whose descriptions travel through a relay and a server.

use rm_core::credit::Credit as _;
use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType;
use rm_net::{AcquireError, Client, Node};
use rm_test_support::net::{Cluster, until, within};
use rm_types::Ids;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Rows;

impl ResourceType for Rows {
    type Credit = Ids;
    type Level = Ids;
    const ID: TypeId = TypeId(5_021);
    const NAME: &'static str = "rows";

    fn capital(&self, _: &ResourceKey) -> Ids {
        Ids::range(0, 1 << 40)
    }
}

/// Returns `count` separate rows, starting with row number `first`.
fn rows(first: u64, count: u64) -> Ids {
    match count {
        1 => Ids::range(first * 1_000, first * 1_000 + 1),
        _ => rows(first, count / 2).sup(&rows(first + count / 2, count - count / 2)),
    }
}

/// Lets a holder of 10,000 rows add the row `added`, while an older conversion of as many rows waits
/// for its hold.
async fn add_row(added: u64) -> Result<(), AcquireError> {
    let cluster = Cluster::with(|server| server.register(Rows)).await;
    let relay = Node::builder().register(Rows).listen("127.0.0.1:0");
    let relay = relay
        .creditor(&cluster.endpoint)
        .start()
        .await
        .expect("started");
    until("the relay is connected", || relay.is_connected()).await;

    let hold = async |endpoint: String, first| {
        let client = Client::builder().endpoint(endpoint).register(Rows).await;
        let lock = client.expect("connected").resource::<Rows>("x");
        lock.acquire_owned(rows(first, 10_000)).await.expect("free")
    };
    let mut older = hold(cluster.endpoint.clone(), 0).await;
    let mut younger = hold(relay.addresses()[0].to_string(), 10_000).await;

    let convert = async {
        younger.wanted().await.expect("held");
        younger
            .convert(rows(10_000, 10_000).sup(&rows(added, 1)))
            .await
    };
    tokio::select! {
        outcome = older.convert(rows(0, 10_001)) => panic!("the older conversion ended: {outcome:?}"),
        outcome = within("the conversion ends", convert) => outcome,
    }
}

#[tokio::test]
async fn holder_of_a_large_set_adds_a_free_row() {
    assert_eq!(add_row(20_000).await, Ok(()));
}

#[tokio::test]
async fn cycle_of_large_sets_fails_the_younger_conversion() {
    let error = add_row(5_000).await.expect_err("a cycle").to_string();
    assert!(error.contains("each waits for the other"), "{error}");
}
