//! Tests of the cost of an input, in resources that it looks at: as many as it concerns, however many there are.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rm_core::cluster::{Frozen, Lender};
use rm_core::credit::Opaque;
use rm_core::id::{Boot, NodeId, Party, PeerId, ResourceKey, Version};
use rm_core::inspect::{Answer, Query};
use rm_core::message::{Message, Want};
use rm_core::session::packet::{Body, Item};
use rm_core::testing::visits;
use rm_core::time::Time;
use rm_core::view::{Member, MemberState, RootId, View};

use crate::net::Net;
use crate::single_node;

/// Enough that each shard has several.
const MANY: usize = 600;

/// What a look at every shard or at a few resources may come to.
const FEW: usize = 20;

const LEASE: Duration = Duration::from_secs(15);

/// A root that lends many locks to one debtor, with another beside it.
fn crowded() -> Net {
    let mut net = Net::new(&[0, 0], 0, |_, _| {});
    for number in 0..MANY {
        read(&mut net, 1, &format!("lock/{number}"));
    }
    net
}

/// Reads once. The lock stays cached.
fn read(net: &mut Net, node: usize, name: &str) {
    let lock = net.lock(node, name);
    let mut reading = pin!(async { lock.read().await.map(drop) });
    let mut cx = Context::from_waker(Waker::noop());
    while reading.as_mut().poll(&mut cx).is_pending() {
        assert!(net.deliver_one(), "the lock is free");
    }
}

#[test]
fn what_happens_to_a_session_that_has_nothing_looks_at_no_resource() {
    let net = crowded();
    let stranger = PeerId(1_000_000);
    let root = net.domain(0);
    assert_eq!(visits(|| root.on_debtor_silent(stranger)), 0);
    assert_eq!(visits(|| root.on_debtor_heard(stranger)), 0);
    assert_eq!(visits(|| root.on_debtor_down(stranger)), 0);
}

#[test]
fn silence_concerns_what_a_debtor_waits_for_and_not_what_it_has() {
    let mut net = crowded();
    let (root, peer) = (net.domain(0).clone(), net.peer_of_debtor(1));
    assert_eq!(visits(|| root.on_debtor_silent(peer)), 0);
    assert_eq!(visits(|| root.on_debtor_heard(peer)), 0);
    let lock = net.lock(2, "wanted");
    let mut reading = pin!(async { lock.read().await.expect("free") });
    let mut cx = Context::from_waker(Waker::noop());
    while reading.as_mut().poll(&mut cx).is_pending() {
        assert!(net.deliver_one(), "the lock is free");
    }
    let wanted = net.lock(1, "wanted");
    let mut writing = pin!(async { wanted.write().await.map(drop) });
    assert!(writing.as_mut().poll(&mut cx).is_pending());
    net.settle();
    let looks = visits(|| root.on_debtor_silent(peer));
    assert!((1..FEW).contains(&looks), "{looks}");
}

#[test]
fn the_end_of_a_session_costs_what_it_had() {
    let mut net = crowded();
    read(&mut net, 2, "lock/1");
    read(&mut net, 2, "own");
    for _ in 0..4 {
        // They rest by now.
        net.advance(Duration::from_secs(1));
        net.sweep();
    }
    let peer = net.peer_of_debtor(2);
    let looks = visits(|| net.domain(0).on_debtor_down(peer));
    assert!((1..FEW).contains(&looks), "{looks}");
    assert_eq!(
        net.domain(0).totals().loans,
        MANY as u64,
        "the other keeps its own"
    );
}

#[test]
fn a_list_in_many_pages_costs_what_there_is_and_not_that_for_each_page() {
    let net = crowded();
    let root = net.domain(0);
    let nobody = |_| (String::new(), NodeId::default());
    let mut names = Vec::new();
    let looks = visits(|| {
        let mut after = None;
        loop {
            let query = Query::List {
                prefix: b"lock/".to_vec(),
                after: after.take(),
                limit: 2,
            };
            let Answer::List { resources, more } = root.inspect(&query, &nobody, &|_, _| true)
            else {
                panic!("it is a list");
            };
            let last = resources.last().expect("no page is empty");
            after = Some((last.type_id, last.key.clone()));
            names.extend(resources.into_iter().map(|summary| summary.key));
            if !more {
                break;
            }
        }
    });
    assert_eq!(names.len(), MANY);
    assert!(names.is_sorted());
    assert!(looks < 10 * MANY, "{looks}");
}

#[test]
fn a_session_that_takes_and_returns_one_lock_after_the_other_is_remembered_for_what_it_has() {
    let mut net = crowded();
    for number in 0..MANY {
        let name = format!("passing/{number}");
        read(&mut net, 2, &name);
        net.handle(2, &name).return_spare();
        net.settle();
    }
    let peer = net.peer_of_debtor(2);
    let looks = visits(|| net.domain(0).on_debtor_down(peer));
    assert!(looks <= 64 * 18, "{looks}");
}

#[test]
fn a_client_that_waits_for_a_release_looks_only_at_what_is_held() {
    let net = crowded();
    let lock = net.lock(1, "lock/7");
    let held = {
        let mut reading = pin!(async { lock.read().await.expect("cached") });
        let mut cx = Context::from_waker(Waker::noop());
        let Poll::Ready(held) = reading.as_mut().poll(&mut cx) else {
            panic!("it is cached");
        };
        held
    };
    let (client, root) = (net.domain(1), net.peer_of_creditor(1));
    assert!(client.is_held_over(root));
    let looks = visits(|| assert!(client.is_held_over(root)));
    assert!((1..FEW).contains(&looks), "{looks}");
    drop(held);
    assert!(!client.is_held_over(root));
}

/// The work of a member that takes over half of so many locks.
struct Joined {
    /// The most resources that one step of it looks at.
    looks: usize,
    /// How often it is woken until what was lent before is back.
    wakes: usize,
    /// It told who had borrowed while others than those may have had something.
    told_early: bool,
}

/// Each lock is lent to one of a few sessions, and its book comes in one of many parts.
#[expect(clippy::too_many_lines, reason = "one scenario")]
fn join(locks: u64) -> Joined {
    let ((there, _), (joins, fake_host)) = (
        single_node::domain(single_node::ROOT),
        single_node::domain(single_node::ROOT),
    );
    let members = [("there", 1), ("joins", 2)].map(|(name, reg)| Member {
        name: name.into(),
        reg,
        address: format!("{name}:1"),
        state: MemberState::Full,
        weight: 1,
    });
    let [from, to] = members.each_ref().map(Member::id);
    let view = |epoch, members: &[Member]| {
        let view = View::new(epoch, LEASE, members.to_vec()).expect("a few members");
        Arc::new(view.founded_in(1))
    };
    let frozen = |peer: PeerId| {
        let party = Party {
            node: NodeId(peer.0),
            boot: Boot(1),
        };
        let until = Time::ZERO.after(LEASE);
        Some(Frozen { party, until })
    };
    let (mut old, mut new) = (Lender::new(from, &there), Lender::new(to, &joins));
    old.on_good_until(Time::ZERO, Time::MAX);
    new.on_good_until(Time::ZERO, Time::MAX);
    let _ = old.adopt(Time::ZERO, &view(1, &members[..1]), &frozen);
    for number in 0..locks {
        let want = Message::Want(Want {
            order: single_node::order(),
            version: Version(1),
            level: Opaque::of(&single_node::READ),
            try_only: false,
            deadline: None,
            note: None,
        });
        let key = ResourceKey::new(format!("lock/{number}").as_bytes()).expect("a name");
        let item = Item {
            key,
            ..single_node::item(want)
        };
        let delivered = there.deliver(PeerId(1 + number % 10), item);
        delivered.expect("a correct debtor");
    }
    let both = view(2, &members);
    let _ = old.adopt(Time::ZERO, &both, &frozen);
    let _ = new.adopt(Time::ZERO, &both, &|_| None);
    let (mut now, mut looks, mut wakes) = (Time::ZERO, 0, 0);
    let mut told_early = false;
    while !(old.is_relieved() && new.is_relieved()) {
        now = now.after(Duration::from_millis(1));
        old.on_tick(now);
        let has_told = report(&mut new, &mut old, [to, from], now);
        told_early |= has_told && now < Time::ZERO.after(LEASE);
        let step = visits(|| new.on_tick(now));
        looks = looks.max(step);
        let step = visits(|| {
            report(&mut old, &mut new, [from, to], now);
        });
        looks = looks.max(step);
    }
    assert!(joins.totals().loans > locks / 3, "about half of them");
    let next = |new: &Lender| {
        [new.next_tick(), joins.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    };
    while let Some(next) = next(&new) {
        now = now.max(next);
        fake_host.clock.set(now);
        looks = looks.max(visits(|| new.on_tick(now)));
        let has_told = report(&mut new, &mut old, [to, from], now);
        told_early |= has_told && now < Time::ZERO.after(LEASE);
        joins.on_deadline(now);
        wakes += 1;
    }
    assert_eq!(joins.totals().loans, 0, "nobody claimed them");
    Joined {
        looks,
        wakes,
        told_early,
    }
}

/// One member tells another what it has to, and hears the answer. Returns whether it told who has borrowed.
fn report(from: &mut Lender, to: &mut Lender, [from_id, to_id]: [RootId; 2], now: Time) -> bool {
    let Some(Body::Report(report)) = from.say(now, to_id) else {
        return false;
    };
    let has_told = report.borrowers.is_some();
    if let Some(Body::ReportAck {
        epoch,
        part,
        is_active,
        borrowers,
        ..
    }) = to.on_report(now, from_id, report)
    {
        from.on_report_ack(to_id, epoch, part, is_active);
        if let Some(next) = borrowers {
            from.on_borrowers_ack(to_id, epoch, next);
        }
    }
    has_told
}

#[test]
fn a_member_tells_who_has_borrowed_once_nobody_has_anything_of_the_root_before_it() {
    let Joined { told_early, .. } = join(60);
    assert!(!told_early);
}

#[test]
fn a_member_that_joins_opens_the_books_that_it_is_given_some_at_a_time() {
    let Joined { looks, .. } = join(6_000);
    // Each of 256 several times.
    assert!(looks < 2_000, "{looks} in one step");
}

#[test]
fn what_was_lent_before_a_member_joined_is_taken_back_together() {
    let Joined { wakes, .. } = join(6_000);
    assert!(wakes < 8, "{wakes} times");
}

#[test]
fn a_member_whose_time_is_over_lends_nothing_by_the_time_at_which_the_packet_came() {
    let lends = |is_known: bool, now: Duration| {
        let (domain, fake_host) = single_node::domain(single_node::ROOT);
        let member = Member {
            name: "here".into(),
            reg: 1,
            address: "here:1".into(),
            state: MemberState::Full,
            weight: 1,
        };
        let mut lender = Lender::new(member.id(), &domain);
        lender.on_good_until(Time::ZERO, Time::ZERO.after(LEASE));
        let view = View::new(1, LEASE, vec![member]).expect("one member");
        let _ = lender.adopt(Time::ZERO, &Arc::new(view.founded_in(1)), &|_| None);
        let _handle = is_known.then(|| single_node::lock(&domain));
        fake_host.clock.advance(now);
        let want = Message::Want(Want {
            order: single_node::order(),
            version: Version(1),
            level: Opaque::of(&single_node::READ),
            try_only: false,
            deadline: None,
            note: None,
        });
        let delivered = domain.deliver_at(Some(Time::ZERO), PeerId(1), single_node::item(want));
        delivered.expect("a correct debtor");
        let said = fake_host.said();
        said.iter()
            .any(|(_, item)| matches!(item.message, Message::Grant(_)))
    };
    for is_known in [false, true] {
        assert!(lends(is_known, LEASE / 2));
        assert!(!lends(is_known, LEASE));
    }
}
