//! Tests of the epochs that a standalone server enters after a restart.

use rm_core::id::Stamp;
use rm_core::view::View;
use rm_protocol::session::packet::{Body, Hello, Packet};
use rm_test_support::cli::Daemon;
use rm_test_support::net::{Raw, connect, hello, within};
use rm_test_support::proxy::Proxy;
use rm_wire::frame::PacketCodec;
use tokio_util::codec::Encoder as _;

/// Sends `hello` in `epoch`, and returns the view with which the server answers.
async fn view_for(server: &Daemon, hello: Hello, epoch: u32) -> View {
    let packet = Packet {
        epoch,
        stamp: Stamp(0),
        wall_nanos: 0,
        body: Body::Hello(hello),
    };
    let mut bytes = bytes::BytesMut::new();
    PacketCodec::new()
        .encode(&packet, &mut bytes)
        .expect("encoded");

    let mut raw = Raw::connect(&server.address).await;
    raw.bytes(&bytes).await;
    let view = |body| match body {
        Body::View(view) => Some(View::clone(&view)),
        _ => None,
    };
    raw.hear_until("a view", view).await
}

async fn current_view(server: &Daemon) -> View {
    view_for(
        server,
        Hello {
            session: 0,
            ..hello(b"observer")
        },
        0,
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_under_many_holders_takes_one_epoch() {
    let mut server = Daemon::start();
    let proxy = Proxy::to(&server.address).await;
    let mut holders = Vec::new();
    for number in 0..100 {
        let client = connect(&proxy.endpoint, &format!("client-{number}")).await;
        let guard = client.rw_lock(format!("own/{number}")).write_owned().await;
        holders.push((client, guard.expect("granted")));
    }

    for restart in 0..3 {
        server.kill_and_start_again();
        proxy.lead_to(&server.address);
        let free = holders[0].0.rw_lock(format!("free/{restart}"));
        drop(
            within("all clients have claimed", async { free.write().await })
                .await
                .expect("granted"),
        );

        // The lower half of a registration is the epoch in which the server started.
        let view = current_view(&server).await;
        assert_eq!(view.epoch(), view.members()[0].reg as u32);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_of_a_cloned_disk_in_the_same_epoch_raises_the_epoch() {
    let mut server = Daemon::start();
    let reg = current_view(&server).await.members()[0].reg;
    server.kill_and_start_again();

    let epoch = current_view(&server).await.epoch();
    let view = view_for(
        &server,
        Hello {
            reg,
            ..hello(b"client")
        },
        epoch,
    )
    .await;
    assert!(view.epoch() > epoch);
}
