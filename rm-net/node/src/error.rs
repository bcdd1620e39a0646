//! Errors from starting a node, connecting to a server and querying it. The messages include a
//! remedy.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use rm_core::id::BadName;
use rm_process::escape_text;
use rm_protocol::session::packet::RefuseCode;
use thiserror::Error;

use crate::address::AddressError;

#[cfg(feature = "etcd")]
pub(crate) mod etcd;
#[cfg(any(feature = "etcd", feature = "rustls"))]
pub(crate) mod tls_text;

/// The error message for a client, node or operator that a forked child has inherited.
pub(crate) const INHERITED: &str = "the connection was inherited through fork and belongs to the parent process: connect again in this process";

/// An error returned when a node fails to start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The node's name is invalid.
    #[error("the node's name cannot be used: {0}")]
    BadName(#[from] BadName),
    /// The lease duration is outside the allowed range.
    #[error("a lease of {given:?} cannot be used: choose one between {least:?} and {most:?}")]
    BadLease {
        /// The requested lease duration.
        given: Duration,
        /// The minimum lease duration.
        least: Duration,
        /// The maximum lease duration.
        most: Duration,
    },
    /// An address is invalid.
    #[error(transparent)]
    BadAddress(#[from] AddressError),
    /// The node would be reachable from other machines without authentication.
    #[error(
        "{address} can be reached from other machines, so anyone who connects could take any \
         lock: listen on 127.0.0.1, [::1] or a Unix socket; or configure TLS with a \
         certificate and a client CA (--tls-cert, --tls-key, --tls-client-ca); or add \
         --insecure if the network itself is trusted"
    )]
    Insecure {
        /// The address that untrusted peers could reach.
        address: String,
    },
    /// Too many listen addresses were configured.
    #[error("a server listens on at most {most} addresses: specify fewer")]
    TooManyListeners {
        /// The maximum number of addresses.
        most: usize,
    },
    /// The node cannot listen on an address.
    #[error(
        "cannot listen on {address}: {source}; is another server running there? choose a different address with --listen"
    )]
    Listen {
        /// The listen address.
        address: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A listening node needs a data directory, but none was configured or found.
    #[error(
        "a server needs a directory to store its epoch, so that it can restart safely: \
         specify one with --data-dir"
    )]
    NoDataDir,
    /// The data directory cannot be used.
    #[error("cannot use the data directory {path}: {source}; {}", remedy(source), path = path.display())]
    DataDir {
        /// The path of the directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Another server is using the data directory.
    #[error("the data directory {path} is in use by another server: stop that server, or choose a different directory with --data-dir", path = path.display())]
    DataDirInUse {
        /// The path of the directory.
        path: PathBuf,
    },
    /// The data directory belongs to a standalone server whose clients may still hold valid leases.
    #[error("the data directory {path} belongs to a standalone server whose clients may still hold \
     locks: stop that server cleanly first (it reports a clean stop), or wait until the \
     leases expire and give the member its own directory", path = path.display())]
    DataDirStandsAlone {
        /// The path of the directory.
        path: PathBuf,
    },
    /// A standalone server was started on the data directory of a member whose cluster is running.
    #[error("the data directory {path} belongs to a member of a cluster that is still running at \
     {member}, and a standalone server would grant the same locks: add --coordinator, or stop \
     all members first", path = path.display())]
    DataDirOfRunningCluster {
        /// The path of the directory.
        path: PathBuf,
        /// The address of a member that answered.
        member: String,
    },
    /// The cluster coordinator is misconfigured or unusable.
    #[cfg(feature = "etcd")]
    #[error(transparent)]
    Coordinator(#[from] etcd::CoordinatorError),
    /// The information that this node would publish to other members is invalid.
    #[error("this node cannot be a cluster member with these settings: {0}")]
    Member(#[from] rm_core::view::BadView),
    /// A file in the data directory is damaged or was not written by this server.
    #[error("the file {path} in the data directory is damaged: {what}; do not restore an old copy, \
     which would repeat fencing tokens: wait until all client leases have expired, then \
     start on an empty directory", path = path.display())]
    DataDamaged {
        /// The damaged file.
        path: PathBuf,
        /// A description of the damage.
        what: String,
    },
    /// The object database cannot be read.
    #[error("the object database {path} is damaged: {what}; restore a backup with 'rmctl restore', \
     or move the file away to start without its objects", path = path.display())]
    ObjectsDamaged {
        /// The database file.
        path: PathBuf,
        /// A description of the damage.
        what: String,
    },
    /// No thread is available to run the node's sessions.
    #[error("no thread is available for the node's sessions: {0}")]
    NoThread(io::Error),
    /// Another operating system error occurred.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
}

/// Returns the advice in the error message for an unusable data directory.
fn remedy(source: &io::Error) -> &'static str {
    match source.kind() {
        _ if cfg!(windows) => "run the server on Linux, or use `Client::in_process()` in tests",
        // An error about the directory's contents already includes a remedy.
        io::ErrorKind::InvalidData => "otherwise choose a different directory with --data-dir",
        _ => "make it writable for this user, or choose a different directory with --data-dir",
    }
}

/// An error returned when a client fails to connect.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The client's name is invalid.
    #[error("the client's name cannot be used: {0}")]
    BadName(#[from] BadName),
    /// An endpoint is not a valid address.
    #[error(transparent)]
    BadEndpoint(#[from] AddressError),
    /// The server is on another machine, and TLS is not configured.
    #[error(
        "{endpoint} is on another machine, and plain text is neither encrypted nor \
         authenticated: configure TLS (--tls-ca), or add --insecure if the network itself is \
         trusted"
    )]
    Insecure {
        /// The server's address.
        endpoint: String,
    },
    /// One side rejected the other's certificate or does not use TLS.
    #[error("no secure connection to {endpoint}: {why}")]
    Tls {
        /// The server's address.
        endpoint: String,
        /// The cause and the remedy.
        why: String,
    },
    /// The operating system denied this user access to a Unix socket.
    #[error(
        "this user may not open {endpoint} ({why}): check the server's --socket-mode, and \
         that this user can traverse all parent directories"
    )]
    SocketDenied {
        /// The socket's address.
        endpoint: String,
        /// The error message from the operating system.
        why: String,
    },
    /// The operating system did not allow this process to connect to a network address.
    #[error(
        "this process may not connect to {endpoint} ({why}): check this machine's firewall \
         and the restrictions of the container or systemd unit"
    )]
    NetworkDenied {
        /// The server's address.
        endpoint: String,
        /// The error message from the operating system.
        why: String,
    },
    /// No endpoint could be reached in time.
    #[error("no server answers at {endpoints}: {last}; is it running, and is the address right?")]
    Unreachable {
        /// The endpoints that were tried.
        endpoints: String,
        /// The error from the last attempt.
        last: String,
    },
    /// The server refused the connection.
    #[error("the server at {endpoint} refuses: {}", escape_text(text))]
    Refused {
        /// The server's address.
        endpoint: String,
        /// The machine-readable reason.
        code: RefuseCode,
        /// The human-readable reason.
        text: String,
    },
    /// The server cannot continue the client's session, for example because the session expired.
    #[error("the session with {endpoint} cannot continue: {why}")]
    NotResumed {
        /// The server's address.
        endpoint: String,
        /// The human-readable reason.
        why: String,
    },
    /// The endpoints lead to two lock services, which would both grant the same lock.
    #[error(
        "{endpoint} and {other} are different clusters or standalone servers, and both would grant \
         the same lock: use one standalone server, or the members of one cluster (servers with \
         different --cluster names form different clusters)"
    )]
    SeveralClusters {
        /// One of the endpoints.
        endpoint: String,
        /// An endpoint of a different cluster.
        other: String,
    },
    /// Another lock service answers at a known address, and the node stays with its own service.
    #[error(
        "another lock service answers at {endpoint}, and is ignored: stop that server or change \
         its address; to use that service instead, restart with endpoints that lead only there"
    )]
    OtherService {
        /// The address at which the other service answers.
        endpoint: String,
    },
    /// Fewer than half of the endpoints lead to the standalone server that answers. It may not be
    /// the lock service that other clients use.
    #[error(
        "the standalone server at {endpoint} is ignored, because fewer than half of the endpoints \
         lead to it: stop that server if it is a stray, or else list only its addresses"
    )]
    StrayServer {
        /// The address at which the server answers.
        endpoint: String,
    },
    /// A cluster with a lower epoch has replaced the lock service, and the node cannot follow it.
    #[error(
        "the lock service at {endpoint} was replaced by a cluster with a lower epoch, whose \
         fencing tokens are lower than earlier ones: restart this client or agent, and reset any \
         storage that remembers fencing tokens"
    )]
    LowerEpoch {
        /// The address at which the cluster answers.
        endpoint: String,
    },
    /// The requested lease duration is outside the allowed range.
    #[error("a lease of {given:?} cannot be used: choose one between {least:?} and {most:?}")]
    BadLease {
        /// The requested lease duration.
        given: Duration,
        /// The minimum lease duration.
        least: Duration,
        /// The maximum lease duration.
        most: Duration,
    },
    /// The client's state file cannot be used.
    #[error("cannot use the state file {path}: {why}", path = path.display())]
    StateFile {
        /// The path of the file.
        path: PathBuf,
        /// The cause and the remedy.
        why: String,
    },
    /// No thread is available to run the client's sessions.
    #[error("no thread is available for the client's sessions: {why}")]
    NoThread {
        /// The operating system error and the remedy.
        why: String,
    },
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
}

impl ConnectError {
    pub(crate) fn unreachable(endpoints: &str, last: impl ToString) -> Self {
        let (endpoints, last) = (endpoints.into(), last.to_string());
        Self::Unreachable { endpoints, last }
    }

    pub(crate) fn refused(endpoint: &str, code: RefuseCode, text: String) -> Self {
        Self::Refused {
            endpoint: endpoint.into(),
            code,
            text,
        }
    }

    /// Returns `true` if another attempt may succeed without any change to the program or its
    /// settings. That is so if no server answers, or if a server is stopping or has reached a limit.
    #[must_use]
    pub const fn is_temporary(&self) -> bool {
        match self {
            Self::NotResumed { .. } | Self::StrayServer { .. } | Self::Unreachable { .. } => true,
            Self::Refused { code, .. } => matches!(code, RefuseCode::Limit | RefuseCode::Stopping),
            Self::BadName(_)
            | Self::BadEndpoint(_)
            | Self::BadLease { .. }
            | Self::StateFile { .. }
            | Self::Insecure { .. }
            | Self::Tls { .. }
            | Self::SocketDenied { .. }
            | Self::NetworkDenied { .. }
            | Self::SeveralClusters { .. }
            | Self::OtherService { .. }
            | Self::LowerEpoch { .. }
            | Self::NoThread { .. }
            | Self::Closed => false,
        }
    }

    /// Returns `true` if the error has a more specific cause than an unreachable server.
    pub(crate) const fn is_refusal(&self) -> bool {
        !matches!(self, Self::Unreachable { .. })
    }

    /// Returns `true` if this rejection is temporary, so the next attempt may succeed.
    pub(crate) const fn may_pass(&self) -> bool {
        match self {
            // A socket's permissions are set shortly after it is created.
            Self::SocketDenied { .. } => true,
            // The refusal is temporary if the server is stopping and will be replaced, as after a
            // crash, or is still joining its cluster.
            Self::Refused { code, .. } => matches!(code, RefuseCode::Stopping),
            other => other.is_refusal() && other.is_temporary(),
        }
    }
}

/// An error returned when a query to a server fails.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum InspectError {
    /// The server's access rules forbid the query.
    #[error("not allowed: {}", escape_text(text))]
    NotAllowed {
        /// The rule that forbids the query, and the identity that the server assigned to the
        /// caller.
        text: String,
    },
    /// The server is not currently connected.
    #[error("no connection to the server: is it running, and is the address right?")]
    Unavailable,
    /// The server did not respond in time.
    #[error("the server did not answer within {0:?}")]
    Timeout(Duration),
    /// The client or operator was inherited through `fork` and belongs to the parent process.
    #[error("{INHERITED}")]
    Inherited,
}
