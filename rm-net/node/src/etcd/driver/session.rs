//! A session with one etcd endpoint, including its watch stream and its in-flight transactions.

use std::collections::BTreeMap;
use std::time::Duration;

use rm_core::time::Time;
use rm_protocol::coordination::{Answer, Beat, Command, Transaction};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Streaming;

use super::{Core, DriverRequest, LOG_TARGET, RequestTag};
use crate::data_dir::first_epoch;
use crate::error::etcd::CoordinatorError;
use crate::etcd::client::{EtcdConnection, stall_limit};
use crate::etcd::compaction::{Compacted, QUOTA_DEFAULT, compact};
use crate::etcd::dialer::EtcdClient;
use crate::etcd::generated::WatchResponse;
use crate::etcd::mirror::Mirror;
use crate::sys::task::TaskSet;

/// The lease ID of a key that never expires.
const NO_LEASE: i64 = 0;

/// The result of a background task that the etcd session spawned.
pub(super) enum TaskOutcome {
    Answer(u64, Result<Answer, CoordinatorError>),
    KeptAlive(Result<bool, CoordinatorError>),
    Compacted(Result<Compacted, CoordinatorError>),
    DetourWritten(Result<(), CoordinatorError>),
}

/// A heartbeat that has succeeded over a new connection.
pub(super) struct HedgedBeat {
    beat: Beat,
    answer: Answer,
    connection: EtcdConnection,
}

/// A session that is connected and has established its watch.
pub(super) struct OpenedSession {
    pub(super) connection: EtcdConnection,
    pub(super) lease: i64,
    pub(super) mirror: Mirror,
    pub(super) watch: Streaming<WatchResponse>,
}

pub(super) async fn open(
    client: &mut EtcdClient,
    connection: Option<EtcdConnection>,
    lease: Option<i64>,
    clean_up: Duration,
) -> Result<OpenedSession, CoordinatorError> {
    let connection = match connection {
        Some(connection) => connection,
        None => client.connect().await?,
    };
    let lease = match lease {
        Some(lease) if connection.keep_alive(lease).await? => lease,
        Some(_) | None => connection.grant(clean_up).await?,
    };
    let read = connection.read().await?;
    let mirror = Mirror::read(connection.keys(), &read)?;
    let watch = connection.watch(mirror.snapshot().revision + 1).await?;
    Ok(OpenedSession {
        connection,
        lease,
        mirror,
        watch,
    })
}

/// The state of one session with etcd.
pub(super) struct EtcdSession {
    pub(super) connection: EtcdConnection,
    pub(super) lease: i64,
    pub(super) mirror: Mirror,
    pub(super) tasks: TaskSet<TaskOutcome>,
    pub(super) tickets: BTreeMap<u64, RequestTag>,
    pub(super) counter: u64,
    /// The number of the latest write that had been sent when etcd last answered a write.
    pub(super) sent_before_answer: u64,
    /// The time at which the etcd lease is next renewed.
    pub(super) keep_alive_at: Instant,
    /// A revision that the watch must deliver, and the deadline for delivering it.
    pub(super) echo: Option<(u64, Time)>,
    pub(super) client: EtcdClient,
    /// The time of the first heartbeat since etcd last answered a write.
    pub(super) unanswered_since: Option<Time>,
    /// The task that repeats a heartbeat over new connections, while this one is stalled.
    pub(super) hedge: TaskSet<Option<HedgedBeat>>,
    /// The connection for the next session, if one has answered sooner than this session's.
    pub(super) replacement: Option<EtcdConnection>,
}

impl EtcdSession {
    pub(super) async fn go_on(
        &mut self,
        core: &mut Core,
        inbox: &mut mpsc::Receiver<DriverRequest>,
        mut watch: Streaming<WatchResponse>,
        keep_alive_every: Duration,
    ) -> Result<(), CoordinatorError> {
        loop {
            self.work(core);
            core.publish();
            if core.is_over() {
                return Ok(());
            }

            let now = core.clock.now();
            let echo_by = self.echo.map_or(Time::MAX, |(_, by)| by);
            if now >= echo_by {
                let what = "the watch delivers no events although writes succeed";
                return Err(self.connection.broken(what));
            }

            // The timer clock may stop while the machine is suspended. Timers therefore only wake
            // the task, and the boot clock decides what is due.
            let machine = &core.machine;
            let sends_at = machine
                .next_promise_request()
                .min(core.detours.next_write());
            let tick = machine.next_tick().min(sends_at).min(echo_by).since(now);

            tokio::select! {
                ask = inbox.recv() => match ask {
                    Some(ask) => core.on_ask(ask),
                    None => return Ok(()),
                },
                Some(task) = self.tasks.join_next() => {
                    let outcome = task.map_err(|error| self.connection.broken(error.to_string()))?;
                    self.on_outcome(core, outcome)?;
                }
                Some(hedged) = self.hedge.join_next() => {
                    if let Ok(Some(HedgedBeat { beat, answer, connection })) = hedged {
                        core.on_answer(RequestTag::Heartbeat(beat), answer);
                        self.replacement = Some(connection);
                        let what = "it answers no writes, although another connection does";
                        return Err(self.connection.broken(what));
                    }
                }
                news = watch.message() => self.on_watch_response(core, news)?,
                () = sleep(tick.min(keep_alive_every)) => {}
                () = sleep_until(self.keep_alive_at) => {
                    self.keep_alive_at = Instant::now() + keep_alive_every;
                    let (connection, lease) = (self.connection.clone(), self.lease);
                    self.tasks
                        .spawn(async move { TaskOutcome::KeptAlive(connection.keep_alive(lease).await) });
                    self.compact(core);
                }
            }
        }
    }

    /// Executes all pending commands of the state machine, and sends the messages that are due.
    fn work(&mut self, core: &mut Core) {
        while let Some(command) = core.machine.poll(core.clock.now(), first_epoch()) {
            let (ticket, transaction) = match command {
                Command::Register(it) => (RequestTag::Register, it),
                Command::Heartbeat(beat, it) => (RequestTag::Heartbeat(beat), it),
                Command::Propose(it) => (RequestTag::Propose, it),
            };

            // etcd must not delete the record of a member that keeps running on promises.
            let uses_promises = core.machine.uses_promises();
            let lease = if uses_promises { NO_LEASE } else { self.lease };
            if let RequestTag::Heartbeat(beat) = ticket {
                self.hedge_if_stalled(core, beat, &transaction, lease);
            }
            self.send(ticket, transaction, lease);
        }

        core.request_promises();
        if let Some((from, batch)) = core.detours.take(core.clock.now()) {
            let (connection, lease) = (self.connection.clone(), self.lease);
            let key = connection.keys().detour(from);
            self.tasks.spawn(async move {
                TaskOutcome::DetourWritten(connection.write(vec![(key, batch, lease)]).await)
            });
        }
    }

    /// Also sends the heartbeat over new connections, if this connection has stopped answering.
    ///
    /// A heartbeat may be executed any number of times. If all of etcd is slow, an earlier write is
    /// answered first, and the session continues.
    fn hedge_if_stalled(&mut self, core: &Core, beat: Beat, transaction: &Transaction, lease: i64) {
        let now = core.clock.now();
        let silence = now.since(*self.unanswered_since.get_or_insert(now));
        if silence < stall_limit(core.timeout) || self.hedge.count() > 0 {
            return;
        }

        // Another etcd cluster, or a restored copy, must not extend the membership.
        self.client.on_snapshot(self.mirror.snapshot());
        let (client, transaction) = (self.client.clone(), transaction.clone());
        self.hedge.spawn(async move {
            let transaction = &transaction;
            let write = |connection: EtcdConnection| async move {
                let answer = connection.transact(transaction, lease).await.ok()?;
                Some(HedgedBeat {
                    beat,
                    answer,
                    connection,
                })
            };
            client.first_to_answer(write).await
        });
    }

    /// Starts compacting etcd's history if a compaction is due and this member is responsible for
    /// compactions.
    fn compact(&mut self, core: &mut Core) {
        let revision = self.mirror.snapshot().revision;
        let due = core.compaction.due(core.clock.now(), revision);
        if let Some(revision) = due.filter(|_| core.is_first()) {
            let connection = self.connection.clone();
            self.tasks.spawn(async move {
                TaskOutcome::Compacted(compact(&connection, revision, QUOTA_DEFAULT).await)
            });
        }
    }

    fn send(&mut self, ticket: RequestTag, transaction: Transaction, lease: i64) {
        self.counter += 1;
        let id = self.counter;
        self.tickets.insert(id, ticket);
        let connection = self.connection.clone();
        self.tasks.spawn(async move {
            TaskOutcome::Answer(id, connection.transact(&transaction, lease).await)
        });
    }

    fn on_outcome(
        &mut self,
        core: &mut Core,
        outcome: TaskOutcome,
    ) -> Result<(), CoordinatorError> {
        match outcome {
            // etcd has answered another write since this one was sent, so the endpoint works.
            TaskOutcome::Answer(id, Err(error)) if id <= self.sent_before_answer => {
                tracing::debug!(target: LOG_TARGET, %error, "a write to etcd was lost or too slow");
                if let Some(ticket) = self.tickets.remove(&id) {
                    core.on_answer(ticket, Answer::Unknown);
                }
                Ok(())
            }
            TaskOutcome::Answer(id, answer) => {
                let answer = answer?;
                self.sent_before_answer = self.counter;
                self.unanswered_since = None;
                self.hedge = TaskSet::default();
                let Some(ticket) = self.tickets.remove(&id) else {
                    return Ok(());
                };
                core.on_answer(ticket, answer);
                // A write got a response, so the endpoint is working.
                core.problem = None;
                if let Answer::Done { revision } = answer
                    && self.mirror.snapshot().revision < revision
                {
                    let by = core.clock.now().after(core.timeout);
                    self.echo.get_or_insert((revision, by));
                }
                Ok(())
            }
            TaskOutcome::KeptAlive(Ok(true)) => Ok(()),
            // The next session creates a new lease.
            TaskOutcome::KeptAlive(Ok(false)) => {
                Err(self.connection.broken("the etcd lease no longer exists"))
            }
            TaskOutcome::KeptAlive(Err(error)) => {
                // A renewal fails during an election. Heartbeats show whether the endpoint works.
                tracing::debug!(target: LOG_TARGET, %error, "cannot renew the etcd lease");
                self.keep_alive_at = Instant::now() + core.timeout;
                Ok(())
            }
            TaskOutcome::DetourWritten(outcome) => {
                // Failure is harmless, because the lender retransmits its messages.
                tracing::debug!(target: LOG_TARGET, ?outcome, "sent messages to other members through etcd");
                core.detours.on_written();
                Ok(())
            }
            TaskOutcome::Compacted(Err(CoordinatorError::Permission { what, .. })) => {
                tracing::warn!(target: LOG_TARGET, what, "etcd does not let this user compact its history: etcd fills up unless it runs with --auto-compaction-retention=1h");
                Ok(())
            }
            TaskOutcome::Compacted(Ok(Compacted::SharedHistory { quota_percent })) => {
                tracing::warn!(target: LOG_TARGET, quota_percent, "etcd is half full, so all history that is older than an hour was compacted, including that of other applications");
                Ok(())
            }
            TaskOutcome::Compacted(outcome) => {
                // Failure is harmless. etcd may have compacted the revision already, and the next
                // compaction includes this one.
                tracing::debug!(target: LOG_TARGET, ?outcome, "requested compaction of etcd's history");
                Ok(())
            }
        }
    }

    fn on_watch_response(
        &mut self,
        core: &mut Core,
        news: Result<Option<WatchResponse>, tonic::Status>,
    ) -> Result<(), CoordinatorError> {
        let news = news.map_err(|status| self.connection.fail(&status))?;
        let Some(news) = news else {
            return Err(self.connection.broken("etcd closed the watch"));
        };
        if news.canceled {
            // The cause is a compaction, a lost leader or a missing permission. The next session
            // reads all keys again.
            return Err(self.connection.broken(format!(
                "etcd canceled the watch: {} (compacted at {})",
                news.cancel_reason, news.compact_revision
            )));
        }

        // Publish each revision. A later view in the same response would hide the founding view.
        let now = core.clock.now();
        self.mirror.apply(&news, |snapshot| {
            core.machine.on_store(now, snapshot);
            core.publish();
        })?;
        core.receive_detours(&self.connection.keys(), &news);

        let revision = self.mirror.snapshot().revision;
        if self.echo.is_some_and(|(awaited, _)| awaited <= revision) {
            self.echo = None;
        }
        Ok(())
    }
}
