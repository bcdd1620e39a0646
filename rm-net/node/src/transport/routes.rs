//! Connections to the addresses of a host name.
//!
//! A *route* is a transport that dials only one address of a name. TLS still verifies the name.
//!
//! All outgoing connections use this module, including those to etcd. A caller supplies its own
//! handshake, so that an address that accepts TCP and then hangs does not hide the others.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;

use super::stagger::first_success;
use super::{Address, DialError, HostPort, Stream, Transport, resolve};

/// How long a host name lookup may take before the last address that worked is tried too.
const LOOKUP_HEAD_START: Duration = Duration::from_millis(250);
/// Timeout for an address that the name no longer lists. Its machine is probably gone.
const FORMER_ADDRESS_TIMEOUT: Duration = Duration::from_secs(1);

fn host_of(endpoint: &str) -> Option<HostPort> {
    match endpoint.parse() {
        Ok(Address::Tcp(address)) => Some(address),
        _ => None,
    }
}

impl Transport {
    /// Returns one route for each address of `endpoint`, with a description, in the order in which
    /// to try them. Cancel safe.
    pub(crate) async fn routes_to(&self, endpoint: &str) -> Vec<(String, Self)> {
        let sockets = match host_of(endpoint) {
            Some(host) => self.sockets_of(&host).await.unwrap_or_default(),
            None => Vec::new(),
        };
        let route = |it: SocketAddr| (format!("{endpoint} ({})", it.ip()), self.route(it));
        match sockets[..] {
            // Dialing reports the reason, unless the endpoint is a Unix socket.
            [] => vec![(endpoint.into(), self.clone())],
            [only] => vec![(endpoint.into(), self.route(only))],
            _ => sockets.into_iter().map(route).collect(),
        }
    }

    /// Looks up `endpoint` now, for a connection that will be opened within `delay_max`.
    pub(crate) fn resolve_ahead(endpoint: &str, delay_max: Duration) {
        if let Some(host) = host_of(endpoint) {
            resolve::resolve_ahead(&host, delay_max);
        }
    }

    /// Runs staggered attempts over `routes`, which come from [`routes_to`](Self::routes_to), and
    /// returns the first success. The winner becomes the first route of the next call. If all
    /// attempts fail, a refusal is preferred to other errors. Cancel safe.
    pub(crate) async fn first_route<T, E, F: Future<Output = Result<T, E>>>(
        endpoint: &str,
        routes: Vec<(String, Self)>,
        attempt: impl Fn(Self) -> F,
        is_refusal: fn(&E) -> bool,
    ) -> Result<T, E> {
        let mut attempts = Vec::new();
        for (_, route) in routes {
            let outcome = attempt(route.clone());
            attempts.push(async move { outcome.await.inspect(|_| route.prefer_route(endpoint)) });
        }
        first_success(attempts).await.map_err(|errors| {
            let error = errors.into_iter().max_by_key(is_refusal);
            error.expect("an endpoint has at least one route")
        })
    }

    /// Awaits `by_name`. If the lookup of `endpoint` is slow, fails or leads to a useless address,
    /// also passes the [fallback route](Self::fallback_route) to `by_address`, which must verify
    /// that the same service answers there. Cancel safe.
    pub(crate) async fn or_last_address<T, E, F: Future<Output = Option<T>>>(
        &self,
        endpoint: &str,
        by_name: impl Future<Output = Result<T, E>>,
        by_address: impl Fn(Self) -> F,
    ) -> Result<T, E> {
        let host = host_of(endpoint);
        let fallback = || async {
            let attempt = by_address(self.fallback_route(endpoint)?);
            let limit = match host.as_ref().is_some_and(resolve::is_unresolved) {
                true => Duration::MAX,
                false => FORMER_ADDRESS_TIMEOUT,
            };
            tokio::time::timeout(limit, attempt).await.ok()?
        };

        if host.as_ref().is_some_and(resolve::has_misled)
            && let Some(connection) = fallback().await
        {
            return Ok(connection);
        }

        let slow_lookup = async {
            tokio::time::sleep(LOOKUP_HEAD_START).await;
            match fallback().await {
                Some(connection) => connection,
                None => pending().await,
            }
        };
        let error = tokio::select! {
            biased;
            outcome = by_name => match outcome {
                Ok(connection) => return Ok(connection),
                Err(error) => error,
            },
            connection = slow_lookup => return Ok(connection),
        };

        fallback().await.ok_or(error)
    }

    /// Returns the address that this route dials, or `None` if `endpoint` is not a host and port.
    #[cfg(feature = "etcd")]
    pub(crate) async fn socket_of(&self, endpoint: &str) -> io::Result<Option<SocketAddr>> {
        Ok(match host_of(endpoint) {
            Some(host) => self.sockets_of(&host).await?.first().copied(),
            None => None,
        })
    }

    /// Fixes the result of all further lookups of `endpoint`. An empty list makes them fail.
    #[cfg(all(test, feature = "etcd"))]
    pub(crate) fn fix_lookup(endpoint: &str, sockets: &[SocketAddr]) {
        resolve::fix(&host_of(endpoint).expect("a host and port"), sockets);
    }

    /// Returns the route to the address of `endpoint` that worked last, if the name does not resolve
    /// to that address now. The address may have been given to another service since.
    pub(crate) fn fallback_route(&self, endpoint: &str) -> Option<Self> {
        resolve::unlisted_address(&host_of(endpoint)?).map(|socket| self.route(socket))
    }

    /// [Confirms](Self::confirm_address) the address of this route.
    pub(crate) fn prefer_route(&self, endpoint: &str) {
        if let Some(socket) = self.pinned {
            Self::confirm_address(endpoint, socket);
        }
    }

    /// Records that the service at `endpoint` works at `socket`. The next attempt starts there.
    pub(crate) fn confirm_address(endpoint: &str, socket: SocketAddr) {
        if let Some(host) = host_of(endpoint) {
            resolve::confirm(&host, socket);
        }
    }

    /// Makes the next attempt to reach `endpoint` start with another address, because the last
    /// connection was accepted but proved useless.
    pub(crate) fn avoid_last_route(endpoint: &str) {
        host_of(endpoint).iter().for_each(resolve::avoid_last);
    }

    /// Explains why an attempt to reach `endpoint` has not succeeded after `timeout`.
    pub(crate) fn describe_timeout(endpoint: &str, timeout: Duration) -> String {
        match host_of(endpoint).filter(resolve::is_unresolved) {
            Some(host) => format!(
                "the lookup of the host name {} took more than {timeout:?}: check the name servers",
                host.host()
            ),
            None => format!("no answer within {timeout:?}"),
        }
    }

    /// Returns the route that dials only `socket`.
    pub(crate) fn route(&self, socket: SocketAddr) -> Self {
        let pinned = Some(socket);
        Self {
            pinned,
            ..self.clone()
        }
    }

    async fn sockets_of(&self, host: &HostPort) -> io::Result<Vec<SocketAddr>> {
        Ok(match self.pinned {
            Some(socket) => vec![socket],
            None => resolve::in_order(host, resolve::resolve(host).await?),
        })
    }

    /// Connects to the address of `host` that first completes its handshake. Cancel safe.
    pub(super) async fn dial_tcp(&self, host: &HostPort) -> Result<Stream, DialError> {
        let sockets = self.sockets_of(host).await?.into_iter();
        let attempts = sockets.map(|socket| self.dial_socket(host, socket));
        let (socket, stream) = first_success(attempts.collect()).await.map_err(|errors| {
            let none = || io::Error::new(io::ErrorKind::NotFound, "the host has no address");
            // A refusal says more than an address without a listener.
            let is_refusal = |error: &DialError| !matches!(error, DialError::System(_));
            (errors.into_iter().max_by_key(is_refusal)).unwrap_or_else(|| none().into())
        })?;
        if self.pinned.is_none() {
            resolve::prefer(host, socket);
        }
        Ok(stream)
    }

    #[cfg_attr(
        not(feature = "rustls"),
        expect(unused_variables, reason = "only TLS needs the name")
    )]
    async fn dial_socket(
        &self,
        host: &HostPort,
        socket: SocketAddr,
    ) -> Result<(SocketAddr, Stream), DialError> {
        #[cfg(feature = "rustls")]
        if let Some(tls) = &self.tls
            && let Some(client) = tls.client()
        {
            let stream = TcpStream::connect(socket).await?;
            let _ = stream.set_nodelay(true);
            let stream = tls.call(client, stream, host.host()).await?;
            return Ok((socket, Stream::tls(stream)));
        }
        if self.forbids_plaintext_to(socket) {
            return Err(DialError::Plain);
        }
        Ok((socket, Stream::tcp(TcpStream::connect(socket).await?)?))
    }
}
