//! The driver of the coordination state machine. It passes etcd events to the state machine and
//! executes the machine's commands against etcd.
//!
//! The driver is a single task that has one *session* with one endpoint at a time. A session
//! connects, reads all keys, and then watches for changes from that revision. A failure of the
//! endpoint ends the session, and the driver tries the next endpoint. If a heartbeat succeeds over a
//! new connection while the session's own writes are stalled, the next session uses that connection.
//!
//! # Invariants
//!
//! * Every command from the state machine gets a result. It is either etcd's response, or "unknown"
//!   if the session ends first.
//! * The state machine learns of a session only after the watch is established. It learns that the
//!   session has ended before the next session begins.
//! * The [`BootClock`] is read after an input has arrived and before a request is sent.
//!
//! The driver stops when the handle is dropped, when the node has left the cluster, or when the
//! node is permanently refused membership. In the last case, [`State::problem`] has the reason.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use rm_core::handover::report::PromiseMessage;
use rm_core::lease::LeaseTerms;
use rm_core::view::{RootId, View};
use rm_protocol::coordination::{Answer, Beat, Coordination, Probation, Record};
use rm_protocol::session::packet::Body;
use tokio::sync::{broadcast, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

use super::client::EtcdConnection;
use super::compaction::Compaction;
use super::config::EtcdConfig;
use super::detour::DetourQueue;
use super::dialer::EtcdClient;
use super::state::State;
use super::value;
use crate::data_dir::{IfEmpty, MemberDir};
use crate::error::etcd::CoordinatorError;
use crate::sys::clock::BootClock;
use crate::sys::executor::spawn_urgent;
use crate::sys::task::TaskSet;

mod refusals;
mod session;
mod traffic;

use self::refusals::log_refusal;
use self::session::{EtcdSession, OpenedSession, open};
pub(crate) use self::traffic::MemberTraffic;

const LOG_TARGET: &str = "rm_net::etcd::driver";

/// Maximum number of messages that can be queued between the node and the driver, in each
/// direction.
const REQUESTS_MAX: usize = 256;
/// Upper bound on the timeout for etcd requests.
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// Maximum pause between two rounds of connection attempts over all endpoints.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Minimum TTL of the etcd lease that is attached to a node's record. When the node stops and the
/// lease expires, etcd deletes the record.
const CLEAN_UP_MIN: Duration = Duration::from_secs(60);

/// The information that a node publishes when it registers with the cluster.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "constructed by the caller")]
pub struct NodeRecord {
    /// The node's configured name.
    pub name: Vec<u8>,
    /// The address at which other nodes reach this node.
    pub address: String,
    /// The node's share of the resources, relative to the weights of the other members.
    pub weight: u32,
    /// The node's configured lease.
    pub lease: LeaseTerms,
}

/// The entry point for managing a node's cluster membership through etcd.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct EtcdCoordinator;

impl EtcdCoordinator {
    /// Starts registering the node, and maintains its membership for as long as the handle exists.
    ///
    /// This function does not wait for etcd. Use the returned receiver to follow the progress.
    ///
    /// # Errors
    ///
    /// Fails if `node` is invalid, for example if its lease is not a whole number of milliseconds,
    /// or if the operating system provides no random numbers.
    ///
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime.
    pub fn start(
        config: EtcdConfig,
        node: NodeRecord,
    ) -> Result<(EtcdHandle, watch::Receiver<State>), CoordinatorError> {
        Self::start_in(None, IfEmpty::Grant, 0, None, config, node)
    }

    /// Like [`start`](Self::start), for a node that may have a data directory. A node that passes
    /// `former_members` must answer [`State::former_members`] and [`State::unreached`].
    pub(crate) fn start_in(
        dir: Option<&MemberDir>,
        if_empty: IfEmpty,
        min_epoch: u32,
        former_members: Option<Vec<String>>,
        config: EtcdConfig,
        node: NodeRecord,
    ) -> Result<(EtcdHandle, watch::Receiver<State>), CoordinatorError> {
        value::check_lease(node.lease)?;
        if config.wants_promises && dir.is_none() {
            return Err(CoordinatorError::PromisesNeedDataDir);
        }

        let record = Record {
            weight: node.weight,
            wants_promises: config.wants_promises,
            ..Record::new(node.address.clone(), node.lease)
        };
        let clock = BootClock::new();
        let run = getrandom::u64().map_err(|error| CoordinatorError::Unreachable {
            endpoint: "this machine".into(),
            what: format!("cannot get random numbers: {error}"),
        })?;

        let used_epoch = dir.map_or(0, |dir| dir.standalone_epoch);
        let mut machine = Coordination::new(clock.now(), &node.name, run, record)?
            .above_epoch(used_epoch.max(min_epoch.saturating_sub(1)));
        if let Some(remembered) = dir.and_then(|dir| dir.remembered) {
            machine = machine.remembering(remembered);
        }
        if let Some(recorded) = former_members {
            machine = machine.asking_former_members(recorded).checking_addresses();
        }
        match if_empty {
            IfEmpty::Wait => machine = machine.wait_if_empty(),
            IfEmpty::Grant | IfEmpty::Local => {}
        }

        let (state, states) = watch::channel(State {
            address: node.address,
            ..State::default()
        });
        let (requests, inbox) = mpsc::channel(REQUESTS_MAX);
        let traffic = broadcast::Sender::new(REQUESTS_MAX);

        let member = node.lease.member_length();
        let timeout = (member / 2).min(REQUEST_TIMEOUT_MAX);
        let driver = EtcdDriver {
            core: Core {
                clock,
                machine,
                state,
                connected: false,
                problem: None,
                probations: Vec::new(),
                timeout,
                compaction: Compaction::default(),
                detours: DetourQueue::default(),
                traffic: traffic.clone(),
            },
            client: EtcdClient::new(config, timeout),
            inbox,
            pause_max: (member / 4).min(PAUSE_MAX),
            clean_up: CLEAN_UP_MIN.max(4 * member),
            lease: None,
            replacement: None,
        };
        spawn_urgent(driver.run());

        let handle = EtcdHandle {
            requests,
            states: states.clone(),
            traffic,
            member,
        };
        Ok((handle, states))
    }
}

/// The outcome of leaving the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "there are only two outcomes")]
pub enum Departure {
    /// The node's removal from the cluster view was confirmed.
    Told,
    /// The departure was not confirmed. The other members will detect it when the node's heartbeats
    /// stop.
    Untold,
}

/// A handle for controlling a node's membership.
///
/// When the last clone is dropped, the node stops sending heartbeats, and the other members
/// eventually remove it.
///
/// All futures returned by this handle can be dropped at any time. In that case, the request may or
/// may not have been submitted.
#[derive(Clone, Debug)]
pub struct EtcdHandle {
    requests: mpsc::Sender<DriverRequest>,
    states: watch::Receiver<State>,
    traffic: broadcast::Sender<(u64, MemberTraffic)>,
    member: Duration,
}

impl EtcdHandle {
    /// Starts a drain. The node remains a member, but hands over all resources for which it is the
    /// root (the responsible server). The view shows when this has taken effect.
    pub async fn drain(&self) {
        self.ask(DriverRequest::Drain).await;
    }

    /// Leaves the cluster immediately.
    ///
    /// The node gives up its membership before it notifies etcd. The call then waits until the node
    /// has been removed from the view, for at most the membership lease (`M`).
    pub async fn leave(&self) -> Departure {
        self.ask(DriverRequest::Leave).await;
        let mut states = self.states.clone();
        let left = timeout(self.member, states.wait_for(|state| state.has_left)).await;
        match left {
            Ok(Ok(_)) => Departure::Told,
            Ok(Err(_)) | Err(_) => Departure::Untold,
        }
    }

    /// Requests a new epoch with the same members. Use this when the current epoch is running out
    /// of numbers, such as fencing tokens.
    pub async fn new_epoch(&self) {
        self.ask(DriverRequest::NewEpoch).await;
    }

    /// Reports that the process with the registration `reg` has ended. The caller must have proof,
    /// such as the exclusive lock on that process's data directory.
    pub async fn proof_of_death(&self, reg: u64) {
        self.ask(DriverRequest::Dead(reg)).await;
    }

    /// Reports the views with which the [`State::former_members`] have answered.
    pub(crate) async fn on_former_members(&self, answers: Vec<Arc<View>>) {
        self.ask(DriverRequest::FormerMembers(answers)).await;
    }

    /// Reports that one of the [`State::unreached`] candidates has answered.
    pub(crate) async fn on_reached(&self, reg: u64) {
        self.ask(DriverRequest::Reached(reg)).await;
    }

    /// Reports that another machine has opened a session with the registration `reg`. Returns
    /// `false` if the driver's queue is full.
    pub(crate) fn on_contacted(&self, reg: u64) -> bool {
        let request = DriverRequest::Contacted(reg);
        self.requests.try_send(request).is_ok()
    }

    /// Sets the node's weight, which determines its share of the resources.
    ///
    /// # Errors
    ///
    /// Fails if the weight is out of range.
    pub async fn set_weight(&self, weight: u32) -> Result<(), CoordinatorError> {
        if !(1..=rm_core::view::WEIGHT_MAX).contains(&weight) {
            return Err(rm_protocol::coordination::BadRecord::Weight(weight).into());
        }
        self.ask(DriverRequest::Weight(weight)).await;
        Ok(())
    }

    async fn ask(&self, ask: DriverRequest) {
        // If the driver has stopped, the request no longer matters.
        let _ = self.requests.send(ask).await;
    }
}

#[derive(Debug)]
enum DriverRequest {
    Contacted(u64),
    Dead(u64),
    /// A message from the first registration to the second.
    Detour(u64, u64, Box<Body>),
    Drain,
    FormerMembers(Vec<Arc<View>>),
    Leave,
    NewEpoch,
    Promise(RootId, PromiseMessage),
    Reached(u64),
    Weight(u32),
}

/// Identifies the request that a response belongs to.
#[derive(Clone, Copy, Debug)]
enum RequestTag {
    Register,
    Heartbeat(Beat),
    Propose,
}

/// The coordination state machine and the channel that publishes its state.
struct Core {
    clock: BootClock,
    machine: Coordination,
    state: watch::Sender<State>,
    connected: bool,
    problem: Option<Arc<CoordinatorError>>,
    /// The probations that have been logged and are still in effect.
    probations: Vec<Probation>,
    timeout: Duration,
    compaction: Compaction,
    detours: DetourQueue,
    traffic: broadcast::Sender<(u64, MemberTraffic)>,
}

impl Core {
    fn on_ask(&mut self, ask: DriverRequest) {
        let now = self.clock.now();
        match ask {
            DriverRequest::Contacted(reg) => self.machine.on_contacted(reg),
            DriverRequest::Dead(reg) => self.machine.on_proof_of_death(now, reg),
            DriverRequest::Detour(from, to, body) => {
                if self.connected && self.machine.reg() == Some(from) {
                    self.detours.push(from, to, *body);
                }
            }
            DriverRequest::Promise(from, message) => {
                if let Some(promise) = self.machine.on_promise_message(now, from, message) {
                    self.pass_to_lender(MemberTraffic::Promise(from, promise));
                }
            }
            DriverRequest::Drain => self.machine.drain(now),
            DriverRequest::FormerMembers(answers) => self.machine.on_former_members(now, &answers),
            DriverRequest::Leave => self.machine.leave(now),
            DriverRequest::NewEpoch => self.machine.request_epoch(now),
            DriverRequest::Reached(reg) => self.machine.on_reached(reg),
            // `EtcdHandle::set_weight` has already validated the weight.
            DriverRequest::Weight(weight) => drop(self.machine.set_weight(now, weight)),
        }

        self.publish();
    }

    fn on_answer(&mut self, ticket: RequestTag, answer: Answer) {
        let now = self.clock.now();
        match ticket {
            RequestTag::Register => self.machine.on_registered(now, answer),
            RequestTag::Heartbeat(beat) => self.machine.on_heartbeat(now, beat, answer),
            RequestTag::Propose => self.machine.on_proposed(now, answer),
        }
    }

    fn on_problem(&mut self, error: CoordinatorError) {
        let text = error.to_string();
        if self.problem.as_ref().map(|known| known.to_string()) != Some(text) {
            tracing::warn!(target: LOG_TARGET, %error, "no session with etcd");
        }
        self.problem = Some(Arc::new(error));
        self.publish();
    }

    /// Returns `true` if this node is the first member in the view. The first member performs
    /// cluster-wide housekeeping, such as compacting etcd's history.
    fn is_first(&self) -> bool {
        let view = self.machine.view();
        let first = view.and_then(|view| view.members().first());
        first.is_some_and(|member| Some(member.reg) == self.machine.reg())
    }

    fn is_over(&self) -> bool {
        self.machine.has_left() || self.machine.is_refused_permanently()
    }

    fn publish(&mut self) {
        self.log_probations();
        let problem = match self.refusal() {
            Some(refusal) => Some(Arc::new(CoordinatorError::Refused(refusal))),
            None => self.problem.clone(),
        };

        let machine = &self.machine;
        let connected = self.connected;
        let unreached = machine.unreached(self.clock.now());
        self.state.send_if_modified(|state| {
            let epoch = state.view.as_ref().map(|view| view.epoch());
            let has_new_view = machine.view().map(View::epoch) != epoch;
            log_refusal(problem.as_deref(), state.problem.as_deref());
            let text = |problem: &Option<Arc<CoordinatorError>>| {
                problem.as_ref().map(|problem| problem.to_string())
            };

            let is_same = !has_new_view
                && state.good_until == machine.good_until()
                && state.connected == connected
                && state.reg == machine.reg()
                && state.has_left == machine.has_left()
                && state.waits_for == machine.waits_for()
                && state.former_members.iter().eq(machine.former_members())
                && state.unreached == unreached
                && text(&state.problem) == text(&problem);
            if is_same {
                return false;
            }

            if has_new_view {
                // Clear the field that only etcd stores, so that the view compares equal to the
                // copies that other members send.
                let shared = |view: &View| view.clone().with_promises(false);
                state.view = machine.view().map(shared).map(Arc::new);
                let has_promises = machine.view().is_some_and(View::has_promises);
                if std::mem::replace(&mut state.has_promises, has_promises) != has_promises {
                    tracing::info!(target: LOG_TARGET, in_effect = has_promises, "member promises changed");
                }
                state.seen = machine.seen_view();
                let founding = state.view.iter().find(|view| view.is_founding());
                state.founding = founding.or(state.founding.as_ref()).cloned();
            }

            state.good_until = machine.good_until();
            state.connected = connected;
            state.reg = machine.reg();
            state.has_left = machine.has_left();
            state.waits_for = machine.waits_for();
            state.former_members = machine.former_members().cloned().collect();
            state.unreached = unreached;
            state.problem = problem;
            true
        });
    }
}

struct EtcdDriver {
    core: Core,
    client: EtcdClient,
    inbox: mpsc::Receiver<DriverRequest>,
    pause_max: Duration,
    /// The TTL after which etcd deletes the record of a node that has stopped renewing it.
    clean_up: Duration,
    /// The ID of the etcd lease to which this node's record is attached.
    lease: Option<i64>,
    /// The connection that has overtaken the previous session.
    replacement: Option<EtcdConnection>,
}

impl EtcdDriver {
    async fn run(mut self) {
        let mut failures = 0;
        loop {
            let replacement = self.replacement.take();
            let connecting = open(&mut self.client, replacement, self.lease, self.clean_up);
            let Some(opened) = attend(&mut self.core, &mut self.inbox, connecting).await else {
                break;
            };

            let error = match opened {
                Ok(opened) => {
                    self.lease = Some(opened.lease);
                    let connection = opened.connection.clone();
                    let began = Instant::now();
                    let Err(error) = self.serve(opened).await else {
                        self.end(&connection).await;
                        break;
                    };
                    // Reset the backoff only after a session that lasted for a while.
                    if began.elapsed() > 2 * self.pause_max {
                        failures = 0;
                    }
                    error
                }
                Err(error) => error,
            };

            self.core.on_problem(error);
            failures += 1;
            let pause = sleep(self.pause(failures));
            let Some(()) = attend(&mut self.core, &mut self.inbox, pause).await else {
                break;
            };
        }

        self.core.connected = false;
        self.core.publish();
    }

    /// Returns the delay after `failures` consecutive failures. There is no delay during the first
    /// round over the endpoints. After that, the delay grows exponentially.
    fn pause(&self, failures: u32) -> Duration {
        let rounds = failures / self.client.count();
        if rounds == 0 {
            return Duration::ZERO;
        }
        let pause = Duration::from_millis(10) * 2_u32.saturating_pow(rounds.min(16));
        pause.min(self.pause_max)
    }

    /// Runs one session. Returns `Ok` when the driver has no more work, or the error that ended the
    /// session.
    async fn serve(&mut self, opened: OpenedSession) -> Result<(), CoordinatorError> {
        // Report the connection first, which resets the known revision. The snapshot of a restored
        // etcd would otherwise be ignored as outdated.
        let now = self.core.clock.now();
        self.core.machine.on_connected(now);
        self.core.machine.on_store(now, opened.mirror.snapshot());
        self.core.connected = true;
        self.core.detours = DetourQueue::default();

        let keep_alive_every = self.clean_up / 3;
        let mut session = EtcdSession {
            connection: opened.connection,
            lease: opened.lease,
            mirror: opened.mirror,
            tasks: TaskSet::default(),
            tickets: BTreeMap::new(),
            counter: 0,
            sent_before_answer: 0,
            keep_alive_at: Instant::now() + keep_alive_every,
            echo: None,
            client: self.client.clone(),
            unanswered_since: None,
            hedge: TaskSet::default(),
            replacement: None,
        };
        let (core, inbox) = (&mut self.core, &mut self.inbox);
        let served = session.go_on(core, inbox, opened.watch, keep_alive_every);
        let outcome = served.await;

        // Record the last revision before reconnecting, so that an older copy of etcd is detected.
        self.client.on_snapshot(session.mirror.snapshot());
        self.replacement = session.replacement;

        // Transactions that are still in flight may or may not have been executed.
        for ticket in session.tickets.into_values() {
            self.core.on_answer(ticket, Answer::Unknown);
        }
        self.core.machine.on_disconnected(self.core.clock.now());
        self.core.connected = false;
        self.core.publish();
        outcome
    }

    /// Revokes the etcd lease, which deletes this node's record. Called when the node has left the
    /// cluster or can never join it.
    async fn end(&mut self, connection: &EtcdConnection) {
        if let Some(lease) = self.lease.take()
            && let Err(error) = connection.revoke(lease).await
        {
            tracing::info!(target: LOG_TARGET, %error, "cannot revoke the etcd lease: etcd will delete this node's record when the \
             lease expires");
        }
    }
}

/// Handles the node's requests and renews promises while waiting for `work`. Returns `None` if all
/// handles have been dropped.
async fn attend<T>(
    core: &mut Core,
    inbox: &mut mpsc::Receiver<DriverRequest>,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    loop {
        core.request_promises();
        let next_request = core.machine.next_promise_request().since(core.clock.now());
        tokio::select! {
            done = &mut work => return Some(done),
            () = sleep(next_request.min(PAUSE_MAX)) => {}
            ask = inbox.recv() => core.on_ask(ask?),
        }
    }
}
