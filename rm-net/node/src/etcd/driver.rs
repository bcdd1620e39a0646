//! The driver of coordination: it brings the pure machine what happens at etcd, and does there what the machine says.
//!
//! One task, and one *session* with one endpoint at a time: connect, read everything, watch from there on. Any
//! failure ends the session, and the next endpoint is tried. So there is one way to recover from whatever happened.
//!
//! # Invariants
//!
//! * Each command of the machine is answered: by etcd, or as unknown when its session ends.
//! * The machine is told of a session only when the watch stands, and of its end before the next one begins.
//! * Time is read from the [`BootClock`], after what is handed in has arrived, and before what is asked is sent.
//!
//! Its end: when the handle is dropped, or the node has left, or can be no member ([`State::problem`] says why).

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use rm_core::coordination::{Answer, Beat, Coordination, Record, RecordState, Refusal};
use rm_core::session::lease::LeaseTerms;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::client::{EtcdClient, EtcdConnection};
use super::compaction::Compaction;
use super::config::EtcdConfig;
use super::state::State;
use crate::data_dir::MemberDir;
use crate::error::etcd::CoordinatorError;
use crate::sys::clock::BootClock;

mod session;

use self::session::{EtcdSession, OpenedSession, open};

const LOG_TARGET: &str = "rm_net::etcd::driver";

/// Requests of the node's that wait for the driver.
const REQUESTS_MAX: usize = 16;
/// The longest that anything at etcd may take.
const PATIENCE_MAX: Duration = Duration::from_secs(5);
/// The longest pause between two rounds over the endpoints.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The shortest lease of etcd's under which records are cleaned up.
const CLEAN_UP_MIN: Duration = Duration::from_secs(60);

/// The record with which a node registers.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "made by the caller")]
pub struct NodeRecord {
    /// Its configured name.
    pub name: Vec<u8>,
    /// The address at which others reach it.
    pub address: String,
    /// Its share of the resources, beside the others'.
    pub weight: u32,
    /// The lease it is configured with.
    pub lease: LeaseTerms,
}

/// A node's membership by way of etcd.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct EtcdCoordinator;

impl EtcdCoordinator {
    /// Starts to register the node, and to keep it a member for as long as the handle lives. It does not wait for etcd: the
    /// state says how far it is.
    ///
    /// # Errors
    /// Where the node cannot be registered like that.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start(
        config: EtcdConfig,
        node: NodeRecord,
    ) -> Result<(EtcdHandle, watch::Receiver<State>), CoordinatorError> {
        Self::start_in(None, config, node)
    }

    /// Like [`start`](Self::start), for a node that may have a data directory.
    pub(crate) fn start_in(
        dir: Option<&MemberDir>,
        config: EtcdConfig,
        node: NodeRecord,
    ) -> Result<(EtcdHandle, watch::Receiver<State>), CoordinatorError> {
        let length = node.lease.length();
        if !length.subsec_nanos().is_multiple_of(1_000_000) {
            return Err(CoordinatorError::LeaseGrain(length));
        }
        let record = Record {
            address: node.address.clone(),
            weight: node.weight,
            lease: node.lease,
            state: RecordState::Full,
        };
        let clock = BootClock::new();
        let run = getrandom::u64().map_err(|error| CoordinatorError::Unreachable {
            endpoint: "this machine".into(),
            what: format!("it gives no random numbers: {error}"),
        })?;
        let mut machine = Coordination::new(clock.now(), &node.name, run, record)?
            .above_epoch(dir.map_or(0, |dir| dir.standalone_epoch));
        if let Some(remembered) = dir.and_then(|dir| dir.remembered) {
            machine = machine.remembering(remembered);
        }
        let (state, states) = watch::channel(State {
            address: node.address,
            ..State::default()
        });
        let (requests, inbox) = mpsc::channel(REQUESTS_MAX);
        let member = node.lease.member_length();
        let patience = (member / 2).min(PATIENCE_MAX);
        let driver = EtcdDriver {
            core: Core {
                clock,
                machine,
                state,
                connected: false,
                problem: None,
                patience,
                compaction: Compaction::default(),
            },
            client: EtcdClient::new(config, patience),
            inbox,
            pause_max: (member / 4).min(PAUSE_MAX),
            clean_up: CLEAN_UP_MIN.max(4 * member),
            lease: None,
        };
        tokio::spawn(driver.run());
        let handle = EtcdHandle {
            requests,
            states: states.clone(),
            member,
        };
        Ok((handle, states))
    }
}

/// The outcome of a departure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "there is no third")]
pub enum Departure {
    /// No view has this node any more.
    Told,
    /// Nobody could be told: the others find out by its silence.
    Untold,
}

/// A node's say in its membership. When the last clone is dropped, heartbeats end, and the others find out by the silence.
///
/// All its futures may be dropped at any time: what was asked is asked then, or not.
#[derive(Clone, Debug)]
pub struct EtcdHandle {
    requests: mpsc::Sender<DriverRequest>,
    states: watch::Receiver<State>,
    member: Duration,
}

impl EtcdHandle {
    /// Go, in good order: stay a member, but be the root of nothing. The view says when.
    pub async fn drain(&self) {
        self.ask(DriverRequest::Drain).await;
    }

    /// Go now. Membership is given up before anybody is told. It waits until no view has this node, for up to `M`.
    pub async fn leave(&self) -> Departure {
        self.ask(DriverRequest::Leave).await;
        let mut states = self.states.clone();
        let left = timeout(self.member, states.wait_for(|state| state.has_left)).await;
        match left {
            Ok(Ok(_)) => Departure::Told,
            Ok(Err(_)) | Err(_) => Departure::Untold,
        }
    }

    /// Have a new epoch with the same members: for numbers that run out.
    pub async fn new_epoch(&self) {
        self.ask(DriverRequest::NewEpoch).await;
    }

    /// The process behind that registration is dead, by proof such as the exclusive lock of its data directory.
    pub async fn proof_of_death(&self, reg: u64) {
        self.ask(DriverRequest::Dead(reg)).await;
    }

    /// Bid for resources with that weight from now on.
    ///
    /// # Errors
    /// Where it is out of bounds.
    pub async fn set_weight(&self, weight: u32) -> Result<(), CoordinatorError> {
        if !(1..=rm_core::view::WEIGHT_MAX).contains(&weight) {
            return Err(rm_core::coordination::BadRecord::Weight(weight).into());
        }
        self.ask(DriverRequest::Weight(weight)).await;
        Ok(())
    }

    async fn ask(&self, ask: DriverRequest) {
        // A driver that has ended has nothing to do any more.
        let _ = self.requests.send(ask).await;
    }
}

#[derive(Debug)]
enum DriverRequest {
    Dead(u64),
    Drain,
    Leave,
    NewEpoch,
    Weight(u32),
}

/// The request that an answer belongs to.
#[derive(Clone, Copy, Debug)]
enum RequestTag {
    Register,
    Heartbeat(Beat),
    Propose,
}

/// The machine, and who is told of it.
struct Core {
    clock: BootClock,
    machine: Coordination,
    state: watch::Sender<State>,
    connected: bool,
    problem: Option<Arc<CoordinatorError>>,
    patience: Duration,
    compaction: Compaction,
}

impl Core {
    fn on_ask(&mut self, ask: DriverRequest) {
        let now = self.clock.now();
        match ask {
            DriverRequest::Dead(reg) => self.machine.on_proof_of_death(now, reg),
            DriverRequest::Drain => self.machine.drain(now),
            DriverRequest::Leave => self.machine.leave(now),
            DriverRequest::NewEpoch => self.machine.request_epoch(now),
            // It was checked.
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

    /// Returns whether it is the member that does what one of them has to do.
    fn is_first(&self) -> bool {
        let view = self.machine.view();
        let first = view.and_then(|view| view.members().first());
        first.is_some_and(|member| Some(member.reg) == self.machine.reg())
    }

    fn is_over(&self) -> bool {
        self.machine.has_left() || self.machine.is_refused_for_good()
    }

    fn publish(&mut self) {
        let reset = self.machine.reset_wait().filter(|_| self.problem.is_none());
        let reset = reset.map(|wait| Refusal::Reset { wait });
        let refusal = self.machine.refusal().cloned().or(reset);
        let problem = match refusal {
            Some(refusal) => Some(Arc::new(CoordinatorError::Refused(refusal))),
            None => self.problem.clone(),
        };
        let machine = &self.machine;
        let connected = self.connected;
        self.state.send_if_modified(|state| {
            let epoch = state.view.as_ref().map(|view| view.epoch());
            let has_new_view = machine.view().map(rm_core::view::View::epoch) != epoch;
            let is_refused = |problem: &Option<Arc<CoordinatorError>>| {
                matches!(problem.as_deref(), Some(CoordinatorError::Refused(_)))
            };
            if let Some(why) = problem.as_ref().filter(|_| is_refused(&problem))
                && !is_refused(&state.problem)
            {
                tracing::error!(target: LOG_TARGET, %why, "no member of the cluster");
            }
            let text = |problem: &Option<Arc<CoordinatorError>>| {
                problem.as_ref().map(|problem| problem.to_string())
            };
            let is_same = !has_new_view
                && state.good_until == machine.good_until()
                && state.connected == connected
                && state.reg == machine.reg()
                && state.has_left == machine.has_left()
                && state.waits_for == machine.waits_for()
                && text(&state.problem) == text(&problem);
            if is_same {
                return false;
            }
            if has_new_view {
                // Without the origin, the view equals the copy that arrives from other members.
                state.view = (machine.view()).map(|view| Arc::new(view.clone().with_origin(None)));
                state.seen = machine.seen_view();
                let founding = state.view.iter().find(|view| view.is_founding());
                state.founding = founding.or(state.founding.as_ref()).cloned();
            }
            state.good_until = machine.good_until();
            state.connected = connected;
            state.reg = machine.reg();
            state.has_left = machine.has_left();
            state.waits_for = machine.waits_for();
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
    /// After this etcd deletes the record of a node that is gone.
    clean_up: Duration,
    /// etcd's lease on the record.
    lease: Option<i64>,
}

impl EtcdDriver {
    async fn run(mut self) {
        let mut failures = 0;
        loop {
            let connecting = open(&mut self.client, self.lease, self.clean_up);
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
                    // One that ends at once is no better than none.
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
            if attend(&mut self.core, &mut self.inbox, pause)
                .await
                .is_none()
            {
                break;
            }
        }
        self.core.connected = false;
        self.core.publish();
    }

    /// The time to wait after so many failures: not at all in the first round over the endpoints, then longer and longer.
    fn pause(&self, failures: u32) -> Duration {
        let rounds = failures / self.client.count();
        if rounds == 0 {
            return Duration::ZERO;
        }
        let pause = Duration::from_millis(10) * 2_u32.saturating_pow(rounds.min(16));
        pause.min(self.pause_max)
    }

    /// One session. It ends well when there is nothing more to do, else with what failed.
    async fn serve(&mut self, opened: OpenedSession) -> Result<(), CoordinatorError> {
        let now = self.core.clock.now();
        self.core.machine.on_connected(now);
        self.core.machine.on_store(now, opened.mirror.snapshot());
        self.core.connected = true;
        let mut session = EtcdSession {
            connection: opened.connection,
            lease: opened.lease,
            mirror: opened.mirror,
            tasks: JoinSet::new(),
            tickets: BTreeMap::new(),
            counter: 0,
            echo: None,
        };
        let outcome = session
            .go_on(
                &mut self.core,
                &mut self.inbox,
                opened.watch,
                self.clean_up / 3,
            )
            .await;
        // What is under way may be done or not.
        for ticket in session.tickets.into_values() {
            self.core.on_answer(ticket, Answer::Unknown);
        }
        self.core.machine.on_disconnected(self.core.clock.now());
        self.core.connected = false;
        self.core.publish();
        outcome
    }

    /// The node is no member any more, or never will be: nothing of it stays at etcd.
    async fn end(&mut self, connection: &EtcdConnection) {
        if let Some(lease) = self.lease.take()
            && let Err(error) = connection.revoke(lease).await
        {
            tracing::info!(target: LOG_TARGET, %error, "etcd will delete the record of this node by itself");
        }
    }
}

/// Does what the node asks for while something else is under way. `None`: the handle is gone.
async fn attend<T>(
    core: &mut Core,
    inbox: &mut mpsc::Receiver<DriverRequest>,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    loop {
        tokio::select! {
            done = &mut work => return Some(done),
            ask = inbox.recv() => core.on_ask(ask?),
        }
    }
}
