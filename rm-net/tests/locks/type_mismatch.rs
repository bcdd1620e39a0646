//! A client and a server that do not go by the same resource types: whoever asks is told, and nothing else is disturbed.

use core::time::Duration;
use rm_test_support::net::Cluster;

use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType;
use rm_core::runtime::{Acquire, AcquireError, Ask, Handle};
use rm_net::{Client, NodeBuilder};
use rm_types::Units;

use crate::seats::{Seats, Train};

const LEASE: Duration = Duration::from_secs(10);

/// Returns why a client whose trains have two seats gets none of a server, while it holds a lock.
async fn refused_by(server: impl FnOnce(NodeBuilder) -> NodeBuilder) -> String {
    let cluster = Cluster::with(LEASE, server).await;
    let builder = Client::builder().endpoint(&cluster.endpoint);
    let client = builder.register(Train { seats: 2 }).connect().await;
    let client = client.expect("connected");
    let lock = client.rw_lock("volumes/42");
    let writer = lock.write().await.expect("free");
    let key = ResourceKey::new(b"IC 104").expect("a name");
    let train: Handle<Train> = client.domain().resource(&key).expect("room");
    let refused = Acquire::new(&*train, Ask::new(Seats(0b01))).await;
    let why = match refused {
        Err(why @ AcquireError::Mismatch { .. }) => why.to_string(),
        other => panic!("no mismatch, but {other:?}"),
    };
    assert!(writer.is_valid() && client.is_connected());
    drop(writer);
    client.close().await;
    why
}

#[tokio::test]
async fn a_client_that_takes_the_capital_for_less_is_told_both() {
    let why = refused_by(|builder| builder.register(Train { seats: 4 })).await;
    assert!(
        why.contains("IC 104, type train, is Seats(15) there and Seats(3) here"),
        "{why}"
    );
}

#[tokio::test]
async fn a_client_of_a_server_that_does_not_know_the_type_is_told_its_name() {
    let why = refused_by(|builder| builder).await;
    assert!(
        why.contains("does not know the type train (number 5000)"),
        "{why}"
    );
}

/// Pools, of which those called `small` have a capital of their own.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Pools {
    small: u64,
}

const USUAL: u64 = 8;

impl ResourceType for Pools {
    type Credit = Units;
    type Level = Units;
    const ID: TypeId = TypeId(5_010);
    const NAME: &'static str = "pool";

    fn capital(&self, pool: &ResourceKey) -> Units {
        let is_small = pool.as_bytes() == b"small";
        Units(if is_small { self.small } else { USUAL })
    }
}

/// Returns what a client gets of the small pool and of another one, if it takes the small one for `here` and the server for `there`.
async fn asked(here: u64, there: u64) -> [Result<(), String>; 2] {
    let cluster = Cluster::with(LEASE, |server| server.register(Pools { small: there })).await;
    let builder = Client::builder().endpoint(&cluster.endpoint);
    let client = builder.register(Pools { small: here }).connect().await;
    let client = client.expect("connected");
    let mut outcomes = [Ok(()), Ok(())];
    for (name, outcome) in ["small", "large"].into_iter().zip(&mut outcomes) {
        let key = ResourceKey::new(name.as_bytes()).expect("a name");
        let pool: Handle<Pools> = client.domain().resource(&key).expect("room");
        let held = Acquire::new(&*pool, Ask::new(Units(1))).await;
        *outcome = held.map(drop).map_err(|why| why.to_string());
    }
    client.close().await;
    outcomes
}

#[tokio::test]
async fn a_capital_that_differs_for_one_name_is_told_there_and_other_names_are_served() {
    let [small, large] = asked(4, 2).await;
    let why = small.expect_err("they differ");
    assert!(
        why.contains("small, type pool, is 2 there and 4 here"),
        "{why}"
    );
    assert_eq!(large, Ok(()));
}

#[tokio::test]
async fn a_client_that_takes_one_name_for_a_usual_one_is_told_too() {
    let [small, large] = asked(USUAL, 2).await;
    let why = small.expect_err("they differ");
    assert!(
        why.contains("small, type pool, is 2 there and 8 here"),
        "{why}"
    );
    assert_eq!(large, Ok(()));
}

#[tokio::test]
async fn names_with_a_capital_of_their_own_are_served_where_both_agree() {
    assert_eq!(asked(2, 2).await, [Ok(()), Ok(())]);
}
