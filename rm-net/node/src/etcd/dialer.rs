//! Connection attempts to etcd, over the same [routes](Transport::routes_to) as a client's.
//!
//! An address counts as working only after it has answered a read. TLS verifies the endpoint's
//! name, whichever address is dialed. If the name does not work, a node also tries the last
//! address that worked.
//!
//! Another etcd cluster looks like a loss of all data, so a member that used it would form a second
//! lock service. A node therefore stays with the etcd cluster that it knows while any address leads
//! there. It adopts a cluster only if all addresses that answer belong to that cluster.

use std::future::ready;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use rm_protocol::coordination::Snapshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::transport::Endpoint;

use super::client::{EtcdConnection, reach_error, stall_limit, unreachable};
use super::config::EtcdConfig;
use super::position::EtcdPosition;
#[cfg(feature = "rustls")]
use super::tls::EtcdConnector;
use crate::error::etcd::CoordinatorError;
use crate::transport::Transport;

/// Timeout for a host name lookup that is not retried. The system resolver waits 5 s for each name
/// server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a first connection waits for the other addresses to name their etcd cluster.
const FIRST_SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

/// A client that connects to the configured endpoints, and to their addresses, in round-robin
/// order.
#[derive(Clone, Debug)]
pub(super) struct EtcdClient {
    config: EtcdConfig,
    /// The timeout for connecting and for each request.
    timeout: Duration,
    /// The index of the endpoint of the previous attempt.
    previous: Option<usize>,
    /// The latest position of the etcd cluster that this node has used.
    known: Option<EtcdPosition>,
    /// The time of the first attempt since the previous connection.
    outage_began: Option<Instant>,
}

impl EtcdClient {
    pub(super) const fn new(config: EtcdConfig, timeout: Duration) -> Self {
        Self {
            config,
            timeout,
            previous: None,
            known: None,
            outage_began: None,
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
        let outage_began = *self.outage_began.get_or_insert_with(Instant::now);

        let attempt = &self.attempt(&endpoints[index], self.known);
        let by_address = |route| async move {
            attempt.known?;
            attempt.over(route).await.ok()
        };
        // A lookup that outlasts this attempt continues, and the next attempt uses its result.
        let (address, by_name) = (address_of(attempt.endpoint), attempt.by_name(self.timeout));
        let transport = Transport::default();
        let outcome = transport.or_last_address(address, by_name, by_address);

        let overtaking = async {
            sleep(stall_limit(self.timeout)).await;
            self.first_to_answer(|connection| ready(Some(connection)))
                .await
        };
        let outcome = tokio::select! {
            outcome = outcome => outcome,
            Some(connection) = overtaking => Ok(connection),
        };

        let connection = match outcome {
            Ok(first) if self.known.is_none() => self.check_first(first).await?,
            Err(error @ CoordinatorError::OtherCluster { .. }) => {
                self.choose_cluster(outage_began).await.ok_or(error)?
            }
            outcome => outcome?,
        };
        (self.known, self.outage_began) = (Some(connection.position), None);
        Ok(connection)
    }

    /// Runs `request` over a new connection to each address of the known etcd cluster. Returns the
    /// first result, or `None` if all fail.
    pub(super) async fn first_to_answer<T, F: Future<Output = Option<T>>>(
        &self,
        request: impl Fn(EtcdConnection) -> F,
    ) -> Option<T> {
        let (known, request) = (self.known?, &request);
        let at_endpoint = |endpoint| async move {
            let attempt = &self.attempt(endpoint, Some(known));
            let routes = Transport::default().routes_to(address_of(endpoint)).await;
            let over = |(_, route)| async move { request(attempt.over(route).await.ok()?).await };
            first_some(routes.into_iter().map(over).collect()).await
        };
        let endpoints = self.config.endpoints.iter().map(String::as_str);
        first_some(endpoints.map(at_endpoint).collect()).await
    }

    /// Records the last state that a connection has delivered.
    pub(super) fn on_snapshot(&mut self, last: &Snapshot) {
        if let Some(known) = &mut self.known {
            known.revision = known.revision.max(last.revision);
            known.has_keys = last.view.is_some();
        }
    }

    const fn attempt<'a>(
        &'a self,
        endpoint: &'a str,
        known: Option<EtcdPosition>,
    ) -> EtcdAttempt<'a> {
        EtcdAttempt {
            config: &self.config,
            endpoint,
            timeout: self.timeout,
            known,
        }
    }

    /// Returns the first connection, unless another address leads to another etcd cluster.
    async fn check_first(&self, first: EtcdConnection) -> Result<EtcdConnection, CoordinatorError> {
        if let [only] = &self.config.endpoints[..]
            && only.parse::<SocketAddr>().is_ok()
        {
            return Ok(first);
        }
        let answers = self.survey(FIRST_SURVEY_TIMEOUT).await.into_iter();
        let mut all: Vec<_> = [first].into_iter().chain(answers.flatten()).collect();
        match find_outlier(&all).await {
            Some(index) => Err(all[index].other_cluster()),
            None => Ok(all.swap_remove(0)),
        }
    }

    /// Chooses a connection after another etcd cluster than the known one has answered.
    async fn choose_cluster(&self, outage_began: Instant) -> Option<EtcdConnection> {
        // A silent address may belong to the known cluster, which needs time to elect a leader.
        let has_waited = outage_began.elapsed() >= 2 * self.timeout;
        let answers = self.survey(self.timeout).await;
        let is_complete = answers.iter().all(Option::is_some);
        let answers: Vec<_> = answers.into_iter().flatten().collect();
        let known = self.known?;
        if let Some(same) = answers.iter().find(|it| it.position.continues(known)) {
            return Some(same.clone());
        }
        if !(is_complete || has_waited) || find_outlier(&answers).await.is_some() {
            return None;
        }
        answers.into_iter().next()
    }

    /// Connects to all addresses of all endpoints. An address that fails contributes `None`.
    async fn survey(&self, limit: Duration) -> Vec<Option<EtcdConnection>> {
        let deadline = Instant::now() + limit;
        let of_endpoint = |endpoint| async move {
            let (attempt, transport) = (&self.attempt(endpoint, None), Transport::default());
            let address = address_of(endpoint);
            let Ok(named) = timeout_at(deadline, transport.routes_to(address)).await else {
                return vec![None];
            };
            let routes = named.into_iter().map(|(_, route)| route);
            let routes = routes.chain(transport.fallback_route(address));
            let over = |route| async { timeout_at(deadline, attempt.over(route)).await.ok()?.ok() };
            join_all(routes.map(over)).await
        };
        let endpoints = self.config.endpoints.iter().map(String::as_str);
        join_all(endpoints.map(of_endpoint)).await.concat()
    }
}

async fn first_some<T>(
    mut attempts: FuturesUnordered<impl Future<Output = Option<T>>>,
) -> Option<T> {
    loop {
        if let Some(result) = attempts.next().await? {
            return Some(result);
        }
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
        known: None,
    };
    attempt.by_name(LOOKUP_TIMEOUT).await
}

/// Reads from each connection again, and returns the index of one that does not continue the most
/// advanced connection. Ignores connections that fail.
pub(super) async fn find_outlier(connections: &[EtcdConnection]) -> Option<usize> {
    let positions = connections.iter().map(|it| it.position);
    let newest = positions.max_by_key(|it| (it.has_keys, it.revision))?;
    let reads = join_all(connections.iter().map(EtcdConnection::read_position)).await;
    (reads.into_iter()).position(|read| read.is_ok_and(|it| !it.continues(newest)))
}

/// An attempt to connect to one endpoint.
struct EtcdAttempt<'a> {
    config: &'a EtcdConfig,
    endpoint: &'a str,
    timeout: Duration,
    /// The position that the etcd cluster must continue, if one is known.
    known: Option<EtcdPosition>,
}

impl EtcdAttempt<'_> {
    /// Connects to the first address of the endpoint that answers.
    async fn by_name(&self, lookup_limit: Duration) -> Result<EtcdConnection, CoordinatorError> {
        let address = address_of(self.endpoint);
        let routes = timeout(lookup_limit, Transport::default().routes_to(address)).await;
        let late = || Transport::describe_timeout(address, lookup_limit);
        let routes = routes.map_err(|_| unreachable(self.endpoint, late()))?;
        let is_refusal =
            |it: &CoordinatorError| !matches!(it, CoordinatorError::Unreachable { .. });
        Transport::first_route(address, routes, |route| self.over(route), is_refusal).await
    }

    async fn over(&self, route: Transport) -> Result<EtcdConnection, CoordinatorError> {
        let (endpoint, url) = (self.endpoint, self.config.url(self.endpoint)?);
        let bad = |error: tonic::transport::Error| reach_error(endpoint, &url, &error);
        let origin = Endpoint::from_shared(url.clone()).map_err(bad)?;
        let name = origin.uri().clone();
        #[cfg(feature = "rustls")]
        let connector = EtcdConnector::new(self.config, endpoint, &name)?;

        let connect = async {
            let socket = route.socket_of(address_of(endpoint)).await;
            let socket = socket.map_err(|error| unreachable(endpoint, error.to_string()))?;
            let address = socket.map_or_else(|| address_of(endpoint).into(), |it| it.to_string());

            // With the scheme `https`, tonic would add its own TLS if the program has enabled that.
            let target = Endpoint::from_shared(format!("http://{address}")).map_err(bad)?;
            let target = target
                .origin(name.clone())
                .connect_timeout(self.timeout)
                .tcp_nodelay(true)
                .http2_keep_alive_interval(self.timeout)
                .keep_alive_timeout(self.timeout)
                .keep_alive_while_idle(true);
            #[cfg(feature = "rustls")]
            if let Some(connector) = connector {
                return target.connect_with_connector(connector).await.map_err(bad);
            }
            target.connect().await.map_err(bad)
        };

        let channel = timeout(self.timeout, connect).await;
        let late = |_| unreachable(endpoint, format!("no answer within {:?}", self.timeout));
        let channel = channel.map_err(late)??;

        // Check the etcd cluster before any write. Another cluster would look like data loss.
        let connection = EtcdConnection::over(channel, self.config, endpoint, self.timeout).await?;
        match self.known {
            Some(known) if !connection.position.continues(known) => Err(connection.other_cluster()),
            Some(_) | None => Ok(connection),
        }
    }
}

/// Returns the host and port of an endpoint.
fn address_of(endpoint: &str) -> &str {
    endpoint
        .split_once("://")
        .map_or(endpoint, |(_, address)| address)
}

#[cfg(all(test, feature = "testing"))]
mod tests {
    use std::net::TcpListener;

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
        let known = client.connect().await.expect("connected").position;
        Transport::fix_lookup("lost-etcd.test:1", &[]);
        assert_eq!(client.connect().await.expect("the same").position, known);
        client.known.as_mut().expect("connected").cluster_id ^= 1;
        let error = client.connect().await.expect_err("another cluster");
        assert!(error.to_string().contains("name server"), "{error}");
    }

    #[tokio::test]
    async fn first_connection_fails_if_the_addresses_lead_to_two_clusters() {
        let Some((one, other)) = Etcd::start().zip(Etcd::start()) else {
            return;
        };
        let mut client = client("two-etcds.test:1", &[socket(&one), socket(&other)]);
        // Connect to both first, because a survey does not wait for a slow server.
        assert!(
            client
                .survey(client.timeout)
                .await
                .iter()
                .all(Option::is_some)
        );
        let error = client.connect().await.expect_err("ambiguous");
        assert!(
            matches!(error, CoordinatorError::OtherCluster { .. }),
            "{error}"
        );
    }

    #[tokio::test]
    async fn known_cluster_is_kept_until_no_address_leads_to_it() {
        let Some((mut known, other)) = Etcd::start().zip(Etcd::start()) else {
            return;
        };
        let mut client = client("moved-etcd.test:1", &[socket(&known)]);
        let id = client.connect().await.expect("connected").position;
        for sockets in [&[socket(&other), socket(&known)][..], &[socket(&other)]] {
            Transport::fix_lookup("moved-etcd.test:1", sockets);
            assert_eq!(client.connect().await.expect("the same").position, id);
        }
        known.kill();
        client
            .connect()
            .await
            .expect_err("the known cluster may return");
        client.outage_began = client.outage_began.map(|it| it - 2 * client.timeout);
        assert_ne!(client.connect().await.expect("the new one").position, id);
    }
}
