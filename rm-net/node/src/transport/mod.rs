//! The transport of bytes from one process to another: plain TCP, TLS over TCP, or a Unix socket.
//!
//! ```text
//! address   where a server is, as text
//! resolve   the addresses of a host
//! stream    one connection, whatever it is made of; written and read without waiting, from any thread
//! listener  sockets that are listened on; who calls, and as whom
//! unix      the files of Unix sockets: their mode, and whose they are
//! tls       certificates, handshakes, records; what is wrong with whose certificate, in a sentence
//! ```
//!
//! **Who may be spoken to.** Plain text stays on this machine: TCP to loopback addresses, and Unix sockets. To other
//! machines only TLS is spoken, unless the caller says that the network itself is trusted ([`Transport::insecure`]). Where
//! authorities are configured, every TCP connection is TLS: there is no falling back to plain text.
//!
//! **Who is there.** A client's certificate makes it somebody ([`Identity`]), and so does the user id that the kernel tells
//! of the other end of a Unix socket. Everybody else is anonymous.
//!
//! **Bounds.** A handshake is part of the time in which a caller has to say hello. Nothing is set aside for a
//! handshake before its first byte has come, and no more than 1,024 are under way.
//!
//! [`Identity`]: rm_core::access::Identity

use std::io;
use std::path::Path;

use rm_process::{FixedPath, Process};
use thiserror::Error;
use tokio::net::{TcpStream, UnixStream};
use tokio_util::sync::CancellationToken;

use crate::error::{ConnectError, INHERITED};
use crate::sys::executor::Executor;

mod listener;
mod resolve;
mod stream;
#[cfg(feature = "tls")]
mod tls;
pub(crate) mod unix;

pub(crate) use self::listener::{Caller, Listeners, Unopened};
pub(crate) use self::stream::Stream;
#[cfg(feature = "tls")]
pub use self::tls::{CertificateRole, CertificateView, TlsConfig, TlsError, TlsFiles};
pub use self::unix::SOCKET_MODE_DEFAULT;
pub use crate::address::{Address, AddressError, HostPort, UNIX_PATH_BYTES_MAX};

/// The settings by which connections are made and accepted. By default in plain text, and on this machine alone.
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
    #[cfg(feature = "tls")]
    tls: Option<TlsConfig>,
    plain: Plain,
    /// The relative socket paths that were resolved at startup.
    sockets: Vec<FixedPath>,
}

/// The range in which plain text may be spoken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Plain {
    /// Where it does not leave the machine.
    #[default]
    Local,
    Anywhere,
}

/// The reason why there is no connection.
#[derive(Debug, Error)]
pub(crate) enum DialError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(
        "it is on another machine, and plain text is neither encrypted nor authenticated: configure TLS (--tls-ca), or say that the network itself is trusted (--insecure)"
    )]
    Plain,
    #[error(transparent)]
    System(#[from] io::Error),
    /// The system does not let this user connect to a Unix socket.
    #[error("this user may not open the socket: {0}")]
    Socket(io::Error),
    /// It does not let this process connect to an address of the network.
    #[error("this process may not connect there: {0}")]
    Network(io::Error),
    #[cfg(feature = "tls")]
    #[error("{0}")]
    Tls(String),
}

impl DialError {
    /// Returns what a caller is told where trying again at once is of no use.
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
            #[cfg(feature = "tls")]
            Self::Tls(why) => {
                let why = why.clone();
                Some(ConnectError::Tls { endpoint, why })
            }
        }
    }
}

/// Returns what is wrong with a TLS connection, if that is what the error says.
pub(crate) fn problem(error: &io::Error) -> Option<String> {
    #[cfg(feature = "tls")]
    {
        let inner = error.get_ref()?.downcast_ref::<tls::TlsProblem>()?;
        Some(inner.0.clone())
    }
    #[cfg(not(feature = "tls"))]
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
        connected => Ok(Stream::unix(connected?)),
    }
}

impl Transport {
    /// Speaks TLS over TCP: to servers if there are authorities, with callers if there is a certificate.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(mut self, config: TlsConfig) -> Self {
        self.tls = Some(config);
        self
    }

    /// Speaks plain text also with other machines, where there is no TLS. Whoever is on the way can read and change
    /// everything, and whoever reaches a server can take any lock: for networks that are trusted themselves.
    #[must_use]
    pub const fn insecure(mut self) -> Self {
        self.plain = Plain::Anywhere;
        self
    }

    /// The transport's certificates and authorities.
    #[cfg(feature = "tls")]
    #[must_use]
    pub const fn tls_config(&self) -> Option<&TlsConfig> {
        self.tls.as_ref()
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

    /// Connects. Cancel safe. How long that may take is for the caller to say.
    pub(crate) async fn dial(&self, endpoint: &str) -> Result<Stream, DialError> {
        // Dropping an unfinished connection in a forked child would deregister the parent's socket.
        let dialed = Process::current().confine(self.dial_address(endpoint.parse()?));
        dialed
            .await
            .unwrap_or_else(|| Err(io::Error::other(INHERITED).into()))
    }

    async fn dial_address(&self, address: Address) -> Result<Stream, DialError> {
        match address {
            Address::Tcp(address) => match self.dial_tcp(&address).await {
                Err(DialError::System(error)) if is_denied(&error) => {
                    Err(DialError::Network(error))
                }
                dialled => dialled,
            },
            Address::Unix(path) => {
                let fixed = self.sockets.iter().find(|fixed| fixed.given() == path);
                dial_unix(fixed.map_or(path.as_path(), FixedPath::resolved)).await
            }
            Address::Abstract(name) => dial_unix(unix::abstract_path(&name)).await,
        }
    }

    async fn dial_tcp(&self, address: &HostPort) -> Result<Stream, DialError> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls
            && let Some(client) = tls.client()
        {
            let stream = resolve::connect(address).await?;
            let _ = stream.set_nodelay(true);
            let stream = tls.call(client, stream, address.host()).await?;
            return Ok(Stream::tls(stream));
        }
        if self.plain == Plain::Anywhere {
            return Ok(Stream::tcp(resolve::connect(address).await?));
        }
        let mut last = None;
        for socket in resolve::resolve(address).await? {
            if !socket.ip().to_canonical().is_loopback() {
                return Err(DialError::Plain);
            }
            match TcpStream::connect(socket).await {
                Ok(stream) => return Ok(Stream::tcp(stream)),
                Err(error) => last = Some(error),
            }
        }
        Err(last
            .unwrap_or_else(|| io::ErrorKind::NotFound.into())
            .into())
    }

    /// Returns whether the transport speaks TLS with whoever calls over TCP.
    #[cfg(feature = "tls")]
    fn answers_by_tls(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.server().is_some())
    }

    /// The handshake with whoever called.
    #[cfg(feature = "tls")]
    async fn answer(
        &self,
        stream: TcpStream,
    ) -> Result<(tls::TlsStream, rm_core::access::Identity), String> {
        match &self.tls {
            Some(tls) => tls.answer(stream).await,
            None => Err("there is no certificate any more".into()),
        }
    }

    /// Logs what has to change in certificates and keys, and takes new ones from their files whenever these change, until
    /// told to stop.
    pub(crate) fn keep_fresh(&self, executor: &Executor, ended: &CancellationToken) {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            tls.remark();
            let watch = tls.clone().watch(ended.clone());
            executor.spawn(watch);
        }
        #[cfg(not(feature = "tls"))]
        let _ = (executor, ended);
    }

    /// Returns whether whoever calls over TCP has to prove who it is.
    pub(crate) fn knows_callers(&self) -> bool {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            return tls.knows_callers();
        }
        false
    }

    /// Returns whether a server may listen beyond this machine.
    pub(crate) fn is_open_to_strangers(&self) -> bool {
        self.knows_callers() || self.trusts_network()
    }

    /// Returns whether plain text, or TLS with whoever calls, is allowed everywhere.
    fn trusts_network(&self) -> bool {
        self.plain == Plain::Anywhere
    }
}
