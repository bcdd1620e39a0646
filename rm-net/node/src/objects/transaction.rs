//! The client side of object transactions: a builder, and the future that commits the transaction.

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use rm_core::resource::ResourceType as _;
use rm_core::runtime::Fenced;
use rm_rwlock::RwLockType;
use rm_txn::{Key, Operation, Part, Step, TransactionId, Value, Version, is_writer};

use super::client::ObjectClient;
use super::error::CommitError;
use super::fencing::Hold;
use super::operation::Operation as NamedOperation;
use super::wire::{self, PART_BYTES_MAX, SERVERS_MAX, STEPS_MAX, VALUE_BYTES_MAX, pb};
use super::{Object, Seen, marks};
use crate::Client;

mod commit;

/// The default time limit for a transaction to lock its objects.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum timeout of a transaction.
const TIMEOUT_MAX: Duration = Duration::from_secs(10 * 60);

/// An atomic set of changes to objects at one or more object servers.
///
/// Create one with [`Client::transaction`](crate::Client::transaction), add steps, and await it to
/// commit. Either all changes are applied or none.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = rm_net::Client::from_env().await?;
/// let ann = client.object("n1:accounts/ann")?;
/// let ben = client.object("n2:accounts/ben")?;
/// let seen = client.snapshot([&ann, &ben]).await?;
/// client.transaction()
///     .expect(&ann, seen[0].version) // fails if the object has changed since the read
///     .put(&ann, b"70")
///     .put(&ben, b"130")
///     .await?; // durable at both servers, or at neither
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// Every error except [`CommitError::Unknown`] means that nothing was changed.
///
/// # Cancel safety
///
/// Dropping the future aborts the transaction, unless it has already been decided. To find out
/// which happened, save the [`id`](Self::id) first and query the outcome afterwards.
#[derive(Debug)]
#[must_use = "it does nothing until it is awaited"]
pub struct ObjectTransaction {
    client: Arc<ObjectClient>,
    id: TransactionId,
    steps: BTreeMap<Arc<str>, Vec<Step>>,
    /// The transaction coordinator. Unless set explicitly, it is the server of the first object
    /// that is written.
    coordinator: Option<Arc<str>>,
    is_impatient: bool,
    /// The lock acquisitions that fence the transaction. Each is paired with the key under which
    /// servers store that lock's highest token.
    locks: Vec<(Key, Hold)>,
    /// The client through which the fencing locks are checked. `None` for a snapshot.
    lock_client: Option<Client>,
    /// The error to report if a fencing lock's name is empty or too long to be stored as a key.
    bad_lock: Option<CommitError>,
    /// Whether the operation passed to `under_operation` had already ended.
    is_operation_over: bool,
    timeout: Duration,
    label: Arc<str>,
}

// These impls are explicit because the `lock_client` field would otherwise remove the auto traits,
// and existing programs may rely on them. A transaction's only shared state is in its clients,
// whose mutexes ignore poisoning.
impl UnwindSafe for ObjectTransaction {}
impl RefUnwindSafe for ObjectTransaction {}

/// The result of a committed transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed {
    /// The ID of the transaction.
    pub id: TransactionId,
    /// The new version of every object that the transaction changed.
    pub version: Version,
}

/// The result of a transaction.
pub(super) enum TransactionEnd {
    /// The transaction committed. Contains the results of its `add` steps.
    Committed(Committed, Vec<Seen>),
    Read(Vec<Seen>),
}

impl ObjectTransaction {
    pub(crate) fn new(client: Arc<ObjectClient>) -> Self {
        Self {
            id: client.fresh_id(),
            client,
            steps: BTreeMap::new(),
            coordinator: None,
            is_impatient: false,
            locks: Vec::new(),
            lock_client: None,
            bad_lock: None,
            is_operation_over: false,
            timeout: TIMEOUT,
            label: Arc::default(),
        }
    }

    /// Sets the client through which the transaction checks that its fencing locks are still held.
    pub(crate) fn confirmed_by(mut self, client: &Client) -> Self {
        self.lock_client = Some(client.clone());
        self
    }

    fn step(mut self, object: &Object, operation: Operation) -> Self {
        if operation.is_write() && self.coordinator.is_none() {
            self.coordinator = Some(Arc::clone(&object.node));
        }
        let key = object.key.clone();
        let steps = self.steps.entry(Arc::clone(&object.node)).or_default();
        steps.push(Step { key, operation });
        self
    }

    /// Requires the object to have `version`. Version 0 requires the object not to exist.
    ///
    /// Otherwise the transaction changes nothing and fails with [`CommitError::Changed`].
    pub fn expect(self, object: &Object, version: Version) -> Self {
        self.step(object, Operation::Expect(version))
    }

    /// Sets the object's value, which may be at most 262,144 bytes long.
    pub fn put(self, object: &Object, value: impl AsRef<[u8]>) -> Self {
        self.step(object, Operation::Put(Value::from(value.as_ref())))
    }

    /// Deletes the object if it exists.
    pub fn delete(self, object: &Object) -> Self {
        self.step(object, Operation::Delete)
    }

    /// Atomically adds `amount` to the object's value, so that the object acts as a durable
    /// counter.
    ///
    /// The value is a decimal `i64`, and an absent object counts as 0. Concurrent additions wait
    /// for each other, so they need no retry loop. The transaction fails with
    /// [`CommitError::Rejected`] if the value is not a number or the sum overflows. Use
    /// [`commit_with_sums`](Self::commit_with_sums) to get the result.
    pub fn add(self, object: &Object, amount: i64) -> Self {
        self.step(object, Operation::Add(amount))
    }

    /// Commits the transaction, and returns the new value of each object given to
    /// [`add`](Self::add).
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = rm_net::Client::from_env().await?;
    /// let orders = client.object("n1:orders/last")?;
    /// let (_, sums) = client.transaction().add(&orders, 1).commit_with_sums().await?;
    /// println!("order number {}", sums[&orders]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails in the same cases as awaiting the transaction.
    pub async fn commit_with_sums(self) -> Result<(Committed, BTreeMap<Object, i64>), CommitError> {
        let id = self.id;
        match self.run().await? {
            TransactionEnd::Committed(committed, sums) => {
                let sum = |seen: Seen| {
                    let sum = str::from_utf8(&seen.value?).ok()?.parse().ok()?;
                    Some((seen.object, sum))
                };
                Ok((committed, sums.into_iter().filter_map(sum).collect()))
            }
            // The transaction had only conditions and no writes, and all conditions were met.
            TransactionEnd::Read(_) => Ok((Committed { id, version: 0 }, BTreeMap::new())),
        }
    }

    /// Includes the server `node` in the transaction, so that the server records the fencing tokens
    /// even if none of its objects change.
    pub(super) fn fence_at(mut self, node: &str) -> Self {
        self.steps.entry(node.into()).or_default();
        self
    }

    /// Deletes a lock's high-water mark (its highest fencing token), which is stored under `key` at
    /// `node`.
    pub(super) fn delete_mark(self, node: &str, key: Key) -> Self {
        let node = node.into();
        self.delete(&Object { node, key })
    }

    pub(super) fn read(self, object: &Object) -> Self {
        self.step(object, Operation::Read)
    }

    /// Makes the transaction commit only if `guard` still holds its lock after all objects are
    /// locked.
    ///
    /// The transaction therefore never takes effect while a later holder has the lock. Keep the
    /// guard until the transaction has completed. The guard may be of any lock type. It must come
    /// from the lock service that this client uses; for a guard from another service, see
    /// [`Hold::issued_by`].
    pub fn under_guard(self, guard: &impl Fenced) -> Self {
        self.under_hold(Hold::of(guard))
    }

    /// Like [`under_guard`](Self::under_guard), but takes a `Hold`, so the lock may be held by
    /// another process.
    pub fn under_hold(mut self, hold: Hold) -> Self {
        match marks::key_of(hold.type_id(), hold.name()) {
            Ok(key) => self.locks.push((key, hold)),
            Err(error) => self.bad_lock = Some(error),
        }
        self
    }

    /// Makes the transaction commit only if the read-write lock `name` has had no other holder
    /// since `token` was issued.
    ///
    /// `token` is the value of [`Guard::fence`](rm_rwlock::Guard::fence). The transaction fails if
    /// the client's lock service knows of a later holder, or if an object server has seen a higher
    /// token. A token that the lock service does not know is accepted, because it may come from
    /// another service. Prefer [`under_guard`](Self::under_guard), which has no such exception.
    pub fn under(self, name: impl AsRef<[u8]>, token: u64) -> Self {
        self.under_hold(Hold::new(RwLockType::ID, name, token).of_unknown_origin())
    }

    /// Makes the transaction commit only while `operation` holds its entities, like
    /// [`under_guard`](Self::under_guard).
    pub fn under_operation(mut self, operation: &NamedOperation) -> Self {
        let tokens = operation.tokens();
        self.is_operation_over |= tokens.is_empty();
        tokens.into_iter().fold(self, |under, (name, token)| {
            under.under_hold(Hold::new(RwLockType::ID, name, token).issued_by(operation.client()))
        })
    }

    /// Makes the server of `object` the transaction coordinator. The default is the server of the
    /// first object that is written.
    pub fn coordinator(mut self, object: &Object) -> Self {
        self.coordinator = Some(Arc::clone(&object.node));
        self
    }

    /// Makes the transaction fail immediately with [`CommitError::Busy`] if one of its objects is
    /// locked. The error names the blocking transaction.
    pub const fn no_wait(mut self) -> Self {
        self.is_impatient = true;
        self
    }

    /// Sets how long the transaction may wait to lock its objects. The default is 5 seconds, and
    /// the maximum is 10 minutes. A zero timeout acts as [`no_wait`](Self::no_wait).
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the timeout to the time that remains until `deadline`.
    pub fn deadline(self, deadline: std::time::Instant) -> Self {
        // A past deadline must not become a zero timeout, which waits for the servers' answers.
        let left = deadline.saturating_duration_since(std::time::Instant::now());
        self.timeout(left.max(Duration::from_nanos(1)))
    }

    /// Sets a label that operators see while the transaction is in flight. It is truncated to 128
    /// bytes.
    pub fn label(mut self, label: impl AsRef<str>) -> Self {
        self.label = wire::cut(label.as_ref(), wire::LABEL_BYTES_MAX).into();
        self
    }

    /// Returns the transaction's ID, which can be passed to
    /// [`Client::outcome`](crate::Client::outcome).
    #[must_use]
    pub const fn id(&self) -> TransactionId {
        self.id
    }

    /// Commits the transaction, blocking the current thread until it is decided. Does not require
    /// an async runtime.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as awaiting the transaction.
    ///
    /// # Panics
    ///
    /// Panics in a tokio task. Await the request there, or call this method in `spawn_blocking`.
    #[track_caller]
    pub fn blocking(self) -> Result<Committed, CommitError> {
        rm_process::assert_may_block();
        rm_core::runtime::block_on(self.into_future())
    }

    /// Validates the transaction before anything is sent.
    fn check(&self) -> Result<(), CommitError> {
        let invalid = |text: String| Err(CommitError::Invalid { text });
        if self.steps.is_empty() {
            return invalid("the transaction does nothing: add a put or delete step".into());
        }
        if self.is_operation_over {
            let text = "the operation is over: its time has run out, or a lock was lost".into();
            return Err(CommitError::Fenced { mark: 0, text });
        }
        if let Some(error) = &self.bad_lock {
            return Err(error.clone());
        }
        if !self.locks.is_empty() && !self.locks.iter().any(|(_, hold)| is_writer(hold.token())) {
            let text = "a shared lock cannot fence a write: hold at least one lock exclusively";
            return invalid(text.into());
        }
        if self.timeout > TIMEOUT_MAX {
            let text = format!("a transaction's timeout may be at most {TIMEOUT_MAX:?}");
            return invalid(text);
        }
        if self.steps.len() > SERVERS_MAX {
            let text = format!("a transaction may involve at most {SERVERS_MAX} object servers");
            return invalid(text);
        }
        for (node, steps) in &self.steps {
            let value = |step: &Step| match &step.operation {
                Operation::Put(value) => value.len(),
                _ => 0,
            };
            let count = steps.len() + self.locks.len();
            if count > STEPS_MAX {
                return invalid(format!(
                    "the transaction has {count} steps at '{node}', including those for its \
                     locks: at most {STEPS_MAX} are allowed"
                ));
            }
            if let Some(large) = steps.iter().find(|step| value(step) > VALUE_BYTES_MAX) {
                let bytes = value(large);
                return invalid(format!(
                    "the value of {node}:{} has {bytes} bytes: at most {VALUE_BYTES_MAX} are allowed",
                    large.key
                ));
            }
            let bytes = |step: &Step| step.key.as_bytes().len() + value(step);
            let bytes: usize = steps.iter().map(bytes).sum();
            if bytes > PART_BYTES_MAX {
                return invalid(format!(
                    "the keys and values for '{node}' have {bytes} bytes: at most {PART_BYTES_MAX} are allowed"
                ));
            }
        }
        Ok(())
    }

    fn to_wire(&self, server: Option<rm_txn::ServerId>, within: Duration) -> pb::Transaction {
        let marked = self.locks.iter().filter(|(_, hold)| hold.has_mark());
        let marks = marked.map(|(key, hold)| Step {
            key: key.clone(),
            operation: Operation::Fence(hold.token()),
        });
        let part = |(node, steps): (&Arc<str>, &Vec<Step>)| {
            let part = Part {
                steps: steps.iter().cloned().chain(marks.clone()).collect(),
                label: Arc::clone(&self.label),
            };
            pb::NodePart {
                node: node.to_string(),
                part: Some(wire::part_out(&part)),
            }
        };
        pb::Transaction {
            id: Some(wire::id_out(self.id)),
            home: server.map(wire::server_id_out).unwrap_or_default(),
            parts: self.steps.iter().map(part).collect(),
            is_impatient: self.is_impatient || self.timeout.is_zero(),
            within_nanos: u64::try_from(within.as_nanos()).unwrap_or(u64::MAX).max(1),
            label: self.label.to_string(),
            needs_confirmation: self.locks.iter().any(|(_, hold)| hold.needs_check()),
        }
    }

    /// Submits the transaction to its coordinator and waits for the decision. Resubmits it if the
    /// connection breaks.
    pub(super) async fn run(self) -> Result<TransactionEnd, CommitError> {
        let client = Arc::clone(&self.client);
        if !client.executor.process().is_current() {
            return Err(CommitError::Inherited);
        }
        self.check()?;
        let (id, node) = (self.id, self.coordinator_node());
        let ended = client.executor.run(commit::commit(self)).await;
        // The task may have sent the request before its runtime ended or the process forked.
        ended.unwrap_or_else(|_| {
            let node = node.to_string();
            Err(CommitError::Unknown { id, node })
        })
    }

    /// Returns the name of the object server that decides the transaction.
    fn coordinator_node(&self) -> Arc<str> {
        let first = self.steps.keys().next();
        let first = first.expect("a validated transaction has at least one step");
        Arc::clone(self.coordinator.as_ref().unwrap_or(first))
    }
}

impl IntoFuture for ObjectTransaction {
    type Output = Result<Committed, CommitError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(self.commit_with_sums().await?.0) })
    }
}
