//! The etcd lock recipes from its Go client library, `recipes.RWMutex` and `concurrency.Mutex`,
//! implemented over gRPC.
//!
//! Both recipes create one key per request under the session's lease, and order requests by the
//! creation revision of their keys.
//!
//! **Read-write.** A writer waits until the key preceding its own is deleted. A reader waits until
//! the last preceding writer's key is deleted. Both then check again. An acquire therefore costs
//! one transaction, which creates the key, and one range query.
//!
//! **Exclusive.** The transaction that creates the key also reads the oldest key, so an uncontended
//! acquire is one request. The key is named after the session, so a session can have only one
//! request per lock at a time.
//!
//! Each wait opens a separate watch stream, whereas the Go client shares one stream.

mod session;
mod wire;

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use self::session::Session;
use self::wire::{
    ASCENDING, BY_CHANGE, BY_CREATION, CREATION, Compare, DESCENDING, Operation, PutRequest,
    RangeRequest, Request, Transaction, TransactionResponse,
};
use crate::cluster::Credentials;
use crate::peer::{Mode, Peer};

/// A client of the read-write lock.
#[derive(Debug)]
pub(crate) struct Etcd {
    session: Session,
    requests: AtomicU64,
}

impl Etcd {
    pub(crate) async fn connect(address: &str) -> Result<Self, String> {
        Ok(Self {
            session: Session::connect(address).await?,
            requests: AtomicU64::new(0),
        })
    }

    /// Creates a key under `prefix`. Returns the key and its creation revision.
    async fn make(&self, prefix: &str) -> Result<(Bytes, i64), String> {
        // Relaxed is enough, because the numbers only have to be unique.
        let number = self.requests.fetch_add(1, Ordering::Relaxed);
        let key = Bytes::from(format!("{prefix}/{:x}-{number}", self.session.lease));
        let transaction = Transaction {
            compare: vec![is_absent(key.clone())],
            success: vec![self.session.put(key.clone())],
            failure: Vec::new(),
        };
        let made = self.session.transact(transaction).await?;
        if !made.succeeded {
            return Err("etcd: the request's key already exists".into());
        }
        Ok((key, revision(&made)))
    }
}

impl Peer for Etcd {
    type Lock = String;
    type Guard<'l> = Bytes;

    fn lock(&self, name: &str) -> String {
        format!("rw/{name}")
    }

    async fn acquire(&self, lock: &String, mode: Mode) -> Result<Bytes, String> {
        let writers = format!("{lock}/write");
        let (own, blocking) = match mode {
            Mode::Read => (format!("{lock}/read"), writers),
            Mode::Write => (writers, format!("{lock}/")),
        };
        let (key, revision) = self.make(&own).await?;
        loop {
            let last = RangeRequest {
                sort_order: DESCENDING,
                sort_target: BY_CHANGE,
                max_mod_revision: revision - 1,
                ..first_below(&blocking)
            };
            match self.session.range(last).await?.kvs.pop() {
                None => return Ok(key),
                Some(other) => self.session.deleted(other.key, revision).await?,
            }
        }
    }

    async fn release(&self, guard: Self::Guard<'_>) -> Result<(), String> {
        self.session.delete(guard).await
    }
}

/// A client of the exclusive lock.
#[derive(Debug)]
pub(crate) struct EtcdExclusive {
    session: Session,
}

impl EtcdExclusive {
    pub(crate) async fn connect(address: &str) -> Result<Self, String> {
        let session = Session::connect(address).await?;
        Ok(Self { session })
    }

    pub(crate) async fn with_tls(address: &str, tls: &Credentials) -> Result<Self, String> {
        let session = Session::with_tls(address, tls).await?;
        Ok(Self { session })
    }

    /// Waits until no key under `prefix` is older than `revision`.
    async fn wait(&self, prefix: &str, revision: i64) -> Result<(), String> {
        loop {
            let last = RangeRequest {
                sort_order: DESCENDING,
                sort_target: BY_CREATION,
                max_create_revision: revision - 1,
                ..first_below(prefix)
            };
            let answer = self.session.range(last).await?;
            let seen = answer.header.map_or(0, |header| header.revision);
            match answer.kvs.into_iter().next() {
                None => return Ok(()),
                Some(other) => self.session.deleted(other.key, seen).await?,
            }
        }
    }
}

impl Peer for EtcdExclusive {
    type Lock = String;
    type Guard<'l> = Bytes;

    fn lock(&self, name: &str) -> String {
        format!("mutex/{name}/")
    }

    async fn acquire(&self, lock: &String, _: Mode) -> Result<Bytes, String> {
        let key = Bytes::from(format!("{lock}{:x}", self.session.lease));
        let first = RangeRequest {
            sort_order: ASCENDING,
            sort_target: BY_CREATION,
            ..first_below(lock)
        };
        let transaction = Transaction {
            compare: vec![is_absent(key.clone())],
            success: vec![self.session.put(key.clone()), range(first)],
            failure: Vec::new(),
        };
        let made = self.session.transact(transaction).await?;
        if !made.succeeded {
            return Err("etcd: a session acquired the same lock twice".into());
        }
        let own = revision(&made);
        let owner = made.answers.into_iter().find_map(|answer| answer.range);
        let owner = owner.and_then(|range| range.kvs.into_iter().next());
        if owner.is_some_and(|owner| owner.create_revision != own) {
            self.wait(lock, own).await?;
            // The recipe checks that its key still exists after the wait.
            let own = RangeRequest {
                key: key.clone(),
                ..RangeRequest::default()
            };
            if self.session.range(own).await?.kvs.is_empty() {
                return Err("etcd: the session expired while waiting for the lock".into());
            }
        }
        Ok(key)
    }

    async fn release(&self, guard: Self::Guard<'_>) -> Result<(), String> {
        self.session.delete(guard).await
    }
}

impl Session {
    fn put(&self, key: Bytes) -> Operation {
        let put = PutRequest {
            key,
            lease: self.lease,
            ..PutRequest::default()
        };
        Operation {
            request: Some(Request::Put(put)),
        }
    }
}

fn range(range: RangeRequest) -> Operation {
    Operation {
        request: Some(Request::Range(range)),
    }
}

fn is_absent(key: Bytes) -> Compare {
    Compare {
        target: CREATION,
        key,
        create_revision: Some(0),
    }
}

/// Builds a range request for one key that starts with `prefix`.
fn first_below(prefix: &str) -> RangeRequest {
    let mut end = prefix.as_bytes().to_vec();
    // The prefixes are UTF-8, so incrementing the last byte cannot overflow.
    *end.last_mut().expect("a prefix") += 1;
    RangeRequest {
        key: Bytes::copy_from_slice(prefix.as_bytes()),
        range_end: end.into(),
        limit: 1,
        ..RangeRequest::default()
    }
}

fn revision(made: &TransactionResponse) -> i64 {
    made.header.as_ref().map_or(0, |header| header.revision)
}
