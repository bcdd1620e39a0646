//! Tests of a new client or relay that reaches a standalone server at only some of its endpoints.

use std::time::Duration;

use rm_net::{Client, ClientBuilder, ConnectError, Node};
use rm_test_support::net::{Cluster, until, within};
use rm_test_support::proxy::{Cable, Proxy};

/// An epoch far above that of any other server.
const HIGH_EPOCH: u32 = 900_000_000;

/// Returns a proxy to `server` for each of `cables`.
async fn proxies(server: &str, cables: &[Cable]) -> Vec<Proxy> {
    let mut all = Vec::new();
    for &cable in cables {
        let proxy = Proxy::to(server).await;
        proxy.set(cable);
        all.push(proxy);
    }
    all
}

fn through(builder: ClientBuilder, proxies: &[Proxy]) -> ClientBuilder {
    (proxies.iter()).fold(builder, |builder, proxy| builder.endpoint(&proxy.endpoint))
}

async fn until_stray_is_reported(client: &Client) {
    let is_reported = || matches!(client.refusal(), Some(ConnectError::StrayServer { .. }));
    until("the stray server is reported", is_reported).await;
}

#[tokio::test]
async fn client_accepts_a_standalone_server_at_half_of_its_endpoints() {
    use Cable::{Cut, Good, Held};

    for cables in [
        &[Cut, Good][..],
        &[Good, Held, Good],
        &[Cut, Good, Cut, Good],
    ] {
        let server = Cluster::start().await;
        let proxies = proxies(&server.endpoint, cables).await;
        let client = through(Client::from_env(), &proxies).await;
        let lock = client.expect("started").rw_lock("x");
        assert!(
            within("the grant", lock.write()).await.is_ok(),
            "{cables:?}"
        );
    }
}

#[tokio::test]
async fn client_takes_no_lock_from_a_standalone_server_at_one_of_three_endpoints() {
    let stray = Cluster::start().await;
    let proxies = proxies(&stray.endpoint, &[Cable::Cut, Cable::Good, Cable::Cut]).await;
    let client = through(Client::from_env(), &proxies)
        .await
        .expect("started");
    let request = tokio::spawn(client.rw_lock("x").write_owned().into_future());

    until_stray_is_reported(&client).await;
    assert!(!request.is_finished());
    assert_eq!(stray.server.totals().loans, 0);
    stray.assert_nothing_is_left().await;

    proxies[2].set(Cable::Good);
    let guard = within("the grant", request).await.expect("no panic");
    assert!(guard.is_ok());
}

#[tokio::test]
async fn connect_names_the_stray_server() {
    let stray = Cluster::start().await;
    let proxies = proxies(&stray.endpoint, &[Cable::Good, Cable::Cut, Cable::Cut]).await;

    // A busy machine may not reach the server in time.
    let refusal = async {
        loop {
            let builder = Client::builder().connect_timeout(Duration::from_millis(300));
            let outcome = through(builder, &proxies).connect().await;
            if let ConnectError::StrayServer { endpoint } = outcome.expect_err("refused") {
                break endpoint;
            }
        }
    };
    assert_eq!(within("the refusal", refusal).await, proxies[0].endpoint);
}

#[tokio::test]
async fn client_joins_its_own_service_without_the_epoch_of_a_stray_server() {
    let stray = Cluster::with(|server| server.min_epoch(HIGH_EPOCH)).await;
    let own = Cluster::start().await;
    let mut all = proxies(&stray.endpoint, &[Cable::Good]).await;
    all.extend(proxies(&own.endpoint, &[Cable::Cut, Cable::Cut]).await);
    let client = through(Client::from_env(), &all).await.expect("started");
    until_stray_is_reported(&client).await;

    stray.server.stop().await;
    all[1..].iter().for_each(|proxy| proxy.set(Cable::Good));
    let guard = within("the grant", client.rw_lock("x").write_owned()).await;
    let token = guard.expect("granted").fence();
    assert!(token >> 32 < HIGH_EPOCH.into(), "{token}");
}

#[tokio::test]
async fn relay_does_not_borrow_from_a_standalone_server_at_one_of_three_endpoints() {
    let stray = Cluster::start().await;
    let proxies = proxies(&stray.endpoint, &[Cable::Good, Cable::Cut, Cable::Cut]).await;
    let relay = Node::builder().listen("127.0.0.1:0");
    let relay = (proxies.iter()).fold(relay, |relay, proxy| relay.creditor(&proxy.endpoint));
    let relay = relay.start().await.expect("started");
    let request = tokio::spawn(relay.rw_lock("x").write_owned().into_future());

    until("the relay keeps trying", || proxies[0].connections() > 4).await;
    assert!(!relay.is_connected() && !request.is_finished());
}

#[tokio::test]
async fn client_accepts_a_relay_at_one_of_three_endpoints() {
    let server = Cluster::start().await;
    let relay = Node::builder().listen("127.0.0.1:0");
    let relay = relay.creditor(&server.endpoint).start().await;
    let relay = relay.expect("started");
    let address = relay.addresses()[0].to_string();

    let proxies = proxies(&address, &[Cable::Cut, Cable::Cut, Cable::Good]).await;
    let client = through(Client::from_env(), &proxies).await;
    let lock = client.expect("started").rw_lock("x");
    assert!(within("the grant", lock.write()).await.is_ok());
}
