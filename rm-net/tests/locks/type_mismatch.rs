//! Tests of a client and a server whose resource types differ. The request fails with an
//! explanation, and nothing else is affected.

use rm_test_support::net::Cluster;

use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType;
use rm_core::runtime::{Acquire, AcquireError, Ask, Handle};
use rm_net::{Client, NodeBuilder};
use rm_types::Units;

use crate::seats::{Seats, Train};

/// Connects a client whose `Train` type has two seats, and returns the error that it gets from the
/// server. Also checks that the client keeps a lock that it already holds.
async fn refused_by(server: impl FnOnce(NodeBuilder) -> NodeBuilder) -> String {
    let cluster = Cluster::with(server).await;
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
        other => panic!("expected a mismatch, got {other:?}"),
    };
    assert!(writer.is_valid() && client.is_connected());
    drop(writer);
    client.close().await;
    why
}

#[tokio::test]
async fn capital_mismatch_error_shows_both_values() {
    let why = refused_by(|builder| builder.register(Train { seats: 4 })).await;
    assert!(
        why.contains("IC 104 (type train) is Seats(15) on the server but Seats(3) on this node"),
        "{why}"
    );
}

#[tokio::test]
async fn unknown_type_error_names_the_type() {
    let why = refused_by(|builder| builder).await;
    assert!(
        why.contains("does not know the type train (number 5000)"),
        "{why}"
    );
}

#[tokio::test]
async fn unknown_type_error_names_the_node_that_lacks_it() {
    let why = refused_by(|builder| builder.name("in-between")).await;
    assert!(why.contains("the node 'in-between' does not know"), "{why}");
}

/// A pool type in which the pool named `small` has a different capital (total credit) from the
/// other pools.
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

/// Requests the small pool and another pool, and returns both results. `here` is the size of the
/// small pool on the client, and `there` is its size on the server.
async fn asked(here: u64, there: u64) -> [Result<(), String>; 2] {
    let cluster = Cluster::with(|server| server.register(Pools { small: there })).await;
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
async fn capital_mismatch_for_one_name_does_not_affect_other_names() {
    let [small, large] = asked(4, 2).await;
    let why = small.expect_err("the capitals differ");
    assert!(
        why.contains("small (type pool) is 2 on the server but 4 on this node"),
        "{why}"
    );
    assert_eq!(large, Ok(()));
}

#[tokio::test]
async fn mismatch_is_detected_when_client_assumes_the_default_capital() {
    let [small, large] = asked(USUAL, 2).await;
    let why = small.expect_err("the capitals differ");
    assert!(
        why.contains("small (type pool) is 2 on the server but 8 on this node"),
        "{why}"
    );
    assert_eq!(large, Ok(()));
}

#[tokio::test]
async fn per_name_capital_works_when_both_sides_agree() {
    assert_eq!(asked(2, 2).await, [Ok(()), Ok(())]);
}

/// A type in which only the resource `rack` has a fixed capital. Twenty counts are too long to send.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Racks {
    default: u64,
}

impl ResourceType for Racks {
    type Credit = [Units; 20];
    type Level = [Units; 20];
    const ID: TypeId = TypeId(5_011);
    const NAME: &'static str = "racks";

    fn capital(&self, name: &ResourceKey) -> [Units; 20] {
        let is_fixed = name.as_bytes() == b"rack";
        [Units(if is_fixed {
            1 << 40
        } else {
            self.default << 40
        }); 20]
    }
}

#[tokio::test]
async fn long_capitals_are_compared_for_each_name() {
    let cluster = Cluster::with(|server| server.register(Racks { default: 8 })).await;
    let builder = Client::builder().endpoint(&cluster.endpoint);
    let client = builder.register(Racks { default: 4 }).connect().await;
    let client = client.expect("connected");
    let acquire = |name| client.resource::<Racks>(name).acquire_owned([Units(1); 20]);
    assert!(acquire("rack").await.is_ok());
    let other = acquire("other").await;
    assert!(
        matches!(other, Err(AcquireError::Mismatch { .. })),
        "{other:?}"
    );
}
