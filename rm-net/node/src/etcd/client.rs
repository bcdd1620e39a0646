//! A connection to one etcd endpoint, which supports requests with a timeout and a watch stream.
//!
//! # Invariants
//!
//! * Every request ends with a response or an error within a [limit](timeouts). The same limit is
//!   sent to the server, so the server does not start a request after its deadline.
//! * A request is sent only once, unless the server rejected the auth token and therefore did
//!   nothing.
//! * Dropping a future from this module only stops the wait. The request may or may not be
//!   executed.

use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message;
use rm_process::Unpoisoned as _;
use rm_protocol::coordination::{Answer, Change, Compare, Key, Transaction};
use tokio_stream::StreamExt as _;
use tonic::client::Grpc;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;

use super::config::EtcdConfig;
use super::keys::KeyLayout;
use super::password::Password;
use super::position::EtcdPosition;
use super::{generated as pb, value};
use crate::error::etcd::CoordinatorError;
use crate::error::tls_text::in_plain_words;

mod timeouts;

pub(super) use self::timeouts::stall_limit;

const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";
const COMPACT: &str = "/etcdserverpb.KV/Compact";
const LEASE_GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
const LEASE_KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const LEASE_REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
const RANGE: &str = "/etcdserverpb.KV/Range";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";
const TXN: &str = "/etcdserverpb.KV/Txn";
const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// Maximum number of keys to read. A cluster has far fewer keys.
const KEYS_MAX: i64 = 4_096;
/// Maximum size of a response. It may contain a batch of messages from every member.
const RESPONSE_BYTES_MAX: usize = 80 << 20;

/// An etcd auth token and the credentials that are used to obtain it.
#[derive(Debug)]
struct Login {
    user: (String, Password),
    token: Mutex<Option<AsciiMetadataValue>>,
}

/// A connection to one etcd endpoint.
#[derive(Clone, Debug)]
pub(super) struct EtcdConnection {
    channel: Channel,
    /// The position of the etcd cluster when the connection was made.
    pub(super) position: EtcdPosition,
    endpoint: Arc<str>,
    keys: KeyLayout,
    login: Option<Arc<Login>>,
    is_secure: bool,
    timeout: Duration,
}

impl EtcdConnection {
    /// Logs in over `channel`, and returns the connection once etcd has answered a read.
    pub(super) async fn over(
        channel: Channel,
        config: &EtcdConfig,
        endpoint: &str,
        time_limit: Duration,
    ) -> Result<Self, CoordinatorError> {
        let token = Mutex::new(None);
        let login = config.user.clone().map(|user| Login { user, token });
        let mut connection = Self {
            channel,
            position: EtcdPosition::default(),
            endpoint: endpoint.into(),
            keys: KeyLayout::new(config.prefix.clone()),
            login: login.map(Arc::new),
            is_secure: config.has_tls(),
            timeout: time_limit,
        };
        connection.log_in().await?;
        connection.position = connection.read_position().await?;
        Ok(connection)
    }

    pub(super) async fn read_position(&self) -> Result<EtcdPosition, CoordinatorError> {
        let answer = self.count(self.keys.begin(), self.keys.end()).await?;
        let header = answer.header.unwrap_or_default();
        Ok(EtcdPosition {
            cluster_id: header.cluster_id,
            revision: unsigned(header.revision),
            has_keys: answer.count > 0,
        })
    }

    pub(super) fn keys(&self) -> KeyLayout {
        self.keys.clone()
    }

    /// Creates an error that reports this endpoint as unreachable.
    pub(super) fn broken(&self, what: impl Into<String>) -> CoordinatorError {
        unreachable(&self.endpoint, what.into())
    }

    /// Creates an error that reports this endpoint as part of another etcd cluster.
    pub(super) fn other_cluster(&self) -> CoordinatorError {
        let endpoint = self.endpoint.to_string();
        CoordinatorError::OtherCluster { endpoint }
    }

    /// Reads all keys under the cluster's prefix.
    pub(super) async fn read(&self) -> Result<pb::RangeResponse, CoordinatorError> {
        let request = pb::RangeRequest {
            key: self.keys.begin().into(),
            range_end: self.keys.end().into(),
            limit: KEYS_MAX,
            count_only: false,
        };
        let read: pb::RangeResponse = self.call(RANGE, request).await?;
        if read.more {
            return Err(CoordinatorError::Damaged {
                key: String::from_utf8_lossy(&self.keys.begin()).into_owned(),
                what: format!("there are more than {KEYS_MAX} keys"),
            });
        }
        Ok(read)
    }

    /// Compacts the history of all keys up to `revision`.
    pub(super) async fn compact(&self, revision: u64) -> Result<(), CoordinatorError> {
        let revision = signed(revision);
        let request = pb::CompactionRequest { revision };
        let _: pb::CompactionResponse = self.call(COMPACT, request).await?;
        Ok(())
    }

    /// Returns `true` if all keys in etcd belong to this cluster.
    pub(super) async fn is_sole_user(&self) -> Result<bool, CoordinatorError> {
        // etcd interprets this range as all keys.
        let (first, after_last) = (vec![0], vec![0]);
        let all = self.count(first, after_last).await?.count;
        Ok(all == self.count(self.keys.begin(), self.keys.end()).await?.count)
    }

    async fn count(
        &self,
        key: Vec<u8>,
        range_end: Vec<u8>,
    ) -> Result<pb::RangeResponse, CoordinatorError> {
        let request = pb::RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            limit: 0,
            count_only: true,
        };
        self.call(RANGE, request).await
    }

    /// Executes an etcd transaction. Any member records that it writes are attached to the etcd
    /// lease `lease`.
    pub(super) async fn transact(
        &self,
        transaction: &Transaction,
        lease: i64,
    ) -> Result<Answer, CoordinatorError> {
        let Transaction { compares, changes } = transaction;
        let compare = compares.iter().map(|compare| self.compare(compare));
        let success = changes.iter().map(|change| self.change(change, lease));
        let request = pb::TxnRequest {
            compare: compare.collect(),
            success: success.collect(),
        };
        let answer: pb::TxnResponse = self.call(TXN, request).await?;
        let revision = unsigned(answer.header.map_or(0, |header| header.revision));
        Ok(match answer.succeeded {
            true => Answer::Done { revision },
            false => Answer::Refused,
        })
    }

    /// Writes keys unconditionally in one revision, each with its value and its etcd lease. An
    /// empty value deletes the key.
    pub(super) async fn write(
        &self,
        pairs: Vec<(String, Bytes, i64)>,
    ) -> Result<(), CoordinatorError> {
        use pb::request_op::Request;
        let success = pairs.into_iter().map(|(key, value, lease)| {
            let key = key.into();
            let request = Some(match value.is_empty() {
                true => Request::RequestDeleteRange(pb::DeleteRangeRequest { key }),
                false => Request::RequestPut(pb::PutRequest { key, value, lease }),
            });
            pb::RequestOp { request }
        });
        let request = pb::TxnRequest {
            compare: Vec::new(),
            success: success.collect(),
        };
        let _: pb::TxnResponse = self.call(TXN, request).await?;
        Ok(())
    }

    /// Creates an etcd lease and returns its ID.
    pub(super) async fn grant(&self, ttl: Duration) -> Result<i64, CoordinatorError> {
        let ttl = i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX);
        let request = pb::LeaseGrantRequest { ttl };
        let answer: pb::LeaseGrantResponse = self.call(LEASE_GRANT, request).await?;
        Ok(answer.id)
    }

    /// Renews an etcd lease. Returns `true` if the lease still exists.
    pub(super) async fn keep_alive(&self, id: i64) -> Result<bool, CoordinatorError> {
        let request = pb::LeaseKeepAliveRequest { id };
        let ask = async {
            let stream = tokio_stream::once(request);
            let mut answers = self.stream(LEASE_KEEP_ALIVE, stream).await?;
            let answer: Option<pb::LeaseKeepAliveResponse> = answers.message().await?;
            Ok(answer.is_some_and(|answer| answer.ttl > 0))
        };
        self.within(ask).await
    }

    /// Revokes an etcd lease, which deletes the keys that are attached to it.
    pub(super) async fn revoke(&self, id: i64) -> Result<(), CoordinatorError> {
        let request = pb::LeaseRevokeRequest { id };
        let _: pb::LeaseRevokeResponse = self.call(LEASE_REVOKE, request).await?;
        Ok(())
    }

    /// Watches the keys under the cluster's prefix, starting at revision `from`.
    pub(super) async fn watch(
        &self,
        from: u64,
    ) -> Result<Streaming<pb::WatchResponse>, CoordinatorError> {
        let create = pb::WatchCreateRequest {
            key: self.keys.begin().into(),
            range_end: self.keys.end().into(),
            start_revision: signed(from),
        };
        let create = pb::watch_request::RequestUnion::CreateRequest(create);
        let request = pb::WatchRequest {
            request_union: Some(create),
        };
        // Keep the request stream open, because closing it ends the watch.
        let requests = tokio_stream::once(request).chain(tokio_stream::pending());
        self.within(self.stream(WATCH, requests)).await
    }

    pub(super) async fn status(&self) -> Result<pb::StatusResponse, CoordinatorError> {
        self.call(STATUS, pb::StatusRequest {}).await
    }

    fn compare(&self, compare: &Compare) -> pb::Compare {
        use pb::compare::{CompareTarget, TargetUnion};
        let (key, target, union) = match compare {
            Compare::Absent(key) => (key, CompareTarget::Create, TargetUnion::CreateRevision(0)),
            Compare::Created(key, revision) => {
                let revision = TargetUnion::CreateRevision(signed(*revision));
                (key, CompareTarget::Create, revision)
            }
            Compare::Modified(key, revision) => {
                let revision = TargetUnion::ModRevision(signed(*revision));
                (key, CompareTarget::Mod, revision)
            }
        };
        pb::Compare {
            result: pb::compare::CompareResult::Equal.into(),
            target: target.into(),
            key: self.keys.text(key).into(),
            target_union: Some(union),
        }
    }

    fn change(&self, change: &Change, lease: i64) -> pb::RequestOp {
        use pb::request_op::Request;
        let put = |key: &Key, value: Vec<u8>, lease| {
            Request::RequestPut(pb::PutRequest {
                key: self.keys.text(key).into(),
                value: value.into(),
                lease,
            })
        };

        let request = match change {
            Change::PutRecord(key, record) => {
                put(&Key::Record(key.clone()), value::of_record(record), lease)
            }
            Change::PutView(view) => put(&Key::View, value::of_view(view), 0),
            Change::Delete(key) => Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key: self.keys.text(&Key::Record(key.clone())).into(),
            }),
        };
        pb::RequestOp {
            request: Some(request),
        }
    }

    /// Sends a unary request and returns the response. If the auth token is rejected, logs in again
    /// and resends the request once.
    async fn call<A, B>(&self, path: &'static str, message: A) -> Result<B, CoordinatorError>
    where
        A: Message + Clone + Send + Sync + 'static,
        B: Message + Default + Send + Sync + 'static,
    {
        let ask = async {
            match self.send(path, message.clone()).await {
                Err(status) if self.login.is_some() && is_token_error(&status) => {
                    self.log_in().await.map_err(|error| {
                        Status::unauthenticated(format!("{}: {error}", status.message()))
                    })?;
                    self.send(path, message).await
                }
                answer => answer,
            }
        };
        self.within(ask).await
    }

    async fn send<A, B>(&self, path: &'static str, message: A) -> Result<B, Status>
    where
        A: Message + Send + Sync + 'static,
        B: Message + Default + Send + Sync + 'static,
    {
        let mut grpc = ready(self.channel.clone()).await?;
        let mut request = self.request(message);
        request.set_timeout(self.request_limit());
        let path = PathAndQuery::from_static(path);
        let codec = ProstCodec::<A, B>::default();
        Ok(grpc.unary(request, path, codec).await?.into_inner())
    }

    async fn stream<A, B>(
        &self,
        path: &'static str,
        messages: impl tokio_stream::Stream<Item = A> + Send + 'static,
    ) -> Result<Streaming<B>, Status>
    where
        A: Message + Send + Sync + 'static,
        B: Message + Default + Send + Sync + 'static,
    {
        let mut grpc = ready(self.channel.clone()).await?;
        let mut request = self.request(messages);
        require_leader(&mut request);
        let path = PathAndQuery::from_static(path);
        let codec = ProstCodec::<A, B>::default();
        Ok(grpc.streaming(request, path, codec).await?.into_inner())
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(login) = &self.login
            && let Some(token) = login.token.lock().unpoisoned().clone()
        {
            request.metadata_mut().insert("token", token);
        }
        request
    }

    /// Obtains an auth token if a user is configured.
    async fn log_in(&self) -> Result<(), CoordinatorError> {
        let Some(login) = &self.login else {
            return Ok(());
        };
        let mut outcome = Ok(());
        for password in login.user.1.candidates().await {
            outcome = self.authenticate(login, password.clone()).await;
            match outcome {
                Ok(()) => login.user.1.on_accepted(password),
                Err(CoordinatorError::Authentication { .. }) => continue,
                Err(_) => {}
            }
            break;
        }
        outcome
    }

    async fn authenticate(&self, login: &Login, password: String) -> Result<(), CoordinatorError> {
        let name = login.user.0.clone();
        // Clear the old token, which would cause the request to be rejected.
        *login.token.lock().unpoisoned() = None;
        let request = pb::AuthenticateRequest { name, password };
        let answer: Result<pb::AuthenticateResponse, Status> =
            self.wait_for(self.send(AUTHENTICATE, request)).await?;

        let refused = |what: &str| CoordinatorError::Authentication {
            endpoint: self.endpoint.to_string(),
            what: what.into(),
        };
        let token = match answer {
            Ok(answer) => answer.token,
            // Authentication is disabled on this etcd cluster.
            Err(status) if status.message().contains("not enabled") => return Ok(()),
            Err(status) if status.message().contains("authentication failed") => {
                return Err(refused(status.message()));
            }
            Err(status) => return Err(self.fail(&status)),
        };

        let token = token
            .parse()
            .map_err(|_| refused("etcd returned a token that is not valid ASCII"))?;
        *login.token.lock().unpoisoned() = Some(token);
        Ok(())
    }

    async fn within<T>(
        &self,
        ask: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, CoordinatorError> {
        let answer = self.wait_for(ask).await?;
        answer.map_err(|status| self.fail(&status))
    }

    /// Converts a gRPC status into an error that describes the cause and the remedy.
    pub(super) fn fail(&self, status: &Status) -> CoordinatorError {
        let endpoint = self.endpoint.to_string();
        let what = status.message().to_owned();

        match status.code() {
            Code::PermissionDenied => CoordinatorError::Permission {
                endpoint,
                what,
                prefix: String::from_utf8_lossy(&self.keys.begin()).into_owned(),
            },
            _ if is_token_error(status) => CoordinatorError::Authentication { endpoint, what },
            _ if what.contains("database space exceeded") => CoordinatorError::Full { endpoint },
            // This message comes from etcd itself, so the endpoint was reachable.
            _ if what.starts_with("etcdserver: ") => CoordinatorError::Failed { endpoint, what },
            _ => {
                let text = chain(status.message(), status.source());
                if is_tls_error(&text) {
                    tls_error(&endpoint, in_plain_words(&text))
                } else if self.is_secure && text.contains("closed") {
                    // A server rejects a client certificate after the handshake by closing the
                    // connection without an error message.
                    let hint = "if this persists, etcd may be rejecting this node's certificate";
                    unreachable(&endpoint, format!("{text} ({hint})"))
                } else {
                    unreachable(&endpoint, text)
                }
            }
        }
    }
}

/// Makes an etcd server that has no leader fail the request instead of letting it hang.
fn require_leader<T>(request: &mut Request<T>) {
    let has_leader = AsciiMetadataValue::from_static("true");
    request.metadata_mut().insert("hasleader", has_leader);
}

async fn ready(channel: Channel) -> Result<Grpc<Channel>, Status> {
    let mut grpc = Grpc::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let ready = grpc.ready().await;
    ready.map_err(|error| Status::unavailable(chain(&error.to_string(), error.source())))?;
    Ok(grpc)
}

fn signed(revision: u64) -> i64 {
    i64::try_from(revision).unwrap_or(i64::MAX)
}

pub(super) fn unsigned(revision: i64) -> u64 {
    u64::try_from(revision).unwrap_or(0)
}

/// Returns `true` if the request may succeed with a new auth token.
fn is_token_error(status: &Status) -> bool {
    let about = [
        "invalid auth token",
        "user name is empty",
        "auth store is old",
    ];
    status.code() == Code::Unauthenticated || about.iter().any(|it| status.message().contains(it))
}

pub(super) fn unreachable(endpoint: &str, what: String) -> CoordinatorError {
    let endpoint = endpoint.into();
    CoordinatorError::Unreachable { endpoint, what }
}

pub(super) fn tls_error(endpoint: &str, what: String) -> CoordinatorError {
    let endpoint = endpoint.into();
    CoordinatorError::Tls { endpoint, what }
}

pub(super) fn reach_error(endpoint: &str, url: &str, error: &dyn Error) -> CoordinatorError {
    let what = chain(&error.to_string(), error.source());
    if url.starts_with("https://") && is_tls_error(&what) {
        tls_error(endpoint, in_plain_words(&what))
    } else {
        unreachable(endpoint, what)
    }
}

/// Returns `true` if the message describes a TLS failure. `rustls` and `tonic` expose the cause
/// only as text.
fn is_tls_error(what: &str) -> bool {
    let what = what.to_ascii_lowercase();
    [
        "certificate",
        "tls",
        "handshake",
        "corrupt message",
        "fatal alert",
    ]
    .iter()
    .any(|it| what.contains(it))
}

/// Appends the chain of error sources to `what`, skipping messages that it already contains.
fn chain(what: &str, mut cause: Option<&(dyn Error + 'static)>) -> String {
    let mut text = what.to_owned();
    while let Some(error) = cause {
        let next = error.to_string();
        if !text.contains(&next) {
            text = format!("{text}: {next}");
        }
        cause = error.source();
    }
    text
}
