//! A simulation of a relay that borrows from two roots and is repeatedly replaced by a successor.
//!
//! The domains are real, and sessions are reduced to their lease deadlines. The link to the second
//! root is cut at random, and its session may end without notice. The checks are:
//!
//! * Conflicting guards are never valid together, and the fencing tokens of writers increase.
//! * The first client uses only the first root, and the second client only caches credit from the
//!   second root. Neither loses its lease because of a cut.
//! * After the faults stop, every request is granted.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::error::LostReason;
use rm_core::fake::FakeNetwork;
use rm_core::id::{Boot, Incarnation, NodeId, PeerId};
use rm_core::item::Item;
use rm_core::owner::{Settings, Thresholds};
use rm_core::resource::ResourceType as _;
use rm_core::runtime::{Domain, DomainSettings, Host, LeaseDeadline, Role};
use rm_core::testing::{check_domain_settings, thresholds_for};
use rm_core::time::Time;
use rm_core::view::{Member, MemberState, View};
use rm_rwlock::{RwLock, RwLockType};

use crate::net::key;

const LEASE: Duration = Duration::from_secs(4);
const TICK: Duration = Duration::from_millis(50);
/// The nodes are the two roots, the relay and its clients, in that order.
const RELAY: usize = 2;
const NODES: usize = 7;
/// The client that uses only the first root.
const UNAFFECTED: usize = 3;
/// The client that releases the second root's lock as soon as it is granted.
const CACHING: usize = 4;

#[derive(Default)]
struct Network {
    mail: FakeNetwork<usize>,
    stranded: Mutex<BTreeSet<PeerId>>,
}

impl Host for Network {
    fn now(&self) -> Time {
        self.mail.now()
    }

    fn stamp_now(&self) -> Time {
        self.now()
    }

    fn queue(&self, to: PeerId, item: Item) {
        self.mail.queue(to, item);
    }

    fn on_debtor_stranded(&self, debtor: PeerId) {
        self.stranded.lock().expect("unpoisoned").insert(debtor);
    }

    fn flush(&self, _: PeerId) {}

    fn rearm(&self) {}
}

/// A session between the relay and another node.
struct Session {
    up: PeerId,
    down: PeerId,
    lease: Arc<LeaseDeadline>,
    /// The time at which the creditor reclaims the credit.
    reclaim_at: Time,
}

/// A guard, which returns its fencing token while it is valid.
type Guard = Box<dyn Fn() -> Option<u64>>;

enum Progress {
    Waiting(Pin<Box<dyn Future<Output = Option<Guard>>>>),
    Holding(Guard),
}

struct Caller {
    node: usize,
    root: usize,
    writes: bool,
    progress: Progress,
}

struct World {
    random: fastrand::Rng,
    network: Arc<Network>,
    view: Arc<View>,
    domains: Vec<Domain>,
    /// Each node's session with the relay.
    sessions: [Option<Session>; NODES],
    callers: Vec<Caller>,
    last_tokens: [u64; 2],
    thresholds: Thresholds,
    is_cut: bool,
    /// The clients that have lost a lease.
    expired: BTreeSet<usize>,
}

impl World {
    fn new(seed: u64) -> Self {
        let member = |reg: u64| Member {
            name: reg.to_string().into_bytes(),
            reg,
            address: "root".into(),
            state: MemberState::Full,
            weight: 1,
        };
        let view = View::new(1, LEASE, vec![member(1), member(2)]).expect("a valid view");
        let mut world = Self {
            random: fastrand::Rng::with_seed(seed),
            network: Arc::default(),
            view: Arc::new(view),
            domains: Vec::new(),
            sessions: Default::default(),
            callers: Vec::new(),
            last_tokens: [0; 2],
            thresholds: thresholds_for(seed),
            is_cut: false,
            expired: BTreeSet::new(),
        };
        world.domains = (0..NODES).map(|node| world.new_domain(node)).collect();
        world
    }

    fn new_domain(&self, node: usize) -> Domain {
        let incarnation = Incarnation {
            node: NodeId(node as u64),
            boot: Boot(1),
        };
        let mut owner = Settings::default().with_incarnation(incarnation, "node");
        owner.fence_room = 4;
        owner.thresholds = self.thresholds;
        owner.caches = node != NODES - 1;
        let (epoch, grace) = (1, false);
        let role = if node < RELAY {
            Role::Root { epoch, grace }
        } else {
            Role::Debtor
        };
        let host = Arc::clone(&self.network) as Arc<dyn Host>;
        let settings = DomainSettings::new("node", owner);
        check_domain_settings(&settings);
        let domain = Domain::new(settings, role, host);
        let domain = domain.with_type(RwLockType::default());
        if node == RELAY {
            Driver::of(&domain).adopt(&self.view);
        }
        domain
    }

    /// Returns the debtor and the creditor of the session between `node` and the relay.
    const fn ends(node: usize) -> (usize, usize) {
        if node < RELAY {
            (RELAY, node)
        } else {
            (node, RELAY)
        }
    }

    fn is_stranded(&self, session: &Session) -> bool {
        let stranded = self.network.stranded.lock().expect("unpoisoned");
        stranded.contains(&session.down)
    }

    /// Renews the lease of `node`'s session, or opens a session if there is none.
    fn renew(&mut self, node: usize) {
        let (debtor, creditor) = Self::ends(node);
        let known = self.sessions[node].as_ref().map(|it| (it.up, it.down));
        let (up, down) = known.unwrap_or_else(|| self.network.mail.connect(debtor, creditor));
        // The lease of a root counts from the sending of the renewal, which may be a while ago.
        let delayed = LEASE - TICK * self.random.u32(0..10);
        let length = Driver::of(&self.domains[creditor])
            .lease_for(down, LEASE)
            .unwrap_or(delayed);
        let deadline = self.network.now().after(length);
        if length.is_zero() || self.sessions[node].iter().any(|it| self.is_stranded(it)) {
            return;
        }
        if let Some(session) = &mut self.sessions[node] {
            if session.lease.extend(deadline) {
                session.reclaim_at = session.reclaim_at.max(deadline);
            }
            return;
        }
        let lease = Arc::new(LeaseDeadline::until(deadline));
        let root = self.view.members().get(node).map(Member::id);
        Driver::of(&self.domains[debtor]).on_root_up(
            root.unwrap_or_default(),
            up,
            Arc::clone(&lease),
        );
        self.sessions[node] = Some(Session {
            up,
            down,
            lease,
            reclaim_at: deadline,
        });
    }

    fn expire(&mut self, node: usize) {
        let (now, (debtor, creditor)) = (self.network.now(), Self::ends(node));
        if let Some(session) = self.sessions[node].take_if(|it| it.reclaim_at <= now) {
            self.network.mail.cut(session.up, session.down);
            Driver::of(&self.domains[debtor])
                .on_creditor_down(session.up, LostReason::LeaseExpired);
            Driver::of(&self.domains[creditor]).on_debtor_down(session.down);
            self.expired.insert(node);
        }
    }

    /// Ends the session with the second root at the relay only.
    fn end_session(&self) {
        if let Some(session) = &self.sessions[1] {
            self.network.mail.cut(session.up, session.down);
            Driver::of(&self.domains[RELAY]).on_creditor_down(session.up, LostReason::SessionEnded);
        }
    }

    /// Replaces the relay with a successor while messages are in flight.
    fn hand_over(&mut self) {
        let saved = Driver::of(&self.domains[RELAY])
            .save()
            .expect("no claim is pending");
        let relay = self.new_domain(RELAY);
        for (member, session) in self.view.members().iter().zip(&mut self.sessions) {
            if let Some(session) = session
                && let Some(deadline) = session.lease.deadline()
            {
                session.lease = Arc::new(LeaseDeadline::until(deadline));
                Driver::of(&relay).on_root_up(member.id(), session.up, Arc::clone(&session.lease));
            }
        }
        let debtors = || self.sessions[RELAY..].iter().flatten();
        debtors().for_each(|session| Driver::of(&relay).on_debtor_unresponsive(session.down));
        assert!(Driver::of(&relay).load(&saved));
        debtors().for_each(|session| Driver::of(&relay).on_debtor_heard(session.down));
        self.domains[RELAY] = relay;
    }

    fn request(&mut self) {
        let node = self.random.usize(0..NODES);
        let root = match node {
            0 | 1 => node,
            RELAY => return,
            UNAFFECTED => 0,
            _ => self.random.usize(0..2),
        };
        if self
            .callers
            .iter()
            .any(|it| (it.node, it.root) == (node, root))
        {
            return;
        }
        let member = Some(self.view.members()[root].id());
        let mut names = (0..100).map(|number| number.to_string());
        let name = names.find(|name| self.view.root_id(RwLockType::ID, &key(name)) == member);
        let lock = RwLock::new(
            &self.domains[node],
            name.expect("each root has a name").as_str(),
        );
        let writes = self.random.bool();
        let progress = Progress::Waiting(Box::pin(async move {
            Some(if writes {
                let guard = lock.write_owned().await.ok()?;
                Box::new(move || guard.is_valid().then(|| guard.fence())) as Guard
            } else {
                let guard = lock.read_owned().await.ok()?;
                Box::new(move || guard.is_valid().then(|| guard.fence()))
            })
        }));
        self.callers.push(Caller {
            node,
            root,
            writes,
            progress,
        });
    }

    /// Polls the waiting callers, and checks mutual exclusion.
    fn poll(&mut self) {
        let mut cx = Context::from_waker(Waker::noop());
        self.callers.retain_mut(|caller| {
            if let Progress::Waiting(request) = &mut caller.progress
                && let Poll::Ready(guard) = request.as_mut().poll(&mut cx)
            {
                let Some(guard) = guard else { return false };
                if let Some(token) = guard().filter(|_| caller.writes) {
                    let last = std::mem::replace(&mut self.last_tokens[caller.root], token);
                    assert!(token > last, "the token {token} follows {last}");
                }
                caller.progress = Progress::Holding(guard);
                return (caller.node, caller.root) != (CACHING, 1);
            }
            true
        });
        for root in 0..2 {
            let is_valid = |it: &&Caller| {
                it.root == root
                    && matches!(&it.progress, Progress::Holding(guard) if guard().is_some())
            };
            let holders: Vec<_> = self.callers.iter().filter(is_valid).collect();
            let has_conflict = holders.len() > 1 && holders.iter().any(|it| it.writes);
            assert!(!has_conflict, "a writer shares the lock of root {root}");
        }
    }

    fn tick(&mut self, number: usize) {
        self.network.mail.clock.advance(TICK);
        for node in (0..NODES).filter(|&node| node != RELAY) {
            self.expire(node);
            if (number + 3 * node).is_multiple_of(8) && !(node == 1 && self.is_cut) {
                self.renew(node);
            }
        }
        for domain in &self.domains {
            Driver::of(domain).on_deadline(self.network.now());
        }
        if number.is_multiple_of(3) {
            Driver::of(&self.domains[RELAY]).review_leases();
            Driver::of(&self.domains[RELAY]).sweep();
        }
        for _ in 0..self.random.u32(1..4) {
            for peer in self.network.mail.busy() {
                let is_to_second = |it: &Session| [it.up, it.down].contains(&peer);
                if !(self.is_cut && self.sessions[1].as_ref().is_some_and(is_to_second))
                    && let Some((to, from, item)) = self.network.mail.next_message(peer)
                {
                    Driver::of(&self.domains[to])
                        .deliver(from, item)
                        .expect("no violation");
                }
            }
            self.poll();
        }
    }

    fn run(&mut self, ends_sessions: bool) {
        for number in 0..800 {
            match self.random.u32(0..200) {
                0..2 => self.is_cut = !self.is_cut,
                2 if ends_sessions => self.end_session(),
                3..9 => self.hand_over(),
                9..60 => self.request(),
                60..90 if !self.callers.is_empty() => {
                    let index = self.random.usize(0..self.callers.len());
                    self.callers.swap_remove(index);
                }
                _ => {}
            }
            self.tick(number);
        }
        self.is_cut = false;
        for number in 0..240 {
            (self.callers).retain(|it| matches!(it.progress, Progress::Waiting(_)));
            self.tick(number);
        }
        assert!(self.callers.is_empty(), "a request is still waiting");
    }
}

/// Runs all seeds, and returns the nodes whose session with the relay expired in any run.
fn run_all(ends_sessions: bool) -> BTreeSet<usize> {
    let expired = (0..30).flat_map(|seed| {
        println!("seed {seed}");
        let mut world = World::new(seed);
        world.run(ends_sessions);
        println!("expired: {:?}", world.expired);
        world.expired
    });
    expired.collect()
}

#[test]
fn a_cut_from_one_root_affects_only_the_holders_of_its_locks() {
    assert_eq!(run_all(false), BTreeSet::from([1, 5, 6]));
}

#[test]
fn a_debtor_is_not_renewed_after_the_relay_has_lost_its_credit() {
    assert_eq!(run_all(true), BTreeSet::from([1, CACHING, 5, 6]));
}
