//! Clients with the options that the manual recommends for a tokio application.

use rm_net::{Client, ClientBuilder, ConnectError};

/// Returns a builder for a client of `endpoint` that reads answers on the caller's runtime.
#[must_use]
pub fn builder(endpoint: &str) -> ClientBuilder {
    Client::builder().endpoint(endpoint).read_on_runtime(true)
}

/// Connects the client that [`builder`] describes.
///
/// # Errors
///
/// Fails if the server is unreachable or refuses the client.
pub async fn connect(endpoint: &str) -> Result<Client, ConnectError> {
    builder(endpoint).connect().await
}
