//! Clients with the README's constructor and its defaults. Each deviation is an argument.

use std::time::Duration;

use rm_net::{Client, ClientBuilder};
use tokio::runtime::Handle;

use super::{SHORT_LEASE, within};

/// Creates a client of `endpoint` with [`Client::from_env`], and waits for its session.
pub async fn connect(endpoint: &str, name: &str) -> Client {
    connect_with(endpoint, name, defaults).await
}

/// Like [`connect`], but `change` adjusts the client's settings.
pub async fn connect_with(
    endpoint: &str,
    name: &str,
    change: impl FnOnce(ClientBuilder) -> ClientBuilder,
) -> Client {
    connected(change(Client::from_env().endpoint(endpoint).name(name))).await
}

/// Creates a client, and waits for its session. On a busy machine, `from_env` returns sooner.
pub(super) async fn connected(builder: ClientBuilder) -> Client {
    let client = builder.await.expect("the client is accepted");

    // The timeout needs a runtime, which some tests deliberately lack.
    let outcome = match Handle::try_current() {
        Ok(_) => within("the client connects", client.connected()).await,
        Err(_) => client.connected().await,
    };
    outcome.expect("connected");
    client
}

/// Changes no setting.
pub const fn defaults(builder: ClientBuilder) -> ClientBuilder {
    builder
}

/// Lets the background thread read all answers, as it does after [`Client::connect`].
pub const fn background_reads(builder: ClientBuilder) -> ClientBuilder {
    builder.read_on_runtime(false)
}

/// Keeps credit cached for the whole test. By default, credit that was used once is returned after
/// two seconds.
///
/// Use this if a test needs the credit later, or checks that another mechanism returns it.
pub const fn long_cache(builder: ClientBuilder) -> ClientBuilder {
    builder.cache_for(Duration::from_secs(600))
}

/// Asks for [`SHORT_LEASE`]. Use this only for a client that must expire, and connect that client
/// last, because a stall during the setup also expires it.
pub const fn short_lease(builder: ClientBuilder) -> ClientBuilder {
    builder.lease(SHORT_LEASE)
}
