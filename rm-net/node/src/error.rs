//! The errors between processes, in sentences that say what to do.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use rm_core::id::BadName;
use rm_core::session::packet::RefuseCode;
use thiserror::Error;

use crate::address::AddressError;

#[cfg(feature = "etcd")]
pub(crate) mod etcd;

/// The message of errors about a client, node or operator that a forked child has inherited.
pub(crate) const INHERITED: &str = "the connection was inherited through fork and belongs to the parent process: connect again in this process";

/// The reason why a node did not start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The node's name cannot be one.
    #[error("the node's name cannot be used: {0}")]
    BadName(#[from] BadName),
    /// The lease length is outside of what is allowed.
    #[error("a lease of {given:?} cannot be used: choose one between {least:?} and {most:?}")]
    BadLease {
        /// The lease that was asked for.
        given: Duration,
        /// The shortest.
        least: Duration,
        /// The longest.
        most: Duration,
    },
    /// The text that was given as an address cannot be one.
    #[error(transparent)]
    BadAddress(#[from] AddressError),
    /// Others could reach it, and nobody would have to prove who it is.
    #[error(
        "{address} can be reached from other machines, and whoever reaches it could take any lock: listen on 127.0.0.1, [::1] or a Unix socket; or configure TLS with a certificate and the authorities of clients (--tls-cert, --tls-key, --tls-client-ca); or add --insecure where the network itself is trusted"
    )]
    Insecure {
        /// The address on which strangers could listen.
        address: String,
    },
    /// Too many to listen on.
    #[error("a server listens on at most {most} addresses: give fewer")]
    TooManyListeners {
        /// The largest number of addresses.
        most: usize,
    },
    /// The address cannot be listened on.
    #[error(
        "cannot listen on {address}: {source}; is another server running there? choose another with --listen"
    )]
    Listen {
        /// The address that was to be listened on.
        address: String,
        /// The error of the system.
        source: io::Error,
    },
    /// A node that listens needs a directory, and none was given or found.
    #[error(
        "a server needs a directory for its epoch, so that a restart is safe: give one with --data-dir"
    )]
    NoDataDir,
    /// The data directory cannot be used.
    #[error("cannot use the data directory {path}: {source}; {}choose another with --data-dir", remedy(source), path = path.display())]
    DataDir {
        /// The path of the directory.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// Another server has the data directory.
    #[error("the data directory {path} is in use by another server: stop that one, or choose another with --data-dir", path = path.display())]
    DataDirInUse {
        /// The path of the directory.
        path: PathBuf,
    },
    /// The data directory is that of a server that stood alone, and clients may still trust what it lent.
    #[error("the data directory {path} is that of a server that stood alone, and clients may still have its locks: stop that server cleanly first (it says so), or wait until their leases are over and give the member a directory of its own", path = path.display())]
    DataDirStandsAlone {
        /// The path of the directory.
        path: PathBuf,
    },
    /// The coordinator cannot be used like that.
    #[cfg(feature = "etcd")]
    #[error(transparent)]
    Coordinator(#[from] etcd::CoordinatorError),
    /// The facts that others are to be told of this node cannot be.
    #[error("this node cannot be a member like that: {0}")]
    Member(#[from] rm_core::view::BadView),
    /// The file in the data directory is not ours, or damaged.
    #[error("the file {path} in the data directory is damaged: {what}; do not restore an old copy, which would repeat fencing tokens: wait until the leases of all clients are over, then start on an empty directory", path = path.display())]
    DataDamaged {
        /// The damaged file.
        path: PathBuf,
        /// The damage.
        what: String,
    },
    /// The database of objects cannot be read.
    #[error("the database of objects {path} is damaged: {what}; restore a backup with 'rmctl restore', or move the file away to start without its objects", path = path.display())]
    ObjectsDamaged {
        /// The file.
        path: PathBuf,
        /// The damage.
        what: String,
    },
    /// There is no thread for its sessions.
    #[error("there is no thread for the node's sessions: {0}")]
    NoThread(io::Error),
    /// Something else of the system.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
}

/// Returns the first remedy for an unusable data directory. An error about the directory's
/// contents names its own remedy.
fn remedy(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::InvalidData => "otherwise ",
        _ => "make it writable for this user, or ",
    }
}

/// The reason why a client did not connect.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The client's name cannot be one.
    #[error("the client's name cannot be used: {0}")]
    BadName(#[from] BadName),
    /// An endpoint is no address.
    #[error(transparent)]
    BadEndpoint(#[from] AddressError),
    /// The server is on another machine, and there is no TLS.
    #[error(
        "{endpoint} is on another machine, and plain text is neither encrypted nor authenticated: configure TLS (--tls-ca), or say that the network itself is trusted (--insecure)"
    )]
    Insecure {
        /// The server.
        endpoint: String,
    },
    /// One side does not accept the other's certificate, or does not speak TLS.
    #[error("no secure connection to {endpoint}: {why}")]
    Tls {
        /// The server.
        endpoint: String,
        /// The fault, and what to do.
        why: String,
    },
    /// The system does not let this user connect to a Unix socket.
    #[error(
        "this user may not open {endpoint} ({why}): the server's --socket-mode says who may, and all folders above it have to let this user through"
    )]
    SocketDenied {
        /// The socket.
        endpoint: String,
        /// The words of the system.
        why: String,
    },
    /// The system does not let this process connect to an address of the network.
    #[error(
        "this process may not connect to {endpoint} ({why}): a firewall of this machine forbids it, or the limits of its container or unit"
    )]
    NetworkDenied {
        /// Which server.
        endpoint: String,
        /// The words of the system.
        why: String,
    },
    /// No endpoint could be reached in time.
    #[error("no server answers at {endpoints}: {last}; is it running, and is the address right?")]
    Unreachable {
        /// The endpoints that were tried.
        endpoints: String,
        /// The error of the last one.
        last: String,
    },
    /// The server refused.
    #[error("the server at {endpoint} refuses: {text}")]
    Refused {
        /// The server.
        endpoint: String,
        /// The kind of reason.
        code: RefuseCode,
        /// The reason.
        text: String,
    },
    /// Two endpoints lead to different clusters, each of which would lend the same lock.
    #[error(
        "{endpoint} and {other} are different clusters, and each would lend the same lock: name the servers of one cluster only (servers with another --cluster are another one)"
    )]
    SeveralClusters {
        /// One of the endpoints.
        endpoint: String,
        /// Another.
        other: String,
    },
    /// There is no thread for its sessions.
    #[error("there is no thread for the client's sessions: {why}")]
    NoThread {
        /// The error of the system, and what to do.
        why: String,
    },
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
}

impl ConnectError {
    /// Returns whether the next attempt may succeed, though this one was turned away.
    pub(crate) const fn may_pass(&self) -> bool {
        match self {
            // A socket has its mode a moment after it is there.
            Self::SocketDenied { .. } => true,
            // Another server comes in its place, as after a crash; or it is joining its cluster.
            Self::Refused { code, .. } => matches!(code, RefuseCode::Stopping),
            Self::BadName(_)
            | Self::BadEndpoint(_)
            | Self::Insecure { .. }
            | Self::Tls { .. }
            | Self::NetworkDenied { .. }
            | Self::Unreachable { .. }
            | Self::SeveralClusters { .. }
            | Self::NoThread { .. }
            | Self::Closed => false,
        }
    }
}

/// The reason why a question to a server was not answered.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum InspectError {
    /// A rule of the server forbids it.
    #[error("not allowed: {text}")]
    NotAllowed {
        /// The rule that forbids it, and whom it took this side for.
        text: String,
    },
    /// There is no connection to the server at the moment.
    #[error("no connection to the server: is it running, and is the address right?")]
    Unavailable,
    /// No answer came in time.
    #[error("the server did not answer within {0:?}")]
    Timeout(Duration),
    /// The client or operator was inherited through `fork` and belongs to the parent process.
    #[error("{INHERITED}")]
    Inherited,
}
