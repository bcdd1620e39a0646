//! The driver thread of an object server. It feeds inputs to the state machine, commits the
//! resulting writes as one batch, and then executes the state machine's effects.
//!
//! All inputs that arrive while the disk is busy form one batch and one synced write. Nothing is
//! sent before that write is on disk. After a failed write, the state machine is rebuilt from the
//! disk, as after a crash, and the transactions in flight are refused. A transaction that the
//! failed write may have committed gets no answer until its outcome is known.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap, HashSet};
use std::hash::RandomState;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use rm_core::access::Identity;
use rm_txn::{
    Attempt, CommitState, Effect, Input, Key, Limits, ObjectServer, Outcome, Part, PartId, Refusal,
    Reminder, Request, ServerId, TransactionId,
};
use tokio::sync::oneshot;

use self::flush::PendingFlush;
use super::database::{Log, ObjectServerAddress};
use super::participants::Job;
use super::submission::WITHIN;
use super::{ObjectServerHandle, Responder};
use crate::objects::wire::pb::failure::Code;
use crate::objects::wire::pb::response::Answer;
use crate::objects::wire::{self, pb};
use crate::sys::clock::stamp_now;
use crate::sys::executor::AbortOnDrop;

mod batches;
mod confirmation;
mod failure;
mod flush;
mod future_ids;
pub(super) mod maintenance;
mod operator;

const LOG_TARGET: &str = "rm_net::objects::home::driver";

/// The initial delay before an unanswered message is resent. The delay doubles after each retry.
const REMIND: Duration = Duration::from_millis(500);
const REMIND_MAX: Duration = Duration::from_secs(30);
/// How long to wait before trying to write again after a disk failure.
const RECOVERY_INTERVAL: Duration = Duration::from_secs(1);

/// An event for the driver thread.
#[derive(Debug)]
pub(super) enum ObjectEvent {
    Input(Input),
    Asked(ObjectQuery, Responder),
    /// The result of connecting to the object servers that a transaction is waiting for.
    Reached(TransactionId, Result<(), String>),
    /// The address of another object server has changed.
    Place(ServerId, ObjectServerAddress),
    /// A connection to or from another object server has been established.
    PeerConnected,
    /// A permit for space in the driver's event queue. The driver releases the permit after it has
    /// handled all earlier events.
    Release(tokio::sync::OwnedSemaphorePermit),
    /// A maintenance event, which concerns the whole database rather than one transaction.
    Maintenance(maintenance::MaintenanceEvent),
    /// Stops the driver.
    Stop(oneshot::Sender<()>),
}

/// A request from a client or an operator.
#[derive(Debug)]
pub(super) enum ObjectQuery {
    Run(Submission),
    Withdraw(TransactionId),
    Outcome(TransactionId),
    Read(Vec<Key>),
    Confirm(pb::Confirmation),
    Find(pb::Find),
    Marks(pb::Find, Identity),
    Maintenance(pb::Maintenance, Identity),
    Pending,
    Settle(pb::Settlement),
}

/// A submitted transaction, with its steps grouped by object server name.
#[derive(Debug)]
pub(super) struct Submission {
    pub(super) id: TransactionId,
    pub(super) parts: BTreeMap<String, Arc<Part>>,
    pub(super) is_impatient: bool,
    pub(super) needs_confirmation: bool,
    pub(super) until: tokio::time::Instant,
}

/// A transaction that is waiting for object servers that are currently unreachable.
struct StalledTransaction {
    run: Submission,
    absent: Vec<String>,
    _calling: AbortOnDrop<()>,
}

/// The driver's state while the disk cannot be written.
struct Broken {
    why: String,
    /// The time of the next recovery attempt.
    until: Instant,
    /// Whether the state machine matches the disk and can therefore answer queries.
    is_readable: bool,
}

/// A timer that the driver has scheduled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum TxnTimer {
    Remind(Reminder, Duration),
    Expire(TransactionId),
    /// The timeout for the read request with this token.
    Unread(u64),
    /// The timeout for the client to confirm that it still holds the locks that fence this
    /// transaction attempt.
    Unconfirmed(TransactionId, Attempt),
}

/// The driver thread's state: the transaction state machine, its database, and the requests that
/// are waiting for an answer.
pub(super) struct ObjectDriver {
    server: ObjectServer,
    log: Log,
    handle: Weak<ObjectServerHandle>,
    /// The clients that are waiting for the outcome of each transaction.
    clients: HashMap<TransactionId, Vec<Responder>>,
    /// Transactions that have not been passed to the state machine yet.
    awaiting: BTreeMap<TransactionId, StalledTransaction>,
    reads: HashMap<u64, Responder>,
    next_read: u64,
    alarms: BinaryHeap<Reverse<(Instant, TxnTimer)>>,
    effects: Vec<Effect>,
    /// Responses that, like `effects`, are held back until the current batch is on disk.
    answers: Vec<(Responder, Answer)>,
    /// The transaction parts that the application's participants are currently applying.
    applying: HashSet<PartId>,
    /// Set while the disk cannot be written.
    broken: Option<Broken>,
    maintenance: maintenance::MaintenanceState,
    /// A random hash key for deriving confirmation tickets. A ticket is an unguessable number that
    /// a client must present to confirm its transaction.
    tickets: RandomState,
    future_ids: future_ids::FutureIds,
}

impl ObjectDriver {
    pub(super) fn new(log: Log, handle: Weak<ObjectServerHandle>) -> rusqlite::Result<Self> {
        let mut effects = Vec::new();
        let limits = Limits {
            read_bytes_max: wire::READ_BYTES_MAX,
            ..Limits::default()
        };
        let started = (limits, log.records()?);
        let server = ObjectServer::new(log.id(), log.run(), started, &log, &mut effects);
        Ok(Self {
            server,
            log,
            handle,
            clients: HashMap::new(),
            awaiting: BTreeMap::new(),
            reads: HashMap::new(),
            next_read: 0,
            alarms: BinaryHeap::new(),
            effects,
            answers: Vec::new(),
            broken: None,
            tickets: RandomState::new(),
            future_ids: future_ids::FutureIds::default(),
            maintenance: maintenance::MaintenanceState::default(),
            applying: HashSet::new(),
        })
    }

    /// Restarts the application participants' jobs that were unfinished when the server stopped or
    /// its disk failed.
    fn finish_jobs(&mut self) {
        let jobs = self.log.unfinished_jobs();
        let jobs =
            jobs.inspect_err(|error| tracing::error!(target: LOG_TARGET, %error, "cannot read the unapplied changes"));
        for job in jobs.unwrap_or_default() {
            self.start_job(job);
        }
    }

    fn start_job(&mut self, job: Job) {
        let is_new = match &job {
            Job::Apply(id, ..) => self.applying.insert(*id),
            Job::Check(..) => true,
        };
        if let Some(handle) = self.handle.upgrade().filter(|_| is_new) {
            handle.start_job(job);
        }
    }

    fn input(&mut self, input: Input) {
        self.server.input(input, &mut self.log, &mut self.effects);
    }

    /// Returns the names of the known object servers.
    fn names(&self) -> BTreeMap<ServerId, String> {
        let names = self.handle.upgrade().map(|handle| handle.addresses.names());
        names.unwrap_or_default()
    }

    /// Answers the clients that wait for transaction `id` with a failure.
    fn fail_clients(&mut self, id: TransactionId, code: Code, why: &str) {
        let replies = self.clients.remove(&id).unwrap_or_default();
        replies.into_iter().for_each(|reply| reply.fail(code, why));
    }

    fn take(&mut self, event: ObjectEvent) {
        let Some(event) = self.screen(event) else {
            return;
        };
        if let ObjectEvent::Input(Input::Applied(id)) = &event {
            self.applying.remove(id);
        }
        if let Some(broken) = &self.broken {
            let (why, is_readable) = (broken.why.clone(), broken.is_readable);
            return self.take_while_broken(event, why, is_readable);
        }
        match event {
            ObjectEvent::Input(input) => self.input(input),
            ObjectEvent::Asked(query, reply) => self.on_query(query, reply),
            ObjectEvent::Reached(id, Ok(())) => {
                if let Some(awaiting) = self.awaiting.remove(&id) {
                    self.begin(awaiting.run);
                }
            }
            ObjectEvent::Reached(id, Err(why)) => {
                self.withdraw(id, Code::Unavailable, &why);
            }
            ObjectEvent::Place(server, place) => self.log.note_place(server, &place),
            ObjectEvent::PeerConnected => self.hurry(),
            ObjectEvent::Release(capacity) => drop(capacity),
            // The main loop and `screen` have already handled these events.
            ObjectEvent::Stop(_) | ObjectEvent::Maintenance(_) => {}
        }
    }

    fn on_query(&mut self, query: ObjectQuery, reply: Responder) {
        if let ObjectQuery::Run(Submission { id, .. })
        | ObjectQuery::Withdraw(id)
        | ObjectQuery::Outcome(id) = &query
            && !self.future_ids.admit(*id, stamp_now().as_nanos())
        {
            let text = "too many recent transactions have IDs from the future: synchronize the clocks of clients and servers";
            return reply.fail(Code::TooMany, text);
        }
        let answer = match query {
            ObjectQuery::Run(run) => {
                self.clients.entry(run.id).or_default().push(reply);
                return self.begin(run);
            }
            ObjectQuery::Read(keys) => {
                let token = self.next_read;
                self.next_read += 1;
                self.reads.insert(token, reply);
                self.alarm(WITHIN, TxnTimer::Unread(token));
                return self.input(Input::Read { token, keys });
            }
            ObjectQuery::Withdraw(id) => {
                let text = "the client withdrew the transaction";
                self.withdraw(id, Code::Withdrawn, text);
                Answer::Settled(true)
            }
            ObjectQuery::Outcome(id) => self.outcome(id),
            ObjectQuery::Find(find) => {
                let found = self.log.find(&find.prefix, &find.after);
                Answer::Values(wire::values_out(&found, &self.names()))
            }
            ObjectQuery::Confirm(confirmation) => return self.confirm(&confirmation, reply),
            ObjectQuery::Marks(find, who) => {
                let Some(handle) = self.handle.upgrade() else {
                    return;
                };
                let is_visible = |key: &Key| handle.may_see_mark(&who, key);
                let marks = self.log.marks(&find.after, is_visible);
                Answer::Values(wire::values_out(&marks, &handle.addresses.names()))
            }
            ObjectQuery::Maintenance(request, who) => {
                return self.maintenance.queued.push((request, who, reply));
            }
            ObjectQuery::Pending => Answer::Pending(self.pending()),
            ObjectQuery::Settle(settlement) => self.settle(settlement),
        };
        self.answers.push((reply, answer));
    }

    /// Returns the outcome of a transaction. If this server has never seen the transaction, it
    /// records a refusal, so the caller can rely on the transaction never committing here.
    fn outcome(&mut self, id: TransactionId) -> Answer {
        let running = || wire::failed(Code::Running, "the transaction is in progress");
        if self.awaiting.contains_key(&id) {
            return running();
        }
        if let Some(coordinator) = self.server.coordinator_of(id) {
            let node = self.names().remove(&coordinator);
            let text =
                "the transaction is prepared here, and only its coordinator knows the outcome";
            return Answer::Failure(pb::Failure {
                node: node.unwrap_or_default(),
                ..wire::failure(Code::Forgotten, text)
            });
        }
        // Check this first. If this server was a participant in the transaction, the participant
        // record takes precedence over any coordinator record.
        if let Some(version) = self.log.participated(id) {
            return Answer::Committed(version);
        }
        match self.server.commit_state(id, &self.log) {
            CommitState::Ended(Outcome::Refused(refusal)) => {
                self.log.refuse(id);
                wire::failed(Code::Nothing, refusal.to_string())
            }
            // Omit the results of `add` steps. They are object values, which only the client that
            // submitted the transaction may see.
            CommitState::Ended(Outcome::Committed(version, _)) => Answer::Committed(version),
            CommitState::Ended(outcome) => self.outcome_out(outcome),
            CommitState::Running => running(),
            CommitState::Unknown => {
                self.log.refuse(id);
                self.input(Input::Withdraw(id));
                let text = "this object server has not committed such a transaction";
                wire::failed(Code::Nothing, text)
            }
        }
    }

    /// Aborts a transaction unless it is already decided. If the transaction was still waiting for
    /// connections to other object servers, its clients receive an error with `code` and `why`.
    fn withdraw(&mut self, id: TransactionId, code: Code, why: &str) {
        self.input(Input::Withdraw(id));
        if self.awaiting.remove(&id).is_some() {
            self.fail_clients(id, code, why);
        }
    }

    /// Passes a transaction to the state machine once all of its object servers are connected.
    fn begin(&mut self, run: Submission) {
        let Some(handle) = self.handle.upgrade() else {
            return;
        };
        if self.awaiting.contains_key(&run.id) {
            return;
        }
        let mut parts = BTreeMap::new();
        let mut absent = Vec::new();
        for (node, part) in &run.parts {
            match handle.server_named(node) {
                Some(server) if parts.insert(server, Arc::clone(part)).is_some() => {
                    let text = format!(
                        "'{node}' and another name refer to the same object server: use only one \
                     of the names"
                    );
                    self.input(Input::Withdraw(run.id));
                    return self.fail_clients(run.id, Code::Invalid, &text);
                }
                Some(_) => {}
                None => absent.push(node.clone()),
            }
        }
        // Wait for unreachable servers only if the transaction is new. The outcome of a known
        // transaction can be reported without them.
        if !absent.is_empty() && self.server.commit_state(run.id, &self.log) == CommitState::Unknown
        {
            if self.awaiting.len() >= Limits::default().pending_max {
                self.input(Input::Withdraw(run.id));
                return self.fail_clients(run.id, Code::TooMany, &Refusal::TooMany.to_string());
            }
            let _calling = handle.dial_for(run.id, absent.clone(), run.until);
            let awaiting = StalledTransaction {
                run,
                absent,
                _calling,
            };
            self.awaiting.insert(awaiting.run.id, awaiting);
            return;
        }
        let left = run.until.duration_since(tokio::time::Instant::now());
        self.input(Input::Run(Request {
            id: run.id,
            parts,
            is_impatient: run.is_impatient,
            needs_confirmation: run.needs_confirmation,
        }));
        if self.server.is_running(run.id) {
            self.alarm(left, TxnTimer::Expire(run.id));
        }
    }

    fn alarm(&mut self, after: Duration, alarm: TxnTimer) {
        self.alarms.push(Reverse((Instant::now() + after, alarm)));
    }

    /// Handles all timers that have expired.
    fn ring(&mut self) {
        if self.broken.is_some() {
            return;
        }
        let now = Instant::now();
        while let Some(Reverse((at, alarm))) = self.alarms.peek().copied()
            && at <= now
        {
            self.alarms.pop();
            match alarm {
                TxnTimer::Remind(reminder, pause) => {
                    if self.server.remind(reminder, &mut self.effects) {
                        let pause = (2 * pause).min(REMIND_MAX);
                        self.alarm(pause, TxnTimer::Remind(reminder, pause));
                    }
                }
                TxnTimer::Expire(id) if self.server.is_running(id) => self.expire(id),
                TxnTimer::Expire(_) => {}
                TxnTimer::Unconfirmed(id, attempt) => self.input(Input::Unconfirmed(id, attempt)),
                TxnTimer::Unread(token) => {
                    if let Some(reply) = self.reads.remove(&token) {
                        let text =
                            "the read timed out: a transaction has locked one of the objects";
                        reply.fail(Code::Withdrawn, text);
                        self.input(Input::Unread(token));
                    }
                }
            }
        }
    }

    /// Aborts a transaction that has timed out, and reports any unresponsive servers to its
    /// clients.
    fn expire(&mut self, id: TransactionId) {
        let names = self.names();
        let silent = self.server.silent(id).into_iter();
        let silent = silent.filter_map(|server| names.get(&server).map(|name| format!("'{name}'")));
        let silent = silent.collect::<Vec<_>>().join(", ");
        self.input(Input::Withdraw(id));
        if silent.is_empty() {
            return;
        }
        let text = format!("the transaction timed out: {silent} did not answer");
        let answer = wire::failed(Code::Unavailable, text);
        for reply in self.clients.remove(&id).unwrap_or_default() {
            self.answers.push((reply, answer.clone()));
        }
    }

    /// Makes all retransmission timers expire now and resets their backoff. Called when an object
    /// server reconnects.
    fn hurry(&mut self) {
        let now = Instant::now();
        let alarms = std::mem::take(&mut self.alarms).into_iter();
        let hurried = alarms.map(|Reverse((at, alarm))| match alarm {
            TxnTimer::Remind(reminder, _) => Reverse((now, TxnTimer::Remind(reminder, REMIND))),
            TxnTimer::Expire(_) | TxnTimer::Unread(_) | TxnTimer::Unconfirmed(..) => {
                Reverse((at, alarm))
            }
        });
        self.alarms = hurried.collect();
    }

    /// Sends the messages and responses that were waiting for the batch to reach the disk.
    fn carry_out(&mut self) {
        let Some(handle) = self.handle.upgrade() else {
            return;
        };
        let mut spoken = PendingFlush::default();
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::Send { to, message } => {
                    let said = wire::message_out((handle.id, to), &message);
                    spoken.extend(handle.queue_for_peer(to, said));
                }
                // Skip the confirmation request if a later input in the same batch has already
                // decided the transaction.
                Effect::AskClient {
                    transaction,
                    attempt,
                } if self.server.awaits_confirmation(transaction) != Some(attempt) => {}
                Effect::AskClient {
                    transaction,
                    attempt,
                } => {
                    let answer = self.ask_client(transaction, attempt);
                    let replies = self.clients.remove(&transaction).into_iter().flatten();
                    spoken.extend(replies.map(|reply| reply.put(answer.clone())));
                }
                Effect::Tell {
                    transaction,
                    outcome,
                } => {
                    #[cfg(feature = "metrics")]
                    crate::telemetry::count_transaction(&outcome);
                    let answer = self.outcome_out(outcome);
                    let replies = self.clients.remove(&transaction).into_iter().flatten();
                    spoken.extend(replies.map(|reply| reply.put(answer.clone())));
                }
                Effect::Values {
                    token,
                    seen,
                    last_deletion,
                } => {
                    if let Some(reply) = self.reads.remove(&token) {
                        let answer = read_out(seen, last_deletion, &handle.addresses.names());
                        spoken.extend([reply.put(answer)]);
                    }
                }
                Effect::Remind(reminder) => self.alarm(REMIND, TxnTimer::Remind(reminder, REMIND)),
            }
        }
        let answers = self.answers.drain(..);
        spoken.extend(answers.map(|(reply, answer)| reply.put(answer)));
        drop(spoken);
        for job in self.log.take_jobs() {
            self.start_job(job);
        }
        handle.note_pending(self.server.pending_count());
    }

    fn outcome_out(&self, outcome: Outcome) -> Answer {
        match outcome {
            Outcome::Committed(version, sums) if sums.is_empty() => Answer::Committed(version),
            Outcome::Committed(version, sums) => {
                let values = wire::values_out(&sums, &self.names()).values;
                Answer::Sums(pb::Sums { version, values })
            }
            Outcome::Read(seen) => Answer::Values(wire::values_out(&seen, &self.names())),
            Outcome::Refused(refusal) => {
                let mut failure = wire::refusal_out(&refusal);
                if let Ok(server) = wire::server_id_in(&failure.home) {
                    failure.node = self.names().remove(&server).unwrap_or_default();
                }
                Answer::Failure(failure)
            }
            Outcome::Forgotten => {
                let text =
                    "the transaction is too old: this object server no longer knows its outcome";
                Answer::Failure(pb::Failure {
                    // The server's current time, which lets the client correct its timestamps.
                    number: stamp_now().as_nanos(),
                    ..wire::failure(Code::Forgotten, text)
                })
            }
        }
    }
}

/// Converts the result of a read into the response for the client.
fn read_out(
    seen: Result<Vec<rm_txn::Seen>, Refusal>,
    last_deletion: rm_txn::Version,
    names: &BTreeMap<ServerId, String>,
) -> Answer {
    match seen {
        Ok(seen) => Answer::Values(pb::Values {
            last_deletion: Some(last_deletion),
            ..wire::values_out(&seen, names)
        }),
        Err(why) => wire::failed(Code::Invalid, why.to_string()),
    }
}
