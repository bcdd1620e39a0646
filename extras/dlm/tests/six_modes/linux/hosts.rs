//! A simulation of one server and several hosts, each with a lock manager.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::fake::FakeNetwork;
use rm_core::id::{Boot, Incarnation, NodeId};
use rm_core::runtime::{Domain, DomainSettings, Host, LeaseDeadline, OwnerSettings, Role};
use rm_core::testing::random::Random;
use rm_core::time::Time;
use rm_dlm::manager::{Join, Lockspace, Manager, Task};
use rm_dlm::{DlmLock, DlmType, Mode};

/// A first-in, first-out executor with simulated timers.
#[derive(Default)]
struct Executor {
    ready: Mutex<VecDeque<Arc<Spawned>>>,
    timers: Mutex<Vec<(Time, Waker)>>,
}

struct Spawned {
    task: Mutex<Option<Task>>,
    executor: Weak<Executor>,
}

impl Wake for Spawned {
    fn wake(self: Arc<Self>) {
        if let Some(executor) = self.executor.upgrade() {
            executor.ready.lock().unwrap().push_back(self);
        }
    }
}

pub(super) struct Hosts {
    network: Arc<FakeNetwork<usize>>,
    executor: Arc<Executor>,
    /// The server's domain, followed by those of the hosts.
    domains: Vec<Domain>,
    managers: Vec<Manager>,
    pub(super) spaces: Vec<Lockspace>,
    /// Selects the order in which messages arrive.
    random: Random,
    /// The host that receives no messages.
    pub(super) paused: Option<usize>,
}

impl Hosts {
    /// Starts `count` hosts that follow the Linux rules and have joined one lockspace.
    pub(super) fn new(count: usize, seed: u64) -> Self {
        let mut hosts = Self {
            network: Arc::default(),
            executor: Arc::default(),
            domains: Vec::new(),
            managers: Vec::new(),
            spaces: Vec::new(),
            random: Random::new(seed),
            paused: None,
        };
        // One run in ten has a clock that was never set.
        if seed % 10 != 9 {
            hosts
                .network
                .clock
                .advance(Duration::from_secs(1_800_000_000));
        }
        hosts.add_domain(Role::Root {
            epoch: 1,
            grace: false,
        });
        for _ in 0..count {
            let domain = hosts.add_domain(Role::Debtor);
            hosts.join(Manager::with_linux_rules(
                domain,
                hosts.spawner(),
                hosts.timer(),
            ));
        }
        hosts
    }

    /// Adds a host with the native rules.
    pub(super) fn add_native_host(&mut self) {
        let domain = self.add_domain(Role::Debtor);
        self.join(Manager::new(domain, self.spawner()));
    }

    /// Adds a host without a manager. Returns its handle to the lock `name` of the lockspace.
    pub(super) fn add_rust_caller(&mut self, name: &str) -> DlmLock {
        let domain = self.add_domain(Role::Debtor);
        let membership = DlmLock::new(&domain, "space/");
        let guard = self.finish(membership.lock_owned(Mode::Pr)).expect("free");
        let value = guard.value().ok().flatten().expect("the incarnation");
        let incarnation = u64::from_be_bytes(value.bytes[..].try_into().expect("eight bytes"));
        DlmLock::new(&domain, format!("space/{incarnation:x}/{name}"))
    }

    /// Runs the simulation until `future` completes.
    pub(super) fn finish<F: IntoFuture>(&mut self, future: F) -> F::Output {
        let mut future = pin!(future.into_future());
        let mut cx = Context::from_waker(Waker::noop());
        for _ in 0..100 {
            self.advance(Duration::from_millis(60));
            if let Poll::Ready(output) = future.as_mut().poll(&mut cx) {
                return output;
            }
        }
        panic!("the future should complete");
    }

    fn add_domain(&mut self, role: Role) -> Domain {
        let node = self.domains.len();
        let incarnation = Incarnation {
            node: NodeId(node as u64),
            boot: Boot(0),
        };
        let owner = OwnerSettings::default().with_incarnation(incarnation, "host");
        let network = Arc::clone(&self.network) as Arc<dyn Host>;
        let domain = DlmType::register(Domain::new(
            DomainSettings::new("host", owner),
            role,
            network,
        ));
        if role == Role::Debtor {
            let (up, _) = self.network.connect(node, 0);
            Driver::of(&domain).on_creditor_up(up, Arc::new(LeaseDeadline::until(Time::MAX)));
        }
        self.domains.push(domain.clone());
        domain
    }

    fn spawner(&self) -> impl Fn(Task) + use<> {
        let executor = Arc::downgrade(&self.executor);
        move |task| {
            let (task, executor) = (Mutex::new(Some(task)), executor.clone());
            Arc::new(Spawned { task, executor }).wake();
        }
    }

    fn timer(&self) -> impl Fn(Duration) -> Task + use<> {
        let shared = (Arc::clone(&self.executor), Arc::clone(&self.network));
        move |duration| {
            let (executor, network) = shared.clone();
            let end = network.now().after(duration);
            Box::pin(poll_fn(move |cx| {
                if network.now() >= end {
                    return Poll::Ready(());
                }
                let mut timers = executor.timers.lock().unwrap();
                if !timers
                    .iter()
                    .any(|(at, waker)| *at == end && waker.will_wake(cx.waker()))
                {
                    timers.push((end, cx.waker().clone()));
                }
                Poll::Pending
            }))
        }
    }

    fn join(&mut self, manager: Manager) {
        let joined = self.finish(manager.join("space", Join::New));
        self.spaces.push(joined.expect("the join should succeed"));
        self.managers.push(manager);
    }

    /// Runs all tasks that are ready, then delivers one message. Returns `false` if there is none.
    pub(super) fn deliver(&mut self) -> bool {
        let next = || self.executor.ready.lock().unwrap().pop_front();
        while let Some(spawned) = next() {
            let waker = Waker::from(Arc::clone(&spawned));
            let mut task = spawned.task.lock().unwrap();
            task.take_if(|task| {
                task.as_mut()
                    .poll(&mut Context::from_waker(&waker))
                    .is_ready()
            });
        }
        let paused = self.paused.map(|host| host + 1);
        let mut peers = self.network.busy();
        peers.retain(|peer| self.network.address(*peer).map(|(to, _)| to) != paused);
        if peers.is_empty() {
            return false;
        }
        self.network.clock.advance(Duration::from_micros(10));
        let message = self.network.next_message(self.random.pick(&peers));
        let (to, from, item) = message.expect("the peer has a message");
        Driver::of(&self.domains[to])
            .deliver(from, item)
            .expect("nodes follow the protocol");
        true
    }

    fn deliver_all(&mut self) {
        assert!(
            (0..100_000).any(|_| !self.deliver()),
            "the messages never stop"
        );
    }

    pub(super) fn advance(&mut self, duration: Duration) {
        self.deliver_all();
        self.fire_timers(duration);
        self.deliver_all();
    }

    /// Advances the clock without delivering messages.
    pub(super) fn fire_timers(&self, duration: Duration) {
        self.network.clock.advance(duration);
        let now = self.network.now();
        for domain in &self.domains {
            Driver::of(domain).on_deadline(now);
        }
        let mut timers = self.executor.timers.lock().unwrap();
        timers
            .extract_if(.., |(at, _)| *at <= now)
            .for_each(|(_, waker)| waker.wake());
    }

    /// Runs for three seconds, after which every request is decided or has to wait.
    pub(super) fn settle(&mut self) {
        for _ in 0..5 {
            self.advance(Duration::from_millis(600));
        }
    }
}
