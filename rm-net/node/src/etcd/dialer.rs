//! Connection attempts to etcd, over the same [routes](Transport::routes_to) as a client's.
//!
//! An address counts as working only after it has answered a read. TLS verifies the endpoint's
//! name, whichever address is dialed. While the name cannot be resolved, a node also tries the last
//! address that worked. It accepts only the same etcd cluster there, because another cluster would
//! look like a loss of all data.

use std::fs;
use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use super::client::{EtcdConnection, reach_error, unreachable};
use super::config::EtcdConfig;
use crate::error::etcd::CoordinatorError;
use crate::transport::Transport;

/// Timeout for a host name lookup that is not retried. The system resolver waits 5 s for each name
/// server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);

/// A client that connects to the configured endpoints, and to their addresses, in round-robin
/// order.
#[derive(Debug)]
pub(super) struct EtcdClient {
    config: EtcdConfig,
    /// The timeout for connecting and for each request.
    timeout: Duration,
    /// The index of the endpoint of the previous attempt.
    previous: Option<usize>,
    /// The ID of the etcd cluster of the previous connection.
    cluster_id: Option<u64>,
}

impl EtcdClient {
    pub(super) const fn new(config: EtcdConfig, timeout: Duration) -> Self {
        Self {
            config,
            timeout,
            previous: None,
            cluster_id: None,
        }
    }

    /// Returns the number of endpoints.
    pub(super) const fn count(&self) -> u32 {
        // The cast is lossless, because there are at most `ENDPOINTS_MAX` endpoints.
        self.config.endpoints.len() as u32
    }

    /// Connects to the next endpoint, and logs in. Call this again only after a failure.
    pub(super) async fn connect(&mut self) -> Result<EtcdConnection, CoordinatorError> {
        let endpoints = &self.config.endpoints;
        if let Some(previous) = self.previous {
            Transport::avoid_last_route(address_of(&endpoints[previous]));
        }
        let index = self.previous.map_or(0, |it| (it + 1) % endpoints.len());
        self.previous = Some(index);
        let attempt = &EtcdAttempt {
            config: &self.config,
            endpoint: &endpoints[index],
            timeout: self.timeout,
        };
        let known = self.cluster_id;
        let by_address = |route| async move {
            let known = known?;
            let connection = attempt.over(route).await.ok()?;
            (connection.cluster_id == known).then_some(connection)
        };
        // A lookup that outlasts this attempt continues, and the next attempt uses its result.
        let (address, by_name) = (address_of(attempt.endpoint), attempt.by_name(self.timeout));
        let transport = Transport::default();
        let connection = transport
            .or_last_address(address, by_name, by_address)
            .await?;
        self.cluster_id = Some(connection.cluster_id);
        Ok(connection)
    }
}

/// Connects to `endpoint` and logs in, for a caller that does not retry.
pub(super) async fn connect_once(
    config: &EtcdConfig,
    endpoint: &str,
    timeout: Duration,
) -> Result<EtcdConnection, CoordinatorError> {
    let attempt = EtcdAttempt {
        config,
        endpoint,
        timeout,
    };
    attempt.by_name(LOOKUP_TIMEOUT).await
}

/// An attempt to connect to one endpoint.
struct EtcdAttempt<'a> {
    config: &'a EtcdConfig,
    endpoint: &'a str,
    timeout: Duration,
}

impl EtcdAttempt<'_> {
    /// Connects to the first address of the endpoint that answers.
    async fn by_name(&self, lookup_limit: Duration) -> Result<EtcdConnection, CoordinatorError> {
        let address = address_of(self.endpoint);
        let routes = timeout(lookup_limit, Transport::default().routes_to(address)).await;
        let routes = routes.map_err(|_| {
            unreachable(
                self.endpoint,
                Transport::describe_timeout(address, lookup_limit),
            )
        })?;
        let is_refusal =
            |it: &CoordinatorError| !matches!(it, CoordinatorError::Unreachable { .. });
        Transport::first_route(address, routes, |route| self.over(route), is_refusal).await
    }

    async fn over(&self, route: Transport) -> Result<EtcdConnection, CoordinatorError> {
        let (endpoint, url) = (self.endpoint, self.config.url(self.endpoint)?);
        let bad = |error: tonic::transport::Error| reach_error(endpoint, &url, &error);
        let named = Endpoint::from_shared(url.clone()).map_err(bad)?;
        let name = named.uri().clone();
        let tls = tls_config(
            self.config,
            name.host().unwrap_or_default().trim_matches(['[', ']']),
        )?;
        let connect = async {
            let socket = route.socket_of(address_of(endpoint)).await;
            let socket = socket.map_err(|error| unreachable(endpoint, error.to_string()))?;
            let pinned = socket.zip(name.scheme_str());
            let mut target = match pinned {
                Some((socket, scheme)) => {
                    Endpoint::from_shared(format!("{scheme}://{socket}")).map_err(bad)?
                }
                None => named,
            };
            if let Some(tls) = tls {
                target = target.tls_config(tls).map_err(bad)?;
            }
            let target = target
                .origin(name.clone())
                .connect_timeout(self.timeout)
                .tcp_nodelay(true)
                .http2_keep_alive_interval(self.timeout)
                .keep_alive_timeout(self.timeout)
                .keep_alive_while_idle(true);
            target.connect().await.map_err(bad)
        };
        let channel = timeout(self.timeout, connect).await;
        let late = |_| unreachable(endpoint, format!("no answer within {:?}", self.timeout));
        EtcdConnection::over(channel.map_err(late)??, self.config, endpoint, self.timeout).await
    }
}

/// Returns the host and port of an endpoint.
fn address_of(endpoint: &str) -> &str {
    endpoint
        .split_once("://")
        .map_or(endpoint, |(_, address)| address)
}

fn tls_config(
    config: &EtcdConfig,
    host: &str,
) -> Result<Option<ClientTlsConfig>, CoordinatorError> {
    let Some(files) = &config.tls else {
        return Ok(None);
    };
    let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(read(&files.ca)?));
    if let Some((certificate, key)) = &files.identity {
        tls = tls.identity(Identity::from_pem(read(certificate)?, read(key)?));
    }
    let name = files.server_name.as_deref().unwrap_or(host);
    Ok(Some(tls.domain_name(name)))
}

fn read(path: &Path) -> Result<Vec<u8>, CoordinatorError> {
    fs::read(path).map_err(|error| CoordinatorError::File {
        path: path.into(),
        what: error.to_string(),
    })
}

#[cfg(all(test, feature = "testing"))]
mod tests {
    use std::net::{SocketAddr, TcpListener};

    use super::*;
    use crate::testing::Etcd;

    fn client(name: &str, sockets: &[SocketAddr]) -> EtcdClient {
        Transport::fix_lookup(name, sockets);
        let config = EtcdConfig::new("c", name).expect("an endpoint");
        EtcdClient::new(config, Duration::from_secs(20))
    }

    fn socket(etcd: &Etcd) -> SocketAddr {
        etcd.endpoint().parse().expect("an address")
    }

    #[tokio::test]
    async fn hung_address_does_not_hide_the_next() {
        let Some(etcd) = Etcd::start() else { return };
        let hung = TcpListener::bind("127.0.0.1:0").expect("a port");
        let sockets = [hung.local_addr().expect("bound"), socket(&etcd)];
        let connection = client("hung-etcd.test:1", &sockets).connect().await;
        connection.expect("connected").read().await.expect("read");
    }

    #[tokio::test]
    async fn last_address_is_used_without_dns_only_for_the_same_cluster() {
        let Some(etcd) = Etcd::start() else { return };
        let mut client = client("lost-etcd.test:1", &[socket(&etcd)]);
        let known = client.connect().await.expect("connected").cluster_id;
        Transport::fix_lookup("lost-etcd.test:1", &[]);
        assert_eq!(client.connect().await.expect("the same").cluster_id, known);
        client.cluster_id = Some(known ^ 1);
        let error = client.connect().await.expect_err("another cluster");
        assert!(error.to_string().contains("name server"), "{error}");
    }
}
