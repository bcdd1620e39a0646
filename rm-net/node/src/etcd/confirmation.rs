//! The operator's confirmation that no member is running without contact with etcd.

use std::time::Duration;

use bytes::Bytes;

use super::client::EtcdClient;
use super::config::EtcdConfig;
use crate::error::etcd::CoordinatorError;

/// The timeout for each request.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a confirmation stays in etcd.
const LIFETIME: Duration = Duration::from_secs(600);

impl EtcdConfig {
    /// Confirms that every member of the cluster has stopped or can reach etcd.
    ///
    /// Nodes with [member promises](Self::with_member_promises) wait for this confirmation before
    /// they create a cluster, and before they replace members of which none is proved dead. The
    /// confirmation applies to the next view only, and expires after ten minutes.
    ///
    /// If members are still running without etcd, a confirmation lets two clusters grant the same
    /// lock. Never call this method automatically at startup. If the future is dropped, the
    /// confirmation may or may not have been recorded.
    ///
    /// # Errors
    ///
    /// Returns the last endpoint's error if no endpoint recorded the confirmation.
    ///
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime.
    pub async fn confirm_stopped(&self) -> Result<(), CoordinatorError> {
        let mut client = EtcdClient::new(self.clone(), TIMEOUT);
        for _ in 1..client.count() {
            if confirm(&mut client).await.is_ok() {
                return Ok(());
            }
        }
        confirm(&mut client).await
    }
}

async fn confirm(client: &mut EtcdClient) -> Result<(), CoordinatorError> {
    let connection = client.connect().await?;
    let lease = connection.grant(LIFETIME).await?;
    let value = Bytes::from_static(br#"{"format":1}"#);
    connection
        .write(connection.keys().confirmation(), value, lease)
        .await
}
