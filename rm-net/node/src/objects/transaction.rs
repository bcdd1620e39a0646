//! A transaction of a client: its builder, and the future that carries it out.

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
use super::wire::{self, HOMES_MAX, PART_BYTES_MAX, STEPS_MAX, VALUE_BYTES_MAX, pb};
use super::{Object, Seen, marks};
use crate::Client;

mod commit;

/// The time that a transaction has to lock its objects, unless it says otherwise.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// The longest time.
const TIMEOUT_MAX: Duration = Duration::from_secs(10 * 60);

/// Changes to objects at one or several homes: all of them happen, or none.
///
/// ```no_run
/// # async fn example(client: rm_net::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let ann = client.object("n1:accounts/ann")?;
/// let ben = client.object("n2:accounts/ben")?;
/// let seen = client.snapshot([&ann, &ben]).await?;
/// client.transaction()
///     .expect(&ann, seen[0].version) // nobody has changed it since
///     .put(&ann, b"70")
///     .put(&ben, b"130")
///     .await?; // on disk at both, or at neither
/// # Ok(())
/// # }
/// ```
///
/// Each error but [`CommitError::Unknown`] means that nothing was done. A future that is dropped withdraws the transaction, unless it
/// is decided already: whoever wants to know asks with [`id`](Self::id).
#[derive(Debug)]
#[must_use = "it does nothing until it is awaited"]
pub struct Transaction {
    client: Arc<ObjectClient>,
    id: TransactionId,
    steps: BTreeMap<Arc<str>, Vec<Step>>,
    /// The home of the first object that is written, or that was chosen.
    coordinator: Option<Arc<str>>,
    is_impatient: bool,
    /// The holds that fence the transaction, each with the key of its mark.
    locks: Vec<(Key, Hold)>,
    /// The client whose lock service confirms the holds. A snapshot has none.
    lock_client: Option<Client>,
    /// The reason why the name of a lock cannot have a mark.
    bad_lock: Option<CommitError>,
    /// The operation that it belongs to was over.
    is_too_late: bool,
    timeout: Duration,
    label: Arc<str>,
}

// A transaction only shares its clients, whose locks ignore poisoning. Released programs may rely
// on these traits, which the field `lock_client` would otherwise remove.
impl UnwindSafe for Transaction {}
impl RefUnwindSafe for Transaction {}

/// A transaction that was carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed {
    /// Its identity.
    pub id: TransactionId,
    /// The version that each object has now that it changed.
    pub version: Version,
}

/// The result of a transaction.
pub(super) enum TransactionEnd {
    /// The transaction committed, with the results of its `add` steps.
    Committed(Committed, Vec<Seen>),
    Read(Vec<Seen>),
}

impl Transaction {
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
            is_too_late: false,
            timeout: TIMEOUT,
            label: Arc::default(),
        }
    }

    /// Sets the client whose lock service confirms the holds.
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

    /// The object must have this version, or nothing is done; 0: it must not exist.
    pub fn expect(self, object: &Object, version: Version) -> Self {
        self.step(object, Operation::Expect(version))
    }

    /// Gives the object this value: at most 262,144 bytes.
    pub fn put(self, object: &Object, value: impl AsRef<[u8]>) -> Self {
        self.step(object, Operation::Put(Value::from(value.as_ref())))
    }

    /// Removes the object, if there is one.
    pub fn delete(self, object: &Object) -> Self {
        self.step(object, Operation::Delete)
    }

    /// Adds `amount` to the object atomically. This is a durable counter.
    ///
    /// The value is a decimal `i64`, and an absent object counts as 0. Concurrent additions wait
    /// for each other, so they need no retry loop. The transaction fails with
    /// [`CommitError::Rejected`] if the value is not a number or the sum overflows. Use
    /// [`commit_with_sums`](Self::commit_with_sums) to get the result.
    pub fn add(self, object: &Object, amount: i64) -> Self {
        self.step(object, Operation::Add(amount))
    }

    /// Commits the transaction, and returns the new value of each object given to [`add`](Self::add).
    ///
    /// ```no_run
    /// # async fn example(client: rm_net::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let orders = client.object("n1:orders/last")?;
    /// let (_, sums) = client.transaction().add(&orders, 1).commit_with_sums().await?;
    /// println!("order number {}", sums[&orders]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails like an awaited transaction.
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
            // The transaction had only conditions, and they held.
            TransactionEnd::Read(_) => Ok((Committed { id, version: 0 }, BTreeMap::new())),
        }
    }

    /// Includes `node` in the transaction, so that its marks rise although no object changes there.
    pub(super) fn fence_at(mut self, node: &str) -> Self {
        self.steps.entry(node.into()).or_default();
        self
    }

    /// Deletes the mark with this key at `node`.
    pub(super) fn delete_mark(self, node: &str, key: Key) -> Self {
        let node = node.into();
        self.delete(&Object { node, key })
    }

    pub(super) fn read(self, object: &Object) -> Self {
        self.step(object, Operation::Read)
    }

    /// Commits only if `guard` still holds its lock after all objects are locked.
    ///
    /// A later holder of the lock therefore never sees this transaction take effect. Keep the guard
    /// until the transaction has completed. The guard may be of any lock type, and must come from
    /// the lock service that this client uses; otherwise see [`Hold::issued_by`].
    pub fn under_guard(self, guard: &impl Fenced) -> Self {
        self.under_hold(Hold::of(guard))
    }

    /// Like [`under_guard`](Self::under_guard), for a lock that another process may hold.
    pub fn under_hold(mut self, hold: Hold) -> Self {
        match marks::key_of(hold.type_id(), hold.name()) {
            Ok(key) => self.locks.push((key, hold)),
            Err(error) => self.bad_lock = Some(error),
        }
        self
    }

    /// Commits only if the RW lock `name` has had no other holder since it issued `token`.
    ///
    /// `token` is the value of [`Guard::fence`](rm_rwlock::Guard::fence). The transaction fails if
    /// the client's lock service knows of a later holder, or if an object server has seen a higher
    /// token. A token that the lock service does not know is accepted, because it may come from
    /// another service. Prefer [`under_guard`](Self::under_guard), which has no such exception.
    pub fn under(self, name: impl AsRef<[u8]>, token: u64) -> Self {
        self.under_hold(Hold::new(RwLockType::ID, name, token).of_unknown_origin())
    }

    /// Commits only while `operation` holds its entities, like [`under_guard`](Self::under_guard).
    pub fn under_operation(self, operation: &NamedOperation) -> Self {
        let tokens = operation.tokens();
        let is_over = tokens.is_empty();
        let all = tokens.into_iter();
        let under = all.fold(self, |under, (name, token)| {
            under.under_hold(Hold::new(RwLockType::ID, name, token).issued_by(operation.client()))
        });
        Self {
            is_too_late: under.is_too_late || is_over,
            ..under
        }
    }

    /// The home of this object decides: by default that of the first one that is changed.
    pub fn coordinator(mut self, object: &Object) -> Self {
        self.coordinator = Some(Arc::clone(&object.node));
        self
    }

    /// Is refused as soon as somebody has one of its objects, naming the transaction that does.
    pub const fn no_wait(mut self) -> Self {
        self.is_impatient = true;
        self
    }

    /// The time that it has to lock its objects: 5 s by default, and 10 minutes at most.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets what people see of it while it is under way: at most 128 bytes.
    pub fn label(mut self, label: &str) -> Self {
        self.label = wire::cut(label, wire::LABEL_BYTES_MAX).into();
        self
    }

    /// The transaction's identity, by which [`Client::outcome`](crate::Client::outcome) knows it.
    #[must_use]
    pub const fn id(&self) -> TransactionId {
        self.id
    }

    /// Carries it out, and parks this thread until it is decided. It needs no runtime.
    ///
    /// # Errors
    /// As the awaited transaction.
    pub fn blocking(self) -> Result<Committed, CommitError> {
        rm_core::runtime::block_on(self.into_future())
    }

    /// Says what is wrong with it before anything is sent.
    fn check(&self) -> Result<(), CommitError> {
        let invalid = |text: String| Err(CommitError::Invalid { text });
        if self.steps.is_empty() {
            return invalid(
                "the transaction does nothing: give it something to put or delete".into(),
            );
        }
        if self.is_too_late {
            let text = "the operation is over: its time has run out, or a lock was lost".into();
            return Err(CommitError::Fenced { mark: 0, text });
        }
        if let Some(error) = &self.bad_lock {
            return Err(error.clone());
        }
        if !self.locks.is_empty() && !self.locks.iter().any(|(_, hold)| is_writer(hold.token())) {
            let text = "a shared lock protects no change: take one exclusively";
            return invalid(text.into());
        }
        if self.timeout > TIMEOUT_MAX {
            let text = format!("a transaction waits {TIMEOUT_MAX:?} at most");
            return invalid(text);
        }
        if self.steps.len() > HOMES_MAX {
            let text = format!("a transaction has objects at {HOMES_MAX} homes at most");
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
                    "at '{node}' are {count} steps, those of its locks included: {STEPS_MAX} are allowed"
                ));
            }
            if let Some(large) = steps.iter().find(|step| value(step) > VALUE_BYTES_MAX) {
                let bytes = value(large);
                return invalid(format!(
                    "the value of {node}:{} has {bytes} bytes: {VALUE_BYTES_MAX} are allowed",
                    large.key
                ));
            }
            let bytes = |step: &Step| step.key.as_bytes().len() + value(step);
            let bytes: usize = steps.iter().map(bytes).sum();
            if bytes > PART_BYTES_MAX {
                return invalid(format!(
                    "the keys and values for '{node}' have {bytes} bytes: {PART_BYTES_MAX} are allowed"
                ));
            }
        }
        Ok(())
    }

    fn to_wire(&self, home: Option<rm_txn::HomeId>, within: Duration) -> pb::Transaction {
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
            home: home.map(wire::home_out).unwrap_or_default(),
            parts: self.steps.iter().map(part).collect(),
            is_impatient: self.is_impatient,
            within_nanos: u64::try_from(within.as_nanos()).unwrap_or(u64::MAX).max(1),
            label: self.label.to_string(),
            needs_confirmation: self.locks.iter().any(|(_, hold)| hold.needs_check()),
        }
    }

    /// Brings it to its coordinator, and again where the connection breaks, until it is decided.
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
        let first = self.steps.keys().next().expect("it does something");
        Arc::clone(self.coordinator.as_ref().unwrap_or(first))
    }
}

impl IntoFuture for Transaction {
    type Output = Result<Committed, CommitError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(self.commit_with_sums().await?.0) })
    }
}
