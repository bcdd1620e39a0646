//! Byte transport between processes, over plain TCP, TLS or Unix sockets.
//!
//! ```text
//! discovery default endpoints
//! resolve   host name resolution
//! routes    connections to the addresses of a host name
//! stagger   concurrent connection attempts
//! stream    a connection of any kind, with non-blocking I/O from any thread
//! listener  listening sockets, and the identity of callers
//! tls       certificates, handshakes, records and error diagnostics
//! ```
//!
//! **Plaintext.** By default, plaintext is allowed only within this machine, over loopback TCP and
//! Unix sockets. Connections to other machines require TLS, unless the network is declared trusted
//! with [`Transport::insecure`]. If CAs are configured, every TCP connection uses TLS, with no
//! fallback to plaintext.
//!
//! **Identity.** A client's [`Identity`] comes from its certificate, or from the user ID that the
//! kernel reports for a Unix socket. All other clients are anonymous.
//!
//! **Bounds.** The handshake counts against the timeout for the `Hello` packet. No memory is
//! allocated for a handshake until its first byte arrives, and at most 8,192 handshakes run
//! concurrently.
//!
//! [`Identity`]: rm_core::access::Identity

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use rm_process::{FixedPath, Process};
use thiserror::Error;
use tokio_util::sync::CancellationToken;

use crate::error::{ConnectError, INHERITED};
use crate::sys::executor::Executor;
use crate::sys::os::unix_socket::{self, UnixStream};

pub(crate) mod discovery;
pub(crate) mod early;
pub(crate) mod ext;
mod listener;
pub(crate) mod packets;
#[cfg(feature = "rustls")]
pub(crate) mod pem;
mod resolve;
mod routes;
pub(crate) mod stagger;
mod stream;
#[cfg(feature = "rustls")]
pub(crate) mod tls;

pub(crate) use self::listener::{Caller, CallerAddress, Listeners, Unopened};
pub(crate) use self::stream::Stream;
#[cfg(all(feature = "etcd", feature = "rustls"))]
pub(crate) use self::tls::tls_provider;
#[cfg(feature = "rustls")]
pub use self::tls::{CertificateRole, CertificateView, TlsConfig, TlsError, TlsFiles};
pub use crate::address::{Address, AddressError, HostPort, UNIX_PATH_BYTES_MAX};

/// The default permissions of a Unix socket, which allow only its owner to connect.
pub const SOCKET_MODE_DEFAULT: u32 = 0o600;

/// Settings for making and accepting connections.
///
/// The default allows only plaintext connections within this machine. Use [`tls`](Self::tls) or
/// [`insecure`](Self::insecure) to connect to other machines.
///
/// TLS requires the feature `tls-aws-lc`, `tls-ring` or `tls-no-provider` of `rm-net`.
///
/// # Examples
///
/// ```no_run
/// use rm_net::{TlsConfig, TlsFiles, Transport};
///
/// let files = TlsFiles::default().ca("ca.pem").identity("web-1.pem", "web-1.key");
/// let transport = Transport::default().tls(TlsConfig::load(files)?);
/// # Ok::<(), rm_net::TlsError>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct Transport {
    #[cfg(feature = "rustls")]
    tls: Option<TlsConfig>,
    plain: Plain,
    /// The relative socket paths that were resolved at startup.
    sockets: Vec<FixedPath>,
    /// The address that replaces the result of every host name lookup.
    pinned: Option<SocketAddr>,
}

/// Where plaintext connections are allowed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Plain {
    /// Only within this machine.
    #[default]
    Local,
    Anywhere,
}

/// An error returned when dialing fails.
#[derive(Debug, Error)]
pub(crate) enum DialError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(
        "it is on another machine, and plain text is neither encrypted nor authenticated: \
         configure TLS (--tls-ca), or add --insecure if the network itself is trusted"
    )]
    Plain,
    #[error(transparent)]
    System(#[from] io::Error),
    /// The operating system denied this user access to a Unix socket.
    #[error("this user may not open the socket: {0}")]
    Socket(io::Error),
    /// The operating system did not allow this process to connect to a network address.
    #[error("this process may not connect there: {0}")]
    Network(io::Error),
    #[cfg(feature = "rustls")]
    #[error("{0}")]
    Tls(String),
}

impl DialError {
    /// Returns the error to report if an immediate retry cannot succeed, or `None` if it might.
    pub(crate) fn decided(&self, endpoint: &str) -> Option<ConnectError> {
        let endpoint = endpoint.to_owned();
        match self {
            Self::Address(error) => Some(ConnectError::BadEndpoint(error.clone())),
            Self::Plain => Some(ConnectError::Insecure { endpoint }),
            Self::System(_) => None,
            Self::Socket(error) => {
                let why = error.to_string();
                Some(ConnectError::SocketDenied { endpoint, why })
            }
            Self::Network(error) => {
                let why = error.to_string();
                Some(ConnectError::NetworkDenied { endpoint, why })
            }
            #[cfg(feature = "rustls")]
            Self::Tls(why) => {
                let why = why.clone();
                Some(ConnectError::Tls { endpoint, why })
            }
        }
    }

    /// Converts the error for a caller that tries no other endpoint.
    pub(crate) fn at(&self, endpoint: &str) -> ConnectError {
        let unreachable = || ConnectError::unreachable(endpoint, self);
        self.decided(endpoint).unwrap_or_else(unreachable)
    }
}

/// Returns the TLS diagnosis that `error` contains, if any.
pub(crate) fn problem(error: &io::Error) -> Option<String> {
    #[cfg(feature = "rustls")]
    {
        let inner = error.get_ref()?.downcast_ref::<tls::TlsProblem>()?;
        Some(inner.0.clone())
    }
    #[cfg(not(feature = "rustls"))]
    {
        let _ = error;
        None
    }
}

fn is_denied(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied
}

async fn dial_unix(path: impl AsRef<Path>) -> Result<Stream, DialError> {
    match UnixStream::connect(path).await {
        Err(error) if is_denied(&error) => Err(DialError::Socket(error)),
        connected => Ok(Stream::unix(connected?)?),
    }
}

impl Transport {
    /// Enables TLS over TCP. Outgoing connections use TLS if `config` has CAs, and incoming
    /// connections use it if `config` has a certificate.
    #[cfg(feature = "rustls")]
    #[must_use]
    pub fn tls(mut self, config: TlsConfig) -> Self {
        self.tls = Some(config);
        self
    }

    /// Allows plaintext connections to and from other machines when TLS is not configured.
    ///
    /// Use this only on a trusted network. Anyone on the network path can read or modify the
    /// traffic, and anyone who can reach a server can take any lock.
    #[must_use]
    pub const fn insecure(mut self) -> Self {
        self.plain = Plain::Anywhere;
        self
    }

    /// Returns the TLS configuration, if any.
    #[cfg(feature = "rustls")]
    #[must_use]
    pub const fn tls_config(&self) -> Option<&TlsConfig> {
        self.tls.as_ref()
    }

    /// Returns `true` if a connection to `address` would be plaintext, which is not allowed there.
    pub(crate) fn forbids_plaintext_to(&self, address: SocketAddr) -> bool {
        #[cfg(feature = "rustls")]
        if self.tls.as_ref().is_some_and(|tls| tls.client().is_some()) {
            return false;
        }
        self.plain == Plain::Local && !address.ip().to_canonical().is_loopback()
    }

    /// Resolves the relative socket paths among `endpoints`, so that later connections to them do
    /// not depend on the working directory.
    pub(crate) fn fix_socket_paths<'a>(&mut self, endpoints: impl IntoIterator<Item = &'a String>) {
        for endpoint in endpoints {
            if let Ok(Address::Unix(path)) = endpoint.parse()
                && path.is_relative()
            {
                self.sockets
                    .push(FixedPath::with_max_len(path, UNIX_PATH_BYTES_MAX));
            }
        }
    }

    /// Connects to `endpoint`. The caller must apply a timeout. Cancel safe.
    pub(crate) async fn dial(&self, endpoint: &str) -> Result<Stream, DialError> {
        // Dropping an unfinished connection in a forked child would deregister the parent's socket.
        let dialed = Process::current().confine(self.dial_address(endpoint.parse()?));
        dialed.await.ok_or_else(|| io::Error::other(INHERITED))?
    }

    async fn dial_address(&self, address: Address) -> Result<Stream, DialError> {
        match address {
            Address::Tcp(address) => match self.dial_tcp(&address).await {
                Err(DialError::System(error)) if is_denied(&error) => {
                    Err(DialError::Network(error))
                }
                dialed => dialed,
            },
            Address::Unix(path) => {
                let fixed = self.sockets.iter().find(|fixed| fixed.given() == path);
                dial_unix(fixed.map_or(path.as_path(), FixedPath::resolved)).await
            }
            Address::Abstract(name) => dial_unix(unix_socket::abstract_path(&name)).await,
        }
    }

    /// Logs warnings about the certificates and keys, and spawns a task that reloads them when
    /// their files change, until `ended` is canceled.
    pub(crate) fn spawn_reloader(&self, executor: &Executor, ended: &CancellationToken) {
        #[cfg(feature = "rustls")]
        if let Some(tls) = &self.tls {
            tls::TlsConfigExt::remark(tls);
            let watch = tls.clone().watch(ended.clone());
            executor.spawn(watch);
        }
        #[cfg(not(feature = "rustls"))]
        let _ = (executor, ended);
    }

    /// Waits until the TLS files have been reloaded. Never completes without TLS.
    pub(crate) async fn certificates_reloaded(&self) {
        #[cfg(feature = "rustls")]
        if let Some(tls) = &self.tls {
            return tls.reloaded().await;
        }
        std::future::pending().await
    }
}
