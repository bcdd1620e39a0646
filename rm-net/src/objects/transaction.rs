//! A transaction of a client: its builder, and the future that carries it out.

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use rm_txn::{Key, Operation, Part, Step, TransactionId, Value, Version, is_writer};
use tokio::time::{Instant, sleep, timeout_at};

use super::client::{HomeLink, ObjectClient};
use super::error::CommitError;
use super::operation::Operation as NamedOperation;
use super::wire::pb::request::Question;
use super::wire::pb::response::Answer;
use super::wire::{self, HOMES_MAX, PART_BYTES_MAX, STEPS_MAX, VALUE_BYTES_MAX, pb};
use super::{MARK, Object, Seen};

/// The time that a transaction has to lock its objects, unless it says otherwise.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// The longest time.
const TIMEOUT_MAX: Duration = Duration::from_secs(10 * 60);
/// The coordinator answers at the end of that time; it is waited for so much longer.
const GRACE: Duration = Duration::from_secs(2);
/// A coordinator that cannot be reached is tried again after so long.
const AGAIN: Duration = Duration::from_millis(100);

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
    /// The marks of the locks that it is made under, with their tokens.
    locks: Vec<(Key, u64)>,
    is_lock_too_long: bool,
    /// The operation that it belongs to was over.
    is_too_late: bool,
    timeout: Duration,
    label: Arc<str>,
}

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
    Committed(Committed),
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
            is_lock_too_long: false,
            is_too_late: false,
            timeout: TIMEOUT,
            label: Arc::default(),
        }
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

    pub(super) fn read(self, object: &Object) -> Self {
        self.step(object, Operation::Read)
    }

    /// Only while nobody else has had the lock `name` since it gave `token`: that is
    /// [`Guard::fence`](rm_rwlock::Guard::fence). Each home that is written compares the token with the highest one that it has
    /// seen of that lock, and keeps it if it is a writer's. A reader's token is good beside a writer's only: see FENCING.
    pub fn under(mut self, name: impl AsRef<[u8]>, token: u64) -> Self {
        match Key::new(&[MARK, name.as_ref()].concat()) {
            Ok(key) => self.locks.push((key, token)),
            Err(_) => self.is_lock_too_long = true,
        }
        self
    }

    /// Only while the operation has its entities: as [`under`](Self::under) for each of them.
    pub fn under_operation(self, operation: &NamedOperation) -> Self {
        let tokens = operation.tokens();
        let is_over = tokens.is_empty();
        let all = tokens.into_iter();
        let under = all.fold(self, |under, (name, token)| under.under(name, token));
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
        if self.is_lock_too_long {
            let text = "the name of a lock that a transaction is made under has 249 bytes at most";
            return invalid(text.into());
        }
        if !self.locks.is_empty() && !self.locks.iter().any(|(_, token)| is_writer(*token)) {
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

    fn to_wire(&self, home: Option<rm_txn::HomeId>) -> pb::Transaction {
        let marks = self.locks.iter().map(|(key, token)| Step {
            key: key.clone(),
            operation: Operation::Fence(*token),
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
            within_nanos: u64::try_from(self.timeout.as_nanos())
                .unwrap_or(u64::MAX)
                .max(1),
            label: self.label.to_string(),
            needs_confirmation: false,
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
        let ended = client.executor.run(self.bring());
        ended.await.unwrap_or_else(|error| {
            Err(match CommitError::not_run(&client.executor, &error) {
                // The process forked after the transaction had started, so the parent may commit it.
                CommitError::Inherited => CommitError::Unknown {
                    id,
                    node: node.to_string(),
                },
                error => error,
            })
        })
    }

    /// Returns the name of the object server that decides the transaction.
    fn coordinator_node(&self) -> Arc<str> {
        let first = self.steps.keys().next().expect("it does something");
        Arc::clone(self.coordinator.as_ref().unwrap_or(first))
    }

    async fn bring(self) -> Result<TransactionEnd, CommitError> {
        let node = self.coordinator_node();
        let until = Instant::now() + self.timeout;
        // The home that may have carried it out.
        let mut asked = None;
        loop {
            let failed = match timeout_at(until + GRACE, self.client.link(&node)).await {
                Ok(Ok(link)) => {
                    let question = Question::Run(self.to_wire(asked));
                    let is_first = asked.is_none();
                    asked.get_or_insert(link.home);
                    let mut withdrawal = Withdrawal(Some((&link, self.id)));
                    let answer = timeout_at(until + GRACE, link.ask(question)).await;
                    withdrawal.0 = None;
                    match answer {
                        Ok(Some(Answer::Failure(failure)))
                            if is_first && failure.code() == pb::failure::Code::Forgotten =>
                        {
                            return Err(self.client.behind(&node, failure.number));
                        }
                        Ok(Some(answer)) => return self.ended(answer, &node),
                        Ok(None) | Err(_) => None,
                    }
                }
                // It does not help to wait for a name that nobody knows.
                Ok(Err(error)) if self.client.is_stranger(&node) => return Err(error),
                Ok(Err(error)) => Some(error),
                Err(_) => None,
            };
            if Instant::now() + AGAIN >= until {
                let (id, node) = (self.id, node.to_string());
                let unknown = CommitError::Unknown { id, node };
                if asked.is_some() {
                    return Err(unknown);
                }
                // Nobody has heard of it.
                return Err(failed.unwrap_or_else(|| {
                    let text = "no home answered in time".into();
                    CommitError::Unavailable { text }
                }));
            }
            sleep(AGAIN).await;
        }
    }

    fn ended(&self, answer: Answer, node: &str) -> Result<TransactionEnd, CommitError> {
        let id = self.id;
        match answer {
            Answer::Committed(version) => Ok(TransactionEnd::Committed(Committed { id, version })),
            Answer::Values(values) => Ok(TransactionEnd::Read(super::snapshot::seen_in(values)?)),
            Answer::Failure(failure) if failure.code() == pb::failure::Code::Forgotten => {
                let node = node.into();
                Err(CommitError::Unknown { id, node })
            }
            Answer::Failure(failure) => Err(CommitError::of(failure)),
            _ => {
                let text = "the home answered something else".into();
                Err(CommitError::Invalid { text })
            }
        }
    }
}

/// A guard that withdraws a transaction when nobody waits for it any more.
struct Withdrawal<'a>(Option<(&'a HomeLink, TransactionId)>);

impl Drop for Withdrawal<'_> {
    fn drop(&mut self) {
        if let Some((link, id)) = self.0 {
            link.withdraw(id);
        }
    }
}

impl IntoFuture for Transaction {
    type Output = Result<Committed, CommitError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let (id, version) = (self.id, 0);
            Ok(match self.run().await? {
                TransactionEnd::Committed(committed) => committed,
                // It only expected something, and that was so.
                TransactionEnd::Read(_) => Committed { id, version },
            })
        })
    }
}
