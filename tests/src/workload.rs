//! A simulator that measures the cost of lending policies. Clients follow a fixed plan of
//! read-write lock operations, using the production owners in simulated time.
//!
//! Each message takes exactly one *delay* of [`DELAY`] ticks. Nothing else takes time except as the
//! plan specifies. The tree has two levels. Each client runs its jobs sequentially: it waits until
//! the next job is due, acquires the lock, holds it, and releases it. A run is therefore determined
//! by its workload and policy, so policies can be compared directly. With debug assertions enabled,
//! every owner checks its invariants after every input.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rm_core::id::{
    Boot, Class, Incarnation, LoanId, NodeId, Order, PeerId, ResourceKey, Stamp, Token,
};
use rm_core::message::Message;
use rm_core::owner::effect::{Effect, Effects};
use rm_core::owner::{Owner, Request, Settings};
use rm_core::policy::{Decisions, Policy};
use rm_core::resource::ResourceType;
use rm_core::testing::random::Random;
use rm_core::time::Time;
use rm_rwlock::credit::{RwCredit, RwLockType};

/// The number of ticks that a message takes.
pub const DELAY: u64 = 1_000;

/// The node that initially owns all credit of every lock. Clients run on the other nodes.
const ROOT: usize = 0;

/// One use of one lock.
#[derive(Clone, Copy, Debug)]
struct Job {
    /// The earliest tick at which the job starts. It also waits for the client's previous job.
    due: u64,
    lock: usize,
    ask: RwCredit,
    /// The number of ticks for which the lock is held.
    hold: u64,
}

/// A plan of which clients use which locks at what times.
#[derive(Clone, Debug)]
pub struct Workload {
    /// A human-readable name.
    pub name: &'static str,
    locks: usize,
    /// The jobs of the client at node 1, 2, and so on.
    clients: Vec<VecDeque<Job>>,
}

impl Workload {
    /// Returns the number of locks that only one client uses, first to read and later to write.
    #[must_use]
    pub fn private_locks_read_first(&self) -> u64 {
        let is_read_first = |&lock: &usize| {
            let uses = |jobs: &&VecDeque<Job>| jobs.iter().any(|job| job.lock == lock);
            let [jobs] = self.clients.iter().filter(uses).collect::<Vec<_>>()[..] else {
                return false;
            };
            let mut asks = jobs.iter().filter(|job| job.lock == lock);
            let first_write = asks.position(|job| job.ask.shares == rm_rwlock::credit::SHARES);
            first_write.is_some_and(|position| position > 0)
        };
        (0..self.locks).filter(is_read_first).count() as u64
    }
}

/// The cost of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cost {
    /// The number of requests, all of which were granted.
    pub acquires: u64,
    /// The number of messages between owners.
    pub messages: u64,
    /// The total number of ticks between requests and their grants.
    pub waited: u64,
    /// The number of requests that were granted immediately from the cache.
    pub cached: u64,
    /// How often the policy made each kind of decision.
    pub decisions: Decisions,
}

impl Cost {
    /// Returns the mean number of messages per acquire.
    #[must_use]
    pub fn messages_each(&self) -> f64 {
        self.messages as f64 / self.acquires as f64
    }

    /// Returns the mean wait per acquire, in one-way message delays.
    #[must_use]
    pub fn mean_wait(&self) -> f64 {
        self.waited as f64 / (self.acquires * DELAY) as f64
    }
}

/// Returns the name and value of each policy to compare, starting with the non-adaptive ones.
#[must_use]
pub const fn policies() -> [(&'static str, Policy); 4] {
    [
        ("Exact", Policy::Exact),
        ("Slice(16)", Policy::slice(16)),
        ("Max", Policy::Max),
        ("Adaptive(16)", Policy::adaptive(16)),
    ]
}

/// Generates the workloads from a seed.
#[must_use]
pub fn workloads(seed: u64) -> Vec<Workload> {
    let mut random = Random::new(seed);
    vec![
        private(&mut random),
        read_mostly(&mut random),
        ping_pong(),
        busy_ping_pong(&mut random),
        migrating(&mut random),
        phases(&mut random),
        mixed(&mut random),
        random_access(&mut random),
    ]
}

const LOCK: RwLockType = RwLockType::with_shares(rm_rwlock::credit::SHARES);
const NODES: usize = 8;
const JOBS: usize = 400;

/// Builds a workload in which each of 8 nodes has 4 private locks, and 30 % of uses are writes.
fn private(random: &mut Random) -> Workload {
    let clients = by_node(NODES, |node| {
        every(2, JOBS, |_, due| Job {
            lock: node * 4 + random.index(4),
            ask: read_or_write(random, 30),
            due: due + jitter(random),
            hold: DELAY / 2,
        })
    });
    Workload {
        name: "private",
        locks: NODES * 4,
        clients,
    }
}

/// Builds a workload in which 8 nodes share one lock, and 1 % of uses are writes.
fn read_mostly(random: &mut Random) -> Workload {
    let clients = by_node(NODES, |_| {
        every(8, JOBS, |_, due| Job {
            lock: 0,
            ask: read_or_write(random, 1),
            due: due + jitter(random),
            hold: DELAY / 2,
        })
    });
    Workload {
        name: "read-mostly shared",
        locks: 1,
        clients,
    }
}

/// Builds a workload in which two nodes write alternately, and each releases long before the
/// other's request.
fn ping_pong() -> Workload {
    let clients = by_node(2, |node| {
        every(40, JOBS, |_, due| Job {
            lock: 0,
            ask: LOCK.write(),
            due: due + node as u64 * 20 * DELAY,
            hold: DELAY,
        })
    });
    Workload {
        name: "ping-pong",
        locks: 1,
        clients,
    }
}

/// Builds a workload in which two nodes write continuously, with short pauses.
fn busy_ping_pong(random: &mut Random) -> Workload {
    let clients = by_node(2, |_| {
        every(3, JOBS, |_, due| Job {
            lock: 0,
            ask: LOCK.write(),
            due: due + jitter(random),
            hold: DELAY,
        })
    });
    Workload {
        name: "ping-pong, busy",
        locks: 1,
        clients,
    }
}

/// Builds a workload in which 4 nodes take turns using one lock 40 times each, and 30 % of uses are
/// writes.
fn migrating(random: &mut Random) -> Workload {
    const STAY: u64 = 40;
    let clients = by_node(4, |node| {
        every(3, JOBS, |index, _| {
            let (round, within) = (index / STAY, index % STAY);
            Job {
                lock: 0,
                ask: read_or_write(random, 30),
                due: ((round * 4 + node as u64) * STAY + within) * 3 * DELAY + jitter(random),
                hold: DELAY / 2,
            }
        })
    });
    Workload {
        name: "migrating",
        locks: 1,
        clients,
    }
}

/// Builds a workload with repeating phases. Two nodes write alternately 20 times each, and then one
/// of them writes 60 times without contention.
fn phases(random: &mut Random) -> Workload {
    const TURNS: u64 = 20;
    const ALONE: u64 = 60;
    /// The interval between a node's writes under contention. Without contention, it is a tenth of
    /// this.
    const TURN: u64 = 40 * DELAY;
    let phase = TURNS * TURN + ALONE * TURN / 10;
    let jobs = |node: u64, random: &mut Random| -> VecDeque<Job> {
        let alone = |round: u64| if round % 2 == node { ALONE } else { 0 };
        let rounds = 0..10;
        let dues = rounds.flat_map(|round| {
            let start = round * phase;
            let in_turn = (0..TURNS).map(move |turn| start + turn * TURN + node * TURN / 2);
            let alone = (0..alone(round)).map(move |n| start + TURNS * TURN + n * TURN / 10);
            in_turn.chain(alone)
        });
        dues.map(|due| Job {
            lock: 0,
            ask: LOCK.write(),
            due: due + jitter(random),
            hold: DELAY,
        })
        .collect()
    };
    Workload {
        name: "contention that ends",
        locks: 1,
        clients: (0..2).map(|node| jobs(node, random)).collect(),
    }
}

/// Builds a workload of 8 nodes in which 60 % of uses go to private locks, 30 % to four read-mostly
/// shared locks, and 10 % to one lock that all nodes write.
fn mixed(random: &mut Random) -> Workload {
    let shared = NODES * 4;
    let clients = by_node(NODES, |node| {
        every(10, JOBS, |_, due| {
            let (lock, ask) = match random.index(10) {
                0..6 => (node * 4 + random.index(4), read_or_write(random, 30)),
                6..9 => (shared + random.index(4), read_or_write(random, 1)),
                _ => (shared + 4, LOCK.write()),
            };
            Job {
                lock,
                ask,
                due: due + jitter(random),
                hold: DELAY / 2,
            }
        })
    });
    Workload {
        name: "mixed",
        locks: shared + 5,
        clients,
    }
}

/// Builds a workload in which 4 nodes choose among 8 locks at random, and 5 % of uses are writes.
fn random_access(random: &mut Random) -> Workload {
    let locks = 8;
    let clients = by_node(4, |_| {
        every(8, 4 * JOBS, |_, due| Job {
            lock: random.index(locks),
            ask: read_or_write(random, 5),
            due: due + jitter(random),
            hold: DELAY / 2,
        })
    });
    Workload {
        name: "random access",
        locks,
        clients,
    }
}

fn by_node(nodes: usize, jobs: impl FnMut(usize) -> VecDeque<Job>) -> Vec<VecDeque<Job>> {
    (0..nodes).map(jobs).collect()
}

/// Builds `jobs` jobs that are `delays` message delays apart.
fn every(delays: u64, jobs: usize, mut job: impl FnMut(u64, u64) -> Job) -> VecDeque<Job> {
    (0..jobs as u64)
        .map(|index| job(index, index * delays * DELAY))
        .collect()
}

/// Returns a random number of ticks, less than one message delay.
const fn jitter(random: &mut Random) -> u64 {
    random.below(DELAY)
}

/// Returns the credit for a write with probability `write_percent`, and otherwise for a read.
const fn read_or_write(random: &mut Random, write_percent: u32) -> RwCredit {
    if random.percent(write_percent) {
        LOCK.write()
    } else {
        RwCredit::READ
    }
}

/// A scheduled event.
#[derive(Debug)]
enum Happening {
    /// A client starts its next job.
    Ask { node: usize },
    /// A client finishes its current job.
    Release { node: usize },
    /// A message arrives.
    Arrive {
        lock: usize,
        from: usize,
        to: usize,
        message: Message<RwCredit>,
    },
}

#[derive(Debug)]
struct Run {
    /// The owners, indexed by lock and then by node.
    owners: Vec<Vec<Owner<RwLockType>>>,
    /// The remaining jobs of each node's client. The root has none.
    clients: Vec<VecDeque<Job>>,
    /// Each client's current job and the tick of its request.
    present: Vec<Option<(Job, u64)>>,
    /// The scheduled events, ordered by tick and then by insertion. This keeps the messages between
    /// two nodes in order.
    agenda: BTreeMap<(u64, u64), Happening>,
    next: u64,
    now: u64,
    cost: Cost,
}

/// Runs a workload to completion under a policy.
///
/// # Panics
///
/// Panics if a request is never granted or an owner violates the protocol.
#[must_use]
pub fn run(policy: Policy, workload: &Workload) -> Cost {
    let nodes = workload.clients.len() + 1;
    let settings = Arc::new(Settings::default().with_policy(policy));
    let key = ResourceKey::new(b"x").expect("a valid name");
    let owners = |_| {
        let (capital, loan) = (LOCK.capital(&key), LoanId::default());
        let root = Owner::root(Arc::clone(&settings), capital, 1, 0, loan);
        let debtors = (1..nodes).map(|_| {
            let mut owner = Owner::debtor(Arc::clone(&settings), capital, 0, loan);
            owner.on_creditor_up(Time::ZERO, PeerId(ROOT as u64), 0, &mut Effects::new());
            owner
        });
        core::iter::once(root).chain(debtors).collect()
    };
    let idle = core::iter::once(VecDeque::new());
    let mut run = Run {
        owners: (0..workload.locks).map(owners).collect(),
        clients: idle.chain(workload.clients.iter().cloned()).collect(),
        present: vec![None; nodes],
        agenda: BTreeMap::new(),
        next: 0,
        now: 0,
        cost: Cost::default(),
    };
    (1..nodes).for_each(|node| run.next_job(node));
    while let Some(((now, _), happening)) = run.agenda.pop_first() {
        run.now = now;
        run.step(happening);
    }
    assert!(
        run.clients.iter().all(VecDeque::is_empty) && run.present.iter().all(Option::is_none),
        "every job of {} is done",
        workload.name
    );
    run.cost
}

impl Run {
    fn at(&mut self, tick: u64, happening: Happening) {
        self.agenda.insert((tick, self.next), happening);
        self.next += 1;
    }

    fn next_job(&mut self, node: usize) {
        if let Some(job) = self.clients[node].front() {
            self.at(job.due.max(self.now), Happening::Ask { node });
        }
    }

    fn step(&mut self, happening: Happening) {
        match happening {
            Happening::Ask { node } => {
                let job = self.clients[node].pop_front().expect("a job is due");
                self.present[node] = Some((job, self.now));
                self.cost.acquires += 1;
                self.ask(node, job);
            }
            Happening::Release { node } => {
                let (job, _) = self.present[node].take().expect("the client holds a lock");
                self.input(job.lock, node, |owner, now, fx| {
                    owner.release(now, TOKEN, fx);
                });
                self.next_job(node);
            }
            Happening::Arrive {
                lock,
                from,
                to,
                message,
            } => {
                self.input(lock, to, |owner, now, fx| {
                    let done = owner.on_message(now, PeerId(from as u64), message, fx);
                    done.expect("owners follow the protocol");
                });
            }
        }
    }

    fn ask(&mut self, node: usize, job: Job) {
        let incarnation = Incarnation {
            node: NodeId(node as u64),
            boot: Boot(0),
        };
        let order = Order {
            class: Class::New,
            stamp: Stamp(self.now),
            party: incarnation,
            seq: self.cost.acquires,
        };
        let request = Request::new(TOKEN, order, job.ask);
        self.input(job.lock, node, |owner, now, fx| {
            owner.acquire(now, request, fx);
        });
    }

    fn input(
        &mut self,
        lock: usize,
        node: usize,
        input: impl FnOnce(&mut Owner<RwLockType>, Time, &mut Effects<RwLockType>),
    ) {
        let mut fx = Effects::new();
        let now = Time::from_nanos(self.now);
        input(&mut self.owners[lock][node], now, &mut fx);
        let counts = fx.take_counts().unwrap_or_default();
        for (decision, count) in counts.decisions() {
            self.cost.decisions.add(decision, count);
        }
        for effect in fx.drain() {
            match effect {
                Effect::Grant { .. } => {
                    let (job, since) = self.present[node].expect("the client has a request");
                    self.cost.waited += self.now - since;
                    self.cost.cached += u64::from(self.now == since);
                    self.at(self.now + job.hold, Happening::Release { node });
                }
                Effect::Send { to, message } => {
                    self.cost.messages += 1;
                    let arrives = Happening::Arrive {
                        lock,
                        from: node,
                        to: to.0 as usize,
                        message,
                    };
                    self.at(self.now + DELAY, arrives);
                }
                Effect::Leaving | Effect::Wanted { .. } => {}
                other => panic!("unexpected effect: {other:?}"),
            }
        }
    }
}

/// The token of every request. One is enough, because each client has one request at a time.
const TOKEN: Token = Token {
    index: 0,
    generation: 0,
};
