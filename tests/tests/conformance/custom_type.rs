//! The resource type of the tutorial, shared over real sockets.

#[path = "../../../rm-net/examples/seats/mod.rs"]
mod seats;

use rm_net::{AcquireError, ClientBuilder};
use rm_test_support::net::{Cluster, within};
use seats::{Seats, Train};

#[tokio::test]
async fn clients_exclude_each_other_only_from_the_same_seats() {
    const TRAIN: Train = Train { seats: 40 };
    let cluster = Cluster::with(|server| server.register(TRAIN)).await;
    let register = |client: ClientBuilder| client.register(TRAIN);
    let first = cluster.client_with("first", register).await;
    let second = cluster.client_with("second", register).await;
    let [first, second] = [&first, &second].map(|client| client.resource::<Train>("IC 104"));

    within("the seats change hands", async {
        let window = first.acquire(Seats(0b01)).await.expect("free");
        let _aisle = second.acquire(Seats(0b10)).await.expect("free");
        let denied = second.try_acquire(Seats(0b01)).await;
        assert!(matches!(denied, Err(AcquireError::Busy { .. })));

        drop(window);
        drop(second.acquire(Seats(0b01)).await.expect("released"));
    })
    .await;
}
