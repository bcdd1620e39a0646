//! A simulation of a client behind a relay, whose machine is cut off when a member fails.
//!
//! The client uses more names than a summary has patterns. The relay returns idle credit and loses
//! its connections at random, and the links between members break. After the failover, no lock
//! that the client holds is granted again, and the locks of another directory are free.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use rm_core::driver::Driver;
use rm_core::id::{PeerId, ResourceKey};
use rm_core::owner::Settings;
use rm_core::runtime::{Domain, DomainSettings, Host, LeaseDeadline, Role};
use rm_core::time::Time;
use rm_rwlock::{OwnedWriteGuard, RwLock, RwLockType};

use super::LEASE;
use super::cluster::{CLIENT, Cluster, OTHER_CLIENT, member};
use crate::single_node;

/// The nodes after the three members.
const RELAY: usize = 3;
const BEHIND: usize = 4;

type Request = Pin<Box<dyn Future<Output = OwnedWriteGuard>>>;

struct World {
    random: fastrand::Rng,
    cluster: Cluster,
    /// The relay and its client.
    debtors: [Domain; 2],
    /// The relay's session at member 0.
    session: PeerId,
    names: Vec<ResourceKey>,
    waiting: Vec<(ResourceKey, Request)>,
    held: Vec<(ResourceKey, OwnedWriteGuard)>,
}

impl World {
    fn new(seed: u64) -> Self {
        let cluster = Cluster::of_three();
        let network = &cluster.network;
        let debtors = [CLIENT, OTHER_CLIENT].map(|process| {
            let owner = Settings::default().with_incarnation(process, "debtor");
            let host = Arc::clone(network) as Arc<dyn Host>;
            let domain = Domain::new(DomainSettings::new("debtor", owner), Role::Debtor, host);
            domain.with_type(RwLockType::default())
        });

        let lease = || Arc::new(LeaseDeadline::until(Time::ZERO.after(10_000 * LEASE)));
        let (up, session) = network.connect(RELAY, 0);
        network.introduce(session, CLIENT);
        Driver::of(&debtors[0]).adopt(&cluster.view);
        Driver::of(&debtors[0]).on_root_up(member(0).id(), up, lease());
        Driver::of(&debtors[1]).on_creditor_up(network.connect(BEHIND, RELAY).0, lease());

        let directories = ["jobs/a/", "jobs/b/", "volumes/"];
        let names = directories.map(|directory| cluster.names_at(0, directory, 25));
        Self {
            random: fastrand::Rng::with_seed(seed),
            names: names.concat(),
            cluster,
            debtors,
            session,
            waiting: Vec::new(),
            held: Vec::new(),
        }
    }

    fn step(&mut self) {
        match self.random.u32(0..40) {
            0 => self.cluster.pass(LEASE),
            1 => self.reconnect(),
            2 => _ = self.cluster.cut.insert((0, self.random.usize(1..3))),
            3 => self.cluster.repair(),
            4..6 => self
                .debtors
                .iter()
                .for_each(|debtor| _ = Driver::of(debtor).return_idle()),
            6..12 => self.cluster.exchange(),
            12..22 if !self.held.is_empty() => {
                let index = self.random.usize(0..self.held.len());
                drop(self.held.swap_remove(index));
            }
            _ => self.request(),
        }
        self.deliver();
    }

    /// Breaks the relay's connection for long enough that member 0 reviews its summary.
    fn reconnect(&mut self) {
        Driver::of(self.cluster.domain(0)).on_debtor_unresponsive(self.session);
        self.cluster.exchange();
        Driver::of(self.cluster.domain(0)).on_debtor_heard(self.session);
    }

    fn request(&mut self) {
        let key = self.random.choice(&self.names).expect("a name").clone();
        let lock = RwLock::new(&self.debtors[1], key.to_string().as_str());
        let request = async move { lock.write_owned().await.expect("the lock is granted") };
        self.waiting.push((key, Box::pin(request)));
    }

    /// Delivers up to two messages on each session, and polls the requests.
    fn deliver(&mut self) {
        for peer in self.cluster.network.busy().repeat(self.random.usize(0..3)) {
            if let Some((to, from, item)) = self.cluster.network.next_message(peer) {
                let domain = match to {
                    RELAY | BEHIND => &self.debtors[to - RELAY],
                    member => self.cluster.domain(member),
                };
                Driver::of(domain)
                    .deliver(from, item)
                    .expect("no violation");
            }
        }

        self.waiting.retain_mut(|(key, request)| {
            let Poll::Ready(guard) = request.as_mut().poll(&mut single_node::cx()) else {
                return true;
            };
            self.held.push((key.clone(), guard));
            false
        });
    }
}

#[test]
fn successors_withhold_every_lock_behind_an_unreachable_relay() {
    let mut withheld = 0;
    for seed in 0..40 {
        println!("seed {seed}");
        let mut world = World::new(seed);
        (0..world.random.u32(20..400)).for_each(|_| world.step());

        let invoice = world.cluster.name_at(0, "billing/");
        world.cluster.change_to(&[1, 2]);
        assert!(world.cluster.is_free(&invoice));
        for (key, _) in &world.held {
            assert!(!world.cluster.is_free(key), "{key} has two holders");
        }
        withheld += world.held.len();
    }
    assert!(withheld > 200, "{withheld}");
}
