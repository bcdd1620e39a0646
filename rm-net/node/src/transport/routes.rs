//! Connections to the addresses of a host name.
//!
//! A *route* is a transport that dials only one address of a name. TLS still verifies the name.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;

use super::stagger::first_success;
use super::{Address, DialError, HostPort, Plain, Stream, Transport, resolve};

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
        if sockets.len() < 2 {
            return vec![(endpoint.into(), self.clone())];
        }
        let route = |it: SocketAddr| (format!("{endpoint} ({})", it.ip()), self.route(it));
        sockets.into_iter().map(route).collect()
    }

    /// Returns the route to the address of `endpoint` that last accepted a connection, if the name
    /// cannot be resolved now. That address may have been given to another service since.
    pub(crate) fn fallback_route(&self, endpoint: &str) -> Option<Self> {
        let host = host_of(endpoint).filter(resolve::is_unresolved)?;
        resolve::last_address(&host).map(|socket| self.route(socket))
    }

    /// Makes the next attempt to reach `endpoint` start with the address of this route.
    pub(crate) fn prefer_route(&self, endpoint: &str) {
        if let Some((host, socket)) = host_of(endpoint).zip(self.pinned) {
            resolve::prefer(&host, socket);
        }
    }

    /// Makes the next attempt to reach `endpoint` start with another address, because the server
    /// accepted the last connection but did not answer.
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

    fn route(&self, socket: SocketAddr) -> Self {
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
        not(feature = "tls"),
        expect(unused_variables, reason = "only TLS needs the name")
    )]
    async fn dial_socket(
        &self,
        host: &HostPort,
        socket: SocketAddr,
    ) -> Result<(SocketAddr, Stream), DialError> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls
            && let Some(client) = tls.client()
        {
            let stream = TcpStream::connect(socket).await?;
            let _ = stream.set_nodelay(true);
            let stream = tls.call(client, stream, host.host()).await?;
            return Ok((socket, Stream::tls(stream)));
        }
        if self.plain == Plain::Local && !socket.ip().to_canonical().is_loopback() {
            return Err(DialError::Plain);
        }
        Ok((socket, Stream::tcp(TcpStream::connect(socket).await?)?))
    }
}
