//! Tests of queues under access rules. The nodes 3 and 5 may only read the resource `restricted`.

use core::task::Poll;
use core::time::Duration;
use std::sync::Arc;

use rm_core::access::{Action, Allowance, Identity, Rule, Rules};
use rm_core::credit::Units;
use rm_core::deadlock::Probe;
use rm_core::fake::FakeNetwork;
use rm_core::id::{Incarnation, PeerId, ResourceKey, TypeId};
use rm_core::item::Item;
use rm_core::policy::Policy;
use rm_core::runtime::{Acquire, AcquireError, Ask, Domain, Host};
use rm_core::time::Time;

use super::weights::Budget;
use super::{get, poll, start_next};
use crate::net::{Net, incarnation, key};

/// A host that applies the access rules.
struct Guarded(Arc<FakeNetwork<usize>>);

impl Host for Guarded {
    fn now(&self) -> Time {
        self.0.now()
    }

    fn stamp_now(&self) -> Time {
        self.0.now()
    }

    fn queue(&self, to: PeerId, item: Item) {
        self.0.queue(to, item);
    }

    fn look(&self, to: PeerId, probe: Probe) {
        self.0.look(to, probe);
    }

    fn silence_of(&self, creditor: PeerId) -> Duration {
        self.0.silence_of(creditor)
    }

    fn party(&self, peer: PeerId) -> Option<Incarnation> {
        self.0.party(peer)
    }

    fn flush(&self, _: PeerId) {}

    fn rearm(&self) {}

    fn allowance(&self, debtor: PeerId, type_id: TypeId, name: &ResourceKey) -> Allowance {
        let is_reader = [3, 5]
            .iter()
            .any(|&node| self.party(debtor) == Some(incarnation(node)));
        if !is_reader || *name != key("restricted") {
            return Allowance::Everything;
        }
        let rule = Rule::new(["*"], [Action::Read]).expect("a rule");
        let rules = Rules::new(vec![rule], vec![]).expect("rules");
        rules.allowance(&Identity::anonymous(), type_id, name)
    }
}

fn guarded(creditors: &[usize]) -> Net {
    Net::with_domains(creditors, 0, |_, mut settings, role, network| {
        settings.owner.policy = Policy::default();
        Domain::new(settings, role, Arc::new(Guarded(network))).with_type(Budget::<true>)
    })
}

/// Node 3 is a restricted client of the agent 2, and node 5 is a restricted agent.
#[test]
fn forbidden_request_fails_alone() {
    let mut net = guarded(&[0, 0, 2, 2, 0, 5, 5]);
    let request = net.lock(1, "restricted").write_owned();
    let holder = get(&mut net, request);
    let mut forbidden = [3, 6].map(|node| {
        let request = net.lock(node, "restricted").upgradable_read_owned();
        start_next(&net, request)
    });
    let mut readers = [3, 4, 3, 4, 6, 7, 6, 7].map(|node| {
        let request = net.lock(node, "restricted").read_owned();
        start_next(&net, request)
    });
    net.settle();
    drop(holder);
    net.settle();
    for outcome in forbidden.each_mut().map(poll) {
        assert!(matches!(
            outcome,
            Poll::Ready(Err(AcquireError::NotAllowed { .. }))
        ));
    }
    let outcomes = readers.each_mut().map(poll);
    assert!(
        outcomes
            .iter()
            .all(|outcome| matches!(outcome, Poll::Ready(Ok(_))))
    );
}

/// A restricted identity may borrow 1,000 units, and asks for 100.
#[test]
fn weights_within_the_access_rule_are_allowed() {
    let mut net = guarded(&[0, 0, 0]);
    let name = key("restricted");
    let [all, few] = [1, 3].map(|node| {
        net.domain(node)
            .resource::<Budget<true>>(&name)
            .expect("room")
    });
    let holder = get(&mut net, Acquire::new(&*all, Ask::new(Units(1_000_000))));
    let mut small = [(); 2].map(|()| start_next(&net, Acquire::new(&*few, Ask::new(Units(50)))));
    net.settle();
    drop(holder);
    net.settle();
    for outcome in small.each_mut().map(poll) {
        let Poll::Ready(outcome) = outcome else {
            panic!("still waiting")
        };
        drop(outcome.expect("the request is allowed"));
    }
}
