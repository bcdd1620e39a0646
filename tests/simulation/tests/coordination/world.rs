//! The simulated cluster: the nodes, their clocks and the injected faults.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rm_core::lease::{DRIFT_PER_MILLE, LeaseTerms};
use rm_core::testing::random::Random;
use rm_core::time::Time;
use rm_core::view::View;
use rm_protocol::coordination::{
    Answer, Beat, Command, Coordination, Record, RecordKey, Remembered, Transaction,
};
use rm_simulation::coordinator::{Coordinator, Delivery, Network};

mod admission;
mod availability;
mod cold_start;
mod data_loss;
mod lease_change;
mod promises;

pub(crate) use self::data_loss::Loss;

const LEASE: Duration = Duration::from_secs(15);
const M: Duration = Duration::from_secs(4);
/// The time at which fault injection stops.
const FAULTS_UNTIL: Duration = Duration::from_secs(80);
/// How long the cluster may take to recover after the last fault. This is enough time to evict a
/// member and admit a new one, with one second between epochs.
const HEALED_AFTER: Duration = Duration::from_secs(40);
const EVENTS_MAX: u32 = 400_000;
const FIRST_EPOCH: u32 = 3_000_000;

const CALM: Network = Network {
    delay: Duration::from_millis(5),
    delay_rare: Duration::from_millis(40),
    rare_percent: 5,
    lost_percent: 0,
    patience: Duration::from_secs(2),
};

fn address(index: usize) -> String {
    format!("10.0.0.{index}:7600")
}

fn ensure(holds: bool, otherwise: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| otherwise.into())
}

/// A fault or operator command that the simulation can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    CleanUp,
    Cut,
    /// Cuts off most nodes from the coordinator together.
    CutGroup,
    /// Delays the messages from one node to another.
    CutLink,
    Disconnect,
    Drain,
    Kill,
    Leave,
    NewEpoch,
    Outage,
    Pause,
    /// Restarts a node, possibly with proof of death and with another setting for promises.
    Restart,
    Slow,
    Weight,
}

impl Fault {
    pub(crate) const ALL: [Self; 11] = [
        Self::CleanUp,
        Self::Cut,
        Self::Disconnect,
        Self::Drain,
        Self::Kill,
        Self::Leave,
        Self::NewEpoch,
        Self::Outage,
        Self::Pause,
        Self::Slow,
        Self::Weight,
    ];
}

#[derive(Clone, Debug)]
enum Ticket {
    Register(u32),
    Beat(u32, Beat),
    Propose(u32),
}

/// A simulated node, with its clock and, while it runs, its state machine.
struct Node {
    machine: Option<Coordination>,
    /// A number that distinguishes restarts of the node. Responses to requests from before a
    /// restart are dropped.
    process: u32,
    offset: u64,
    rate_per_mille: u64,
    paused_until: Time,
    /// The messages that arrived while the node was paused.
    inbox: VecDeque<Delivery<Ticket>>,
    leaves: bool,
    /// The contents of the node's data directory.
    directory: Option<Remembered>,
    wants_promises: bool,
    /// The registration of the node's previous process.
    predecessor: Option<u64>,
    setup: admission::Setup,
    /// The process's latest registration that another machine has contacted, and the time of that.
    contact: Option<(u64, Time)>,
    /// The time at which the latest heartbeat succeeded.
    beat_at: Time,
}

impl Node {
    fn clock(&self, now: Time) -> Time {
        let nanos = u128::from(now.as_nanos()) * u128::from(self.rate_per_mille) / 1_000;
        Time::from_nanos(self.offset + u64::try_from(nanos).expect("a short run"))
    }

    /// Returns the true time at which the node's clock shows `local`.
    fn true_time(&self, local: Time) -> Time {
        if local == Time::MAX {
            return Time::MAX;
        }
        let nanos = u128::from(local.as_nanos().saturating_sub(self.offset)) * 1_000;
        let nanos = nanos.div_ceil(u128::from(self.rate_per_mille));
        Time::from_nanos(u64::try_from(nanos).expect("a short run"))
    }
}

pub(crate) struct World {
    random: Random,
    now: Time,
    nodes: Vec<Node>,
    coordinator: Coordinator<Ticket>,
    last_view: Option<View>,
    views: u32,
    next_fault: Time,
    /// The end time of each active fault, such as a partition, an outage or a slow network.
    repair_at: Vec<(Time, Fault, usize)>,
    events: u32,
    /// The lease duration with which nodes start.
    lease: Duration,
    /// The time on the wall clocks, in minutes since 2020.
    minute: u32,
    /// Whether nodes start with `wait_if_empty`.
    waits_if_empty: bool,
    /// For each lease duration, the time until which a client's lease may be valid.
    lent_until: BTreeMap<Duration, Time>,
    /// Set when the coordinator has lost data.
    lost: Option<data_loss::LostCluster>,
    /// The network between the nodes.
    links: promises::Links,
    admission: admission::Admission,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        Self::configured(seed, false)
    }

    fn configured(seed: u64, wants_promises: bool) -> Self {
        let mut random = Random::new(seed);
        let count = 2 + usize::try_from(random.below(4)).expect("small");
        let coordinator = Coordinator::new(count, CALM, random.fork());
        let extreme = random.percent(50);
        let nodes = (0..count).map(|_| {
            let off = if extreme {
                2 * DRIFT_PER_MILLE * random.below(2)
            } else {
                random.below(2 * DRIFT_PER_MILLE + 1)
            };
            Node {
                machine: None,
                process: 0,
                offset: random.below(1 << 50),
                rate_per_mille: 1_000 - DRIFT_PER_MILLE + off,
                paused_until: Time::ZERO,
                inbox: VecDeque::new(),
                leaves: false,
                directory: None,
                wants_promises,
                predecessor: None,
                setup: admission::Setup::Healthy,
                contact: None,
                beat_at: Time::ZERO,
            }
        });
        let nodes = nodes.collect();
        let mut world = Self {
            random,
            now: Time::ZERO.after(Duration::from_secs(1)),
            nodes,
            coordinator,
            last_view: None,
            views: 0,
            next_fault: Time::ZERO,
            repair_at: Vec::new(),
            events: 0,
            lease: LEASE,
            minute: FIRST_EPOCH,
            waits_if_empty: false,
            lent_until: BTreeMap::new(),
            lost: None,
            links: promises::Links::default(),
            admission: admission::Admission::default(),
        };
        for node in 0..count {
            world.start(node);
        }
        world
    }

    pub(crate) const fn views(&self) -> u32 {
        self.views
    }

    /// Runs the simulation while injecting `faults`.
    pub(crate) fn run(&mut self, faults: &[Fault]) -> Result<(), String> {
        self.next_fault = self.now.after(Duration::from_secs(6));
        self.go_on(Time::ZERO.after(FAULTS_UNTIL), faults)
    }

    /// Ends all faults, lets the cluster recover, and checks that every running node is a member
    /// and has the current view.
    pub(crate) fn heal(&mut self) -> Result<(), String> {
        for (_, fault, node) in std::mem::take(&mut self.repair_at) {
            self.repair(fault, node);
        }
        for node in 0..self.nodes.len() {
            self.nodes[node].paused_until = self.nodes[node].paused_until.min(self.now);
            if self.nodes[node].machine.is_none() && !self.nodes[node].leaves {
                self.start(node);
            }
        }
        self.go_on(self.now.after(HEALED_AFTER), &[])?;
        self.check_all_members_healthy()
    }

    /// Takes the coordinator offline for long enough that members may be suspended, and checks that
    /// the view is unchanged afterward.
    pub(crate) fn outage(&mut self) -> Result<(), String> {
        self.go_on(self.now.after(3 * M), &[])?;
        self.check_all_members_healthy()?;
        let before = self.last_view.clone();
        self.coordinator.begin_outage();
        let duration = Duration::from_millis(500 + self.random.below(20_000));
        for node in 0..self.nodes.len() {
            if self.random.percent(50) {
                self.coordinator.disconnect(self.now, node);
            }
        }
        let until = self.now.after(duration);
        self.go_on(until, &[])?;
        self.coordinator.end_outage();
        self.go_on(self.now.after(3 * M), &[])?;
        self.check_all_members_healthy()?;
        if self.last_view != before {
            return Err(format!("{before:?} became {:?}", self.last_view));
        }
        Ok(())
    }

    fn check_all_members_healthy(&self) -> Result<(), String> {
        let view = self.last_view.as_ref().ok_or("there is no view")?;
        let mut regs = Vec::new();
        for (index, node) in self.nodes.iter().enumerate() {
            let Some(machine) = node.machine.as_ref().filter(|it| !it.has_left()) else {
                continue;
            };
            if self.is_kept_out(index, view) {
                continue;
            }
            let is_good = machine.good_until() > Some(node.clock(self.now));
            if !is_good || machine.view() != Some(view) {
                let clock = node.clock(self.now);
                return Err(format!(
                    "at {clock} node {index} is not a healthy member of {view}: {machine:?}"
                ));
            }
            regs.extend(machine.reg());
        }
        let mut members: Vec<_> = view.members().iter().map(|it| it.reg).collect();
        members.sort_unstable();
        regs.sort_unstable();
        // Allow a stale view if all nodes are gone, because no node is left to remove the last
        // member.
        if !regs.is_empty() && members != regs {
            return Err(format!("{view} does not match the running nodes {regs:?}"));
        }
        Ok(())
    }

    fn pass(&mut self, duration: Duration) -> Result<(), String> {
        self.go_on(self.now.after(duration), &[])
    }

    fn go_on(&mut self, until: Time, faults: &[Fault]) -> Result<(), String> {
        loop {
            self.events += 1;
            if self.events > EVENTS_MAX {
                return Err("the simulation exceeded its event limit".into());
            }
            let (due, node) = self.next_due();
            let incoming = self.coordinator.next_at().unwrap_or(Time::MAX);
            let repair = self.repair_at.iter().map(|it| it.0).min();
            let repair = repair.unwrap_or(Time::MAX);
            let fault = if faults.is_empty() {
                Time::MAX
            } else {
                self.next_fault
            };
            let message = self.links.next_at();
            let next = due.min(incoming).min(repair).min(fault).min(message);
            if next > until {
                self.now = until;
                return Ok(());
            }
            self.now = self.now.max(next);
            if next == fault {
                self.fault(faults);
            } else if next == repair {
                self.repair_next();
            } else if next == message {
                self.deliver_promise_message();
            } else if next == incoming {
                if let Some((client, delivery)) = self.coordinator.step() {
                    self.nodes[client].inbox.push_back(delivery);
                    self.work(client);
                }
            } else {
                self.work(node);
            }
            self.ask_former_members();
            self.check()?;
        }
    }

    /// Returns the time of the next node event and the index of that node.
    fn next_due(&self) -> (Time, usize) {
        let due = |node: &Node| {
            let tick = node
                .machine
                .as_ref()
                .map(|it| it.next_tick().min(it.next_promise_request()));
            let tick = node.true_time(tick.unwrap_or(Time::MAX));
            let at = if node.inbox.is_empty() {
                tick
            } else {
                self.now
            };
            at.max(node.paused_until)
        };
        let all = self.nodes.iter().enumerate();
        all.map(|(index, node)| (due(node), index))
            .min()
            .expect("nodes")
    }

    /// Lets a node process its inbox and submit any commands that are due.
    fn work(&mut self, index: usize) {
        let now = self.now;
        let node = &mut self.nodes[index];
        if now < node.paused_until {
            return;
        }
        let local = node.clock(now);
        let inbox = std::mem::take(&mut node.inbox);
        let Some(machine) = &mut node.machine else {
            return;
        };
        for delivery in inbox {
            match delivery {
                Delivery::Answer(Ticket::Register(process), it) if process == node.process => {
                    machine.on_registered(local, it);
                }
                Delivery::Answer(Ticket::Beat(process, beat), it) if process == node.process => {
                    machine.on_heartbeat(local, beat, it);
                    if let Answer::Done { .. } = it {
                        node.beat_at = now;
                    }
                }
                Delivery::Answer(Ticket::Propose(process), it) if process == node.process => {
                    machine.on_proposed(local, it);
                }
                Delivery::Answer(..) => {}
                Delivery::Connected => machine.on_connected(local),
                Delivery::Disconnected => {
                    machine.on_disconnected(local);
                    self.coordinator.connect(now, index);
                }
                Delivery::Store(snapshot) => machine.on_store(local, &snapshot),
            }
        }
        node.directory = machine.seen_view().map(Remembered::View).or(node.directory);
        let process = node.process;
        while let Some(command) = machine.poll(local, self.minute) {
            let (ticket, transaction): (_, Transaction) = match command {
                Command::Register(it) => (Ticket::Register(process), it),
                Command::Heartbeat(beat, it) => (Ticket::Beat(process, beat), it),
                Command::Propose(it) => (Ticket::Propose(process), it),
            };
            self.coordinator.submit(now, index, ticket, transaction);
        }
        self.request_promises(index);
        if self.connect_to_others(index) {
            self.work(index);
        }
    }

    fn check(&mut self) -> Result<(), String> {
        if self.lost.is_some() {
            return self.check_after_loss();
        }
        self.check_former_leases()?;
        let stored = self.coordinator.store().snapshot().view.as_ref();
        let view = stored.map(|stored| &stored.value);
        if view != self.last_view.as_ref() {
            let epoch = view.map_or(0, View::epoch);
            let expected = match &self.last_view {
                Some(last) => last.epoch() + 1,
                None => FIRST_EPOCH,
            };
            if epoch != expected {
                return Err(format!("the epoch is {epoch}, expected {expected}"));
            }
            view.map_or(Ok(()), |view| self.check_admission(view))?;
            self.views += 1;
            self.last_view = view.cloned();
        }
        for (index, node) in self.nodes.iter().enumerate() {
            let Some(machine) = &node.machine else {
                continue;
            };
            let is_good = machine.good_until() > Some(node.clock(self.now));
            let (reg, is_member) = (machine.reg(), |reg| {
                view.is_some_and(|view| view.members().iter().any(|it| it.reg == reg))
            });
            if is_good && !reg.is_some_and(is_member) {
                let view = view.map(View::to_string);
                return Err(format!(
                    "at {} node {index} believes that {reg:?} is in {view:?}",
                    self.now
                ));
            }
        }
        Ok(())
    }

    fn kill(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.predecessor = node.machine.take().and_then(|machine| machine.reg());
        self.coordinator.forget(index);
    }

    /// Starts or restarts the node's process.
    fn start(&mut self, index: usize) {
        let terms = LeaseTerms::new(self.lease).expect("a lease");
        let record = Record {
            wants_promises: self.nodes[index].wants_promises,
            ..Record::new(self.choose_setup(index), terms)
        };
        let run = self.random.next_u64();
        let addresses = (0..self.nodes.len()).map(address).collect();
        let node = &mut self.nodes[index];
        let (now, name) = (node.clock(self.now), format!("n{index}"));
        node.process += 1;
        node.contact = None;
        node.inbox.clear();
        let machine = Coordination::new(now, name.as_bytes(), run, record).expect("a record");
        let mut machine = machine
            .asking_former_members(addresses)
            .checking_addresses();
        if self.waits_if_empty {
            machine = machine.wait_if_empty();
        }
        node.machine = Some(match node.directory {
            Some(remembered) => machine.remembering(remembered),
            None => machine,
        });
        self.coordinator.connect(self.now, index);
    }

    fn fault(&mut self, faults: &[Fault]) {
        let gap = self.random.below(6_000);
        self.next_fault = self.now.after(Duration::from_millis(gap));
        let which = self.random.below(faults.len() as u64);
        let fault = faults[usize::try_from(which).expect("small")];
        let index = self.random.below(self.nodes.len() as u64);
        let index = usize::try_from(index).expect("small");
        let duration = Duration::from_millis(self.random.below(12_000));
        let until = self.now.after(duration);
        let now = self.nodes[index].clock(self.now);
        match fault {
            Fault::CleanUp => self.clean_up(),
            Fault::Cut => {
                self.coordinator.cut(index);
                self.repair_at.push((until, fault, index));
            }
            Fault::CutGroup => self.cut_group(until.after(duration)),
            Fault::CutLink => self.cut_link(index, until),
            Fault::Restart => self.restart_with_random_setting(index),
            Fault::Disconnect => self.coordinator.disconnect(self.now, index),
            Fault::Kill => {
                self.kill(index);
                self.repair_at.push((until, fault, index));
            }
            Fault::Outage => {
                self.coordinator.begin_outage();
                self.repair_at.push((until, fault, index));
            }
            Fault::Pause => {
                let node = &mut self.nodes[index];
                node.paused_until = node.paused_until.max(until);
            }
            Fault::Slow => {
                self.coordinator.set_network(Network {
                    delay_rare: Duration::from_secs(9),
                    rare_percent: 40,
                    lost_percent: 10,
                    patience: Duration::from_secs(6),
                    ..CALM
                });
                self.repair_at.push((until, fault, index));
            }
            Fault::Drain | Fault::Leave | Fault::NewEpoch | Fault::Weight => {
                self.command(fault, index, now);
            }
        }
    }

    /// Sends an operator command to a node. A paused node does not receive the command.
    fn command(&mut self, fault: Fault, index: usize, now: Time) {
        let weight = 1 + u32::try_from(self.random.below(16)).expect("small");
        let node = &mut self.nodes[index];
        let Some(machine) = &mut node.machine else {
            return;
        };
        if self.now < node.paused_until {
            return;
        }
        match fault {
            Fault::Drain => machine.drain(now),
            Fault::Leave if index > 0 => {
                node.leaves = true;
                machine.leave(now);
            }
            Fault::NewEpoch => machine.request_epoch(now),
            Fault::Weight => machine.set_weight(now, weight).expect("a weight"),
            _ => {}
        }
        self.work(index);
    }

    /// Deletes a random record from the coordinator's store, as if the record's lease had expired
    /// early.
    fn clean_up(&mut self) {
        let records = &self.coordinator.store().snapshot().records;
        let which = self.random.below(records.len() as u64);
        let which = usize::try_from(which).expect("small");
        let key: Option<RecordKey> = records.keys().nth(which).cloned();
        if let Some(key) = key {
            self.coordinator.store_mut().clean_up(&key);
            self.coordinator.news(self.now);
        }
    }

    fn repair_next(&mut self) {
        let due = self.repair_at.iter().position(|it| it.0 <= self.now);
        if let Some(due) = due {
            let (_, fault, node) = self.repair_at.swap_remove(due);
            self.repair(fault, node);
        }
    }

    fn repair(&mut self, fault: Fault, node: usize) {
        match fault {
            Fault::Cut => self.coordinator.repair(self.now, node),
            Fault::Kill if self.nodes[node].machine.is_none() => self.start(node),
            Fault::Outage => self.coordinator.end_outage(),
            Fault::Slow => self.coordinator.set_network(CALM),
            _ => {}
        }
    }
}
