//! Clients that are created as the README does.

use rm_net::{Client, ClientBuilder, ConnectError};

/// Returns the recommended builder, for a client of `endpoint`.
#[must_use]
pub fn builder(endpoint: &str) -> ClientBuilder {
    Client::from_env().endpoint(endpoint)
}

/// Connects the client that [`builder`] describes.
///
/// # Errors
///
/// Fails if the server refuses the client.
pub async fn connect(endpoint: &str) -> Result<Client, ConnectError> {
    builder(endpoint).connect().await
}
