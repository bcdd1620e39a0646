//! Errors of a cluster member's connection to etcd, and the limits that they report.

use std::path::PathBuf;
use std::time::Duration;

use rm_core::coordination::{BadRecord, Refusal};
use thiserror::Error;

/// The most endpoints that are tried.
pub const ENDPOINTS_MAX: usize = 16;
/// The longest name of a cluster, in bytes.
pub const CLUSTER_BYTES_MAX: usize = 64;

/// The error of a coordinator.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum CoordinatorError {
    /// etcd refused the user or the password.
    #[error(
        "etcd at {endpoint} does not let the user in: {what}; check --etcd-user and its password"
    )]
    Authentication {
        /// The endpoint that refused.
        endpoint: String,
        /// Its answer.
        what: String,
    },
    /// The cluster's name cannot be one.
    #[error(
        "'{cluster}' cannot be the name of a cluster: use 1 to {CLUSTER_BYTES_MAX} letters, digits, '.', '_' and '-'"
    )]
    BadCluster {
        /// The value that was given.
        cluster: String,
    },
    /// An endpoint cannot be one.
    #[error(
        "the etcd endpoint '{endpoint}' is no address: write host and port, such as 10.0.0.1:2379"
    )]
    BadEndpoint {
        /// The value that was given.
        endpoint: String,
    },
    /// The prefix cannot be one.
    #[error(
        "'{prefix}' cannot be the prefix of keys: use 1 to 255 bytes other than slashes, such as /rm/prod/"
    )]
    BadPrefix {
        /// The value that was given.
        prefix: String,
    },
    /// A node cannot register like that.
    #[error("the node cannot register: {0}")]
    BadRecord(#[from] BadRecord),
    /// The value under a key is none of ours.
    #[error(
        "the value of {key} at etcd is damaged: {what}; find out who wrote it, or stop all nodes and delete the key"
    )]
    Damaged {
        /// Under which.
        key: String,
        /// The fault of the value.
        what: String,
    },
    /// No endpoints, or too many.
    #[error("{count} etcd endpoints are given: give 1 to {ENDPOINTS_MAX}, separated by commas")]
    EndpointCount {
        /// The number of endpoints.
        count: usize,
    },
    /// It answers, and cannot do what it is asked.
    #[error("etcd at {endpoint} fails: {what}; look at its log")]
    Failed {
        /// The endpoint that failed.
        endpoint: String,
        /// Its answer.
        what: String,
    },
    /// Its database is full: it takes no writes, so nobody stays a member.
    #[error(
        "etcd at {endpoint} is full, and takes no writes: run 'etcdctl compact', 'etcdctl defrag' and 'etcdctl alarm disarm', and start it with --auto-compaction-retention=1h"
    )]
    Full {
        /// The endpoint that is full.
        endpoint: String,
    },
    /// A file cannot be read.
    #[error("cannot read the file {path}: {what}; check the TLS options for etcd", path = path.display())]
    File {
        /// The file that cannot be read.
        path: PathBuf,
        /// The error of the system.
        what: String,
    },
    /// A lease with a fraction of a millisecond.
    #[error("a lease of {0:?} cannot be written down: use whole milliseconds")]
    LeaseGrain(Duration),
    /// TLS without an authority.
    #[error(
        "the etcd endpoint '{endpoint}' asks for TLS: name the certificate authority with --etcd-ca"
    )]
    NoAuthority {
        /// The endpoint that needs an authority.
        endpoint: String,
    },
    /// The user may not read or write the keys.
    #[error(
        "etcd at {endpoint} does not allow it: {what}; give the user read and write permission for the prefix {prefix}"
    )]
    Permission {
        /// The endpoint that refused.
        endpoint: String,
        /// Its answer.
        what: String,
        /// For which keys.
        prefix: String,
    },
    /// TLS is configured, and the endpoint says it does not want it.
    #[error(
        "the etcd endpoint '{endpoint}' is without TLS, and a certificate authority is configured: write https://"
    )]
    PlainEndpoint {
        /// The endpoint on another machine.
        endpoint: String,
    },
    /// The node cannot be a member.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The connection cannot be secured.
    #[error(
        "cannot speak TLS with etcd at {endpoint}: {what}; check the certificates, and that their names and dates fit"
    )]
    Tls {
        /// The endpoint of the connection.
        endpoint: String,
        /// The fault of the connection.
        what: String,
    },
    /// It cannot be reached, or does not answer.
    #[error(
        "etcd at {endpoint} cannot be reached: {what}; is it running, and is the address right?"
    )]
    Unreachable {
        /// The endpoint that was not reached.
        endpoint: String,
        /// The error of the last try.
        what: String,
    },
}
