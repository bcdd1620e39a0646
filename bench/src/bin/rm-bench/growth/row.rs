//! The workloads of the growth table, one per row.

use core::future::IntoFuture as _;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::Arc;

use rm_core::credit::{Classes, Credit as _, Opaque};
use rm_core::driver::Driver;
use rm_core::id::PeerId;
use rm_core::item::Item;
use rm_core::message::Message;
use rm_core::runtime::{Domain, Host as _, block_on};
use rm_core::time::Time;
use rm_core::view::{Member, MemberState, RootId, View};
use rm_dlm::manager::{Call, Flags, Join, Manager, Status};
use rm_protocol::cluster::{Frozen, Lender, Route};
use rm_rwlock::{RwCredit, RwLock, RwLockType};
use rm_types::byte_range::Mode;

use super::fake_host::{catch_up, incarnation, pass, root, want};
use super::{client, measured};

/// Number of sessions over which the lent locks are spread.
const SESSIONS: u64 = 100;

/// A lease that outlasts each workload.
const LEASE: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug)]
pub(super) enum Row {
    /// Tasks in one process wait for the same write lock, and each acquires it in turn.
    Tasks,
    /// Waiting tasks all time out at the same time.
    TimeOuts,
    /// Sessions wait for the same write lock, and each acquires it in turn.
    Writers,
    /// Sessions wait to read a lock that is held for writing, and each then acquires it.
    Readers,
    /// Sessions wait for an upgradable read of one lock, and each keeps its shares cached.
    Upgraders,
    /// A session that holds no locks becomes unresponsive, recovers and ends, while many locks are
    /// lent to other sessions.
    Event,
    /// A member joins the cluster, takes over half of the locks, and reclaims them when the old
    /// leases expire.
    Member,
    /// A client's readers and writers queue and cancel. They then queue again, and are served.
    Queue,
    /// A client borrows disjoint ranges, and releases them while a writer waits for all.
    DisjointRanges,
    /// The same with overlapping read ranges.
    OverlappingRanges,
    /// A client waits for many ranges of one lock.
    WaitingRanges,
    /// A process adopts orphaned six-mode locks.
    Orphans,
}

impl Row {
    pub(super) const ALL: [Self; 12] = [
        Self::Tasks,
        Self::TimeOuts,
        Self::Writers,
        Self::Readers,
        Self::Upgraders,
        Self::Event,
        Self::Member,
        Self::Queue,
        Self::DisjointRanges,
        Self::OverlappingRanges,
        Self::WaitingRanges,
        Self::Orphans,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Tasks => "tasks wait for one lock: to serve all",
            Self::TimeOuts => "tasks time out together",
            Self::Writers => "sessions wait to write one lock: to serve all",
            Self::Readers => "sessions wait to read one lock: to serve all",
            Self::Upgraders => "sessions wait for an upgradable read: to serve all",
            Self::Event => "one session comes and goes, with n locks lent",
            Self::Member => "a member joins, with n locks lent",
            Self::Queue => "a client's requests queue, cancel and are served",
            Self::DisjointRanges => "a client holds disjoint ranges",
            Self::OverlappingRanges => "a client holds overlapping ranges",
            Self::WaitingRanges => "a client waits for distinct ranges",
            Self::Orphans => "a process adopts orphaned locks",
        }
    }

    /// Returns the row's base size n.
    pub(super) const fn size(self) -> usize {
        match self {
            Self::Writers | Self::Readers | Self::WaitingRanges => 250,
            Self::Event => 2_000,
            Self::Member => 2_500,
            _ => 1_000,
        }
    }

    /// Returns the maximum allowed growth exponent. The limits have a small margin for logarithmic
    /// factors and batching.
    pub(super) const fn ceiling(self) -> f64 {
        match self {
            Self::Event => 0.2,
            Self::Member => 1.1,
            _ => 1.2,
        }
    }

    /// Runs the workload at size `count`.
    pub(super) fn run(self, count: usize) {
        match self {
            Self::Tasks => tasks(count),
            Self::TimeOuts => time_outs(count),
            Self::Writers => sessions(count, &RwLockType::default().write()),
            Self::Readers => sessions(count, &RwCredit::READ),
            Self::Upgraders => sessions(count, &RwCredit::UPGRADABLE),
            Self::Event => event(count),
            Self::Member => member(count),
            Self::Queue => client::queue(count),
            Self::DisjointRanges => client::held_ranges(count, Mode::Write),
            Self::OverlappingRanges => client::held_ranges(count, Mode::Read),
            Self::WaitingRanges => client::waiting_ranges(count),
            Self::Orphans => orphans(count),
        }
    }
}

fn tasks(count: usize) {
    let (domain, _) = root("root");
    let lock = RwLock::new(&domain, "hot");
    let mut cx = Context::from_waker(Waker::noop());
    let mut held = Some(block_on(lock.write().into_future()).expect("the lock is free"));
    let mut waiting: Vec<_> = (0..count)
        .map(|_| Box::pin(lock.write().into_future()))
        .collect();
    measured(|| {
        for one in &mut waiting {
            assert!(one.as_mut().poll(&mut cx).is_pending());
        }
        for one in &mut waiting {
            drop(held.take());
            let Poll::Ready(Ok(guard)) = one.as_mut().poll(&mut cx) else {
                panic!("the oldest waiter gets the lock");
            };
            held = Some(guard);
        }
    });
}

fn time_outs(count: usize) {
    let (domain, fake_host) = root("root");
    let lock = RwLock::new(&domain, "hot");
    let mut cx = Context::from_waker(Waker::noop());
    let _held = block_on(lock.write().into_future()).expect("the lock is free");
    let limit = Duration::from_secs(1);
    let mut waiting: Vec<_> = (0..count)
        .map(|_| Box::pin(lock.write().timeout(limit).into_future()))
        .collect();
    for one in &mut waiting {
        assert!(one.as_mut().poll(&mut cx).is_pending());
    }
    measured(|| pass(&domain, &fake_host, 2 * limit));
    assert!(
        waiting
            .iter_mut()
            .all(|one| one.as_mut().poll(&mut cx).is_ready())
    );
}

/// Serves `count` sessions that request a lock while another session holds it
/// for writing. Each session returns its grant immediately, except for an upgradable read's shares.
fn sessions(count: usize, level: &RwCredit) {
    let (domain, fake_host) = root("root");
    let deliver = |peer, item| {
        Driver::of(&domain)
            .deliver(peer, item)
            .expect("the message is valid")
    };
    deliver(PeerId(1), want(1, 1, "hot", &RwLockType::default().write()));
    measured(|| {
        for session in (2..).take(count) {
            deliver(PeerId(session), want(session, session, "hot", level));
        }
        let mut served = 0;
        while served < count {
            let said = fake_host.said();
            assert!(!said.is_empty(), "a waiter is served");
            for (peer, item) in said {
                if let Message::Grant(grant) = item.message {
                    served += usize::from(peer != PeerId(1));
                    let delta = match *level == RwCredit::UPGRADABLE && peer != PeerId(1) {
                        true => Opaque::of(&level.less(&RwCredit::READ)),
                        false => grant.delta,
                    };
                    let back = Message::Return {
                        loan: grant.loan,
                        delta,
                        fence: grant.fence,
                        value: None,
                        classes: Classes::NONE,
                    };
                    let item = Item {
                        message: back,
                        ..item
                    };
                    deliver(peer, item);
                }
            }
            catch_up(&domain, &fake_host);
        }
    });
}

fn orphans(count: usize) {
    let call = |index, flags| Call::lock(format!("lock/{index}"), rm_dlm::Mode::Ex).flags(flags);
    let manager = Manager::new(rm_dlm::doc::domain(), |task| drop(tokio::spawn(task)));
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.expect("a runtime").block_on(async {
        let space = manager.join("volumes", Join::New).await.expect("joined");
        let (former, successor) = (space.session(1), space.session(2));
        for index in 0..count {
            let id = former.lock(call(index, Flags::PERSISTENT)).expect("valid");
            assert_eq!(former.outcome(id).await.status, Status::Granted);
        }
        drop(former);

        // Start in the middle, so that a linear search from either end is slow.
        measured(|| {
            for index in (count / 2..count).chain(0..count / 2) {
                successor.lock(call(index, Flags::ORPHAN)).expect("adopted");
            }
        });
    });
}

fn event(count: usize) {
    let (domain, fake_host) = root("root");
    lend(&domain, count as u64);
    // Let the sweep compact the idle locks, as it does in a server.
    for _ in 0..(3 * count / 16_384 + 3) {
        fake_host.clock.advance(Duration::from_secs(1));
        Driver::of(&domain).sweep();
    }
    let untrusted = PeerId(SESSIONS + 1);
    measured(|| {
        Driver::of(&domain).on_debtor_unresponsive(untrusted);
        Driver::of(&domain).on_debtor_heard(untrusted);
        Driver::of(&domain).on_debtor_down(untrusted);
    });
}

/// Lends read credit for `count` locks, spread over the sessions.
fn lend(domain: &Domain, count: u64) {
    for n in 0..count {
        let session = 1 + n % SESSIONS;
        let item = want(session, n, &format!("lock/{n}"), &RwCredit::READ);
        Driver::of(domain)
            .deliver(PeerId(session), item)
            .expect("the message is valid");
    }
}

fn member(count: usize) {
    let ((there, fake_host), (joins, its_host)) = (root("there"), root("joins"));
    let members = [("there", 1), ("joins", 2)].map(|(name, reg)| Member {
        name: name.into(),
        reg,
        address: "127.0.0.1:7600".into(),
        state: MemberState::Full,
        weight: 1,
    });
    let ids = members.each_ref().map(Member::id);
    let view = |epoch, members| {
        let view = View::new(epoch, LEASE, members).expect("the view is valid");
        Arc::new(view.founded_in(1))
    };
    let first = view(1, vec![members[0].clone()]);
    let second = view(2, members.to_vec());
    let now = fake_host.now();
    let mut lenders = [Lender::new(ids[0], &there), Lender::new(ids[1], &joins)];
    for lender in &mut lenders {
        lender.on_good_until(now, Time::MAX);
    }
    // Each session last renewed its lease at a different time.
    let frozen = |peer: PeerId| {
        let renewed = LEASE * (peer.0 as u32) / (4 * SESSIONS as u32);
        Some(Frozen {
            party: incarnation(peer.0),
            until: now.after(LEASE - renewed),
        })
    };
    let _ = lenders[0].adopt(now, &first, &frozen);
    lend(&there, count as u64);
    measured(|| {
        let _ = lenders[0].adopt(now, &second, &frozen);
        let _ = lenders[1].adopt(now, &second, &|_| None);
        let mut at = now;
        while !lenders.iter().all(Lender::is_handed_over) {
            at = at.after(Duration::from_micros(10));
            talk(&mut lenders, ids, at);
        }
        // Run until all earlier loans have been reclaimed.
        let next = |lender: &Lender| {
            let times = [lender.next_tick(), Driver::of(&joins).next_deadline()];
            times.into_iter().flatten().min()
        };
        while let Some(next) = next(&lenders[1]) {
            at = at.max(next);
            talk(&mut lenders, ids, at);
            pass(&joins, &its_host, at.since(its_host.now()));
        }
    });
}

/// Runs due timers and exchanges reports between the two members.
fn talk([there, joins]: &mut [Lender; 2], ids: [RootId; 2], now: Time) {
    for lender in [&mut *there, &mut *joins] {
        if lender.next_tick().is_some_and(|next| next <= now) {
            lender.on_tick(now);
        }
    }
    report(there, joins, ids, now);
    report(joins, there, [ids[1], ids[0]], now);
}

fn report(from: &mut Lender, to: &mut Lender, [from_id, to_id]: [RootId; 2], now: Time) {
    if let Some(message) = from.say(now, to_id)
        && let Some(response) = to.on_message(now, from_id, Route::Direct, message)
    {
        let _ = from.on_message(now, to_id, Route::Direct, response);
    }
}
