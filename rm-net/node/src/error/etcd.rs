//! Errors from a cluster member's connection to etcd, and the limits that the error messages
//! mention.

use std::path::PathBuf;
use std::time::Duration;

use rm_core::lease::BadLease;
use rm_protocol::coordination::{BadRecord, LeaseChangeRefusal, Refusal};
use thiserror::Error;

/// Maximum number of etcd endpoints.
pub const ENDPOINTS_MAX: usize = 16;
/// Maximum length of a cluster name in bytes.
pub const CLUSTER_BYTES_MAX: usize = 64;

/// An error from the cluster coordinator or its configuration.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum CoordinatorError {
    /// etcd rejected the user name or password.
    #[error("etcd at {endpoint} rejected the login: {what}; check --etcd-user and its password")]
    Authentication {
        /// The endpoint that rejected the login.
        endpoint: String,
        /// The error message from etcd.
        what: String,
    },
    /// The cluster name is invalid.
    #[error(
        "'{cluster}' is not a valid cluster name: use 1 to {CLUSTER_BYTES_MAX} letters, \
         digits, '.', '_' and '-'"
    )]
    BadCluster {
        /// The rejected name.
        cluster: String,
    },
    /// An endpoint is invalid.
    #[error(
        "the etcd endpoint '{endpoint}' is not a valid address: use a host and port, such as \
         10.0.0.1:2379"
    )]
    BadEndpoint {
        /// The rejected endpoint.
        endpoint: String,
    },
    /// The lease duration is out of range.
    #[error(transparent)]
    BadLease(#[from] BadLease),
    /// Member promises are configured, but the node has no data directory.
    #[error(
        "--member-promises needs a data directory, so that a restarted server can prove that its \
         previous process has stopped: specify one with --data-dir"
    )]
    PromisesNeedDataDir,
    /// The key prefix is invalid.
    #[error(
        "'{prefix}' is not a valid key prefix: use 1 to 255 bytes other than slashes, such \
         as /rm/prod/"
    )]
    BadPrefix {
        /// The rejected prefix.
        prefix: String,
    },
    /// The node's registration record is invalid.
    #[error("the node cannot register: {0}")]
    BadRecord(#[from] BadRecord),
    /// A key's value is damaged or was written by another program.
    #[error(
        "the value of {key} at etcd is damaged: {what}; find out who wrote it, or stop all nodes and delete the key"
    )]
    Damaged {
        /// The key with the damaged value.
        key: String,
        /// A description of the damage.
        what: String,
    },
    /// No endpoints or too many endpoints were configured.
    #[error(
        "{count} etcd endpoints were specified: specify 1 to {ENDPOINTS_MAX}, separated by commas"
    )]
    EndpointCount {
        /// The number of endpoints.
        count: usize,
    },
    /// etcd responded but could not carry out the request.
    #[error("etcd at {endpoint} returned an error: {what}; check its log")]
    Failed {
        /// The endpoint that failed.
        endpoint: String,
        /// The error message from etcd.
        what: String,
    },
    /// etcd's database is full. It rejects writes, so no node can remain a member.
    #[error(
        "etcd at {endpoint} is full and rejects writes: run the commands in \
         docs/operations/troubleshooting.md#etcd-is-full"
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
        /// The error message from the operating system.
        what: String,
    },
    /// The cluster's lease was not changed, because of the state of the cluster.
    #[error(transparent)]
    LeaseChange(#[from] LeaseChangeRefusal),
    /// The lease duration is not a whole number of milliseconds.
    #[error("a lease of {0:?} cannot be stored: use whole milliseconds")]
    LeaseGrain(Duration),
    /// An endpoint requires TLS, but no CA is configured.
    #[error(
        "the etcd endpoint '{endpoint}' requires TLS: specify the certificate authority with \
         --etcd-ca"
    )]
    NoAuthority {
        /// The endpoint that requires a CA.
        endpoint: String,
    },
    /// The endpoints lead to more than one etcd cluster.
    #[error(
        "etcd at {endpoint} belongs to another etcd cluster than other endpoints or earlier \
         connections: compare the cluster IDs and revisions in 'etcdctl endpoint status -w \
         fields', and correct or stop the wrong server"
    )]
    OtherCluster {
        /// The endpoint that differs.
        endpoint: String,
    },
    /// The user may not read or write the keys.
    #[error(
        "etcd at {endpoint} denied access: {what}; give the user read and write permission \
         for the prefix {prefix}"
    )]
    Permission {
        /// The endpoint that denied access.
        endpoint: String,
        /// The error message from etcd.
        what: String,
        /// The key prefix that needs the permission.
        prefix: String,
    },
    /// TLS is configured, but an endpoint specifies plaintext.
    #[error(
        "the etcd endpoint '{endpoint}' does not use TLS, but a certificate authority is \
         configured: use https://"
    )]
    PlainEndpoint {
        /// The plaintext endpoint.
        endpoint: String,
    },
    /// The node was refused membership.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The TLS connection could not be established.
    #[error(
        "cannot establish TLS with etcd at {endpoint}: {what}; check the certificates, \
         including their names and validity periods"
    )]
    Tls {
        /// The endpoint of the connection.
        endpoint: String,
        /// The cause of the failure.
        what: String,
    },
    /// etcd is unreachable or does not respond.
    #[error(
        "etcd at {endpoint} cannot be reached: {what}; is it running, and is the address right?"
    )]
    Unreachable {
        /// The unreachable endpoint.
        endpoint: String,
        /// The error from the last attempt.
        what: String,
    },
}
