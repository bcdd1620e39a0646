//! Tests of eviction: what is not used goes home and vanishes, and what is used stays.

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rm_core::id::PeerId;
use rm_core::policy::Policy;
use rm_core::resource::ResourceType as _;
use rm_core::runtime::DomainSettings;
use rm_rwlock::{RwCredit, RwLockType};

use crate::net::{Net, key};

const MINUTE: Duration = Duration::from_secs(60);

/// A root, and a debtor with these settings.
fn pair(change: impl Fn(&mut DomainSettings)) -> Net {
    Net::new(&[0], 1, |node, settings| {
        if node == 1 {
            change(settings);
        }
    })
}

/// Runs a request to its end: nobody is in its way.
fn now<F: Future>(net: &mut Net, future: F) -> F::Output {
    let mut future = pin!(future);
    let mut cx = Context::from_waker(Waker::noop());
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut cx) {
            return output;
        }
        assert!(net.deliver_one(), "it waits for nothing");
    }
}

/// Reads the lock `name` at the debtor, and lets go of everything at once.
fn read(net: &mut Net, name: &str) {
    let lock = net.lock(1, name);
    drop(now(net, async { lock.read().await.expect("free") }));
}

fn write(net: &mut Net, node: usize, name: &str) -> u64 {
    let lock = net.lock(node, name);
    now(net, async { lock.write().await.expect("free").fence() })
}

fn is_cached(net: &Net, name: &str) -> bool {
    net.lock(1, name).try_read_cached().is_some()
}

/// Wakes the debtor's book of a lock, which is compact after its first use: a sweep goes another way for a book that is awake.
fn wake_if(is_awake: bool, net: &Net, name: &str) {
    if is_awake {
        net.handle(1, name).with_owner(|_| ());
    }
}

/// As many sweeps as it takes to meet everything a few times.
fn sweeps(net: &mut Net) {
    for _ in 0..6 {
        net.sweep();
    }
}

#[test]
fn credit_goes_home_when_it_was_not_used_for_the_idle_time_and_not_before() {
    for is_awake in [false, true] {
        let mut net = pair(|settings| settings.idle_time = Some(10 * MINUTE));
        read(&mut net, "x");
        wake_if(is_awake, &net, "x");
        sweeps(&mut net);
        net.advance(10 * MINUTE - Duration::from_secs(1));
        sweeps(&mut net);
        assert_eq!(net.domain(1).totals().idle_returns, 0);
        assert_eq!(net.domain(0).totals().loans, 1);
        net.advance(Duration::from_secs(2));
        sweeps(&mut net);
        assert_eq!(net.domain(1).totals().idle_returns, 1);
        assert_eq!(net.sent().1, 1, "it went home once");
        for node in [0, 1] {
            assert_eq!(net.domain(node).totals().resources, 0);
        }
    }
}

#[test]
fn a_sweep_tells_whether_anything_was_used_since_the_one_before() {
    let mut net = pair(|_| {});
    for _ in 0..2 {
        read(&mut net, "x");
        assert!(net.domain(1).sweep_once());
        sweeps(&mut net);
        assert!(!net.domain(1).sweep_once());
    }
}

#[test]
fn without_an_idle_time_credit_stays() {
    let mut net = pair(|settings| settings.idle_time = None);
    read(&mut net, "x");
    net.advance(1_000_000 * MINUTE);
    sweeps(&mut net);
    net.advance(1_000_000 * MINUTE);
    sweeps(&mut net);
    assert!(is_cached(&net, "x"));
}

#[test]
fn credit_beside_a_hold_stays_and_its_age_counts_from_the_release() {
    let mut net = pair(|settings| {
        settings.owner = settings.owner.clone().with_policy(Policy::Max);
        settings.idle_time = Some(MINUTE);
    });
    let lock = net.lock(1, "x");
    let held = now(&mut net, async { lock.read().await.expect("free") });
    net.advance(5 * MINUTE);
    sweeps(&mut net);
    assert_eq!(net.sent().1, 0);
    drop(held);
    net.advance(MINUTE - Duration::from_secs(1));
    sweeps(&mut net);
    assert_eq!(net.sent().1, 0);
    net.advance(MINUTE);
    sweeps(&mut net);
    assert_eq!(net.sent().1, 1);
}

#[test]
fn what_becomes_of_sessions_with_others_is_no_use_of_idle_credit() {
    let mut net = pair(|settings| settings.idle_time = Some(2 * MINUTE));
    let kept = net.lock(1, "x");
    drop(now(&mut net, async { kept.read().await.expect("free") }));
    sweeps(&mut net);
    // Short clients come and go there, and none of them ever asked for it.
    for client in 1_000..1_030 {
        net.advance(Duration::from_secs(5));
        net.domain(1).on_debtor_silent(PeerId(client));
        net.domain(1).on_debtor_down(PeerId(client));
        sweeps(&mut net);
    }
    assert_eq!(net.domain(1).totals().idle_returns, 1);
}

#[test]
fn a_lock_that_its_user_keeps_but_does_not_use_goes_home_and_works_again() {
    for is_awake in [false, true] {
        let mut net = pair(|settings| settings.idle_time = Some(MINUTE));
        let lock = net.lock(1, "x");
        drop(now(&mut net, async { lock.read().await.expect("free") }));
        wake_if(is_awake, &net, "x");
        sweeps(&mut net);
        net.advance(2 * MINUTE);
        sweeps(&mut net);
        assert_eq!(net.domain(0).totals().resources, 0);
        drop(now(&mut net, async { lock.read().await.expect("free") }));
        net.check("x");
    }
}

#[test]
fn a_crowd_is_no_larger_than_its_limit_by_more_than_a_few() {
    let mut net = pair(|settings| settings.cached_max = 1000);
    for number in 0..4_000 {
        read(&mut net, &format!("name-{number}"));
    }
    let crowd = net.domain(1).totals().resources;
    assert!(crowd <= 1100, "{crowd}");
    sweeps(&mut net);
    let totals = net.domain(1).totals();
    assert!((900..=1000).contains(&totals.resources), "{totals:?}");
    assert_eq!(totals.evictions + totals.resources, 4_000);
    assert_eq!(net.domain(0).totals().loans, totals.resources);
}

#[test]
fn a_crowd_takes_no_more_memory_than_it_may() {
    let mut net = pair(|settings| settings.cached_bytes_max = 200_000);
    for number in 0..5_000 {
        read(&mut net, &format!("name-{number}"));
    }
    sweeps(&mut net);
    let totals = net.domain(1).totals();
    // 150 to 1,100 bytes each.
    assert!((180..=1400).contains(&totals.resources), "{totals:?}");
}

#[test]
fn what_was_used_longest_ago_goes_first() {
    let mut net = pair(|settings| {
        settings.cached_max = 512;
        settings.idle_time = None;
    });
    let name = |number: u32| format!("name-{number}");
    for number in 0..512 {
        read(&mut net, &name(number));
        net.advance(Duration::from_secs(1));
    }
    sweeps(&mut net);
    for number in 512..768 {
        read(&mut net, &name(number));
        net.advance(Duration::from_secs(1));
    }
    // The root is asked: a look at the debtor would be a use.
    let is_lent = |number: &u32| {
        !net.domain(0)
            .debtors(RwLockType::ID, &key(&name(*number)))
            .is_empty()
    };
    let stayed = |numbers: core::ops::Range<u32>| numbers.filter(is_lent).count();
    let (first, second, last) = (stayed(0..256), stayed(256..512), stayed(512..768));
    // By true order of use 0, 256 and 256.
    assert!(
        first <= 100 && second >= 160 && last >= 230,
        "{first}, {second}, {last}"
    );
}

#[test]
fn a_scan_over_many_names_leaves_most_of_the_working_set_cached() {
    let mut net = pair(|settings| {
        settings.cached_max = 1024;
        settings.idle_time = None;
    });
    let working: Vec<_> = (0..128).map(|number| format!("hot-{number}")).collect();
    for _ in 0..4 {
        working.iter().for_each(|name| read(&mut net, name));
        net.sweep();
    }
    let asked_before = net.domain(1).totals().asked_acquires;
    for number in 0..4096 {
        read(&mut net, &format!("scanned-{number}"));
        net.advance(Duration::from_millis(100));
        // Each of the working set is used once among 1,024 names of the scan: a list in order of use would have lost
        // it each time.
        if number % 8 == 0 {
            read(&mut net, &working[number / 8 % working.len()]);
        }
    }
    let asked = net.domain(1).totals().asked_acquires - asked_before - 4096;
    assert!(asked <= 512 / 4, "{asked} of 512 uses were not cached");
}

#[test]
fn credit_that_is_recalled_goes_home_once() {
    let mut net = pair(|settings| settings.idle_time = Some(MINUTE));
    read(&mut net, "x");
    sweeps(&mut net);
    net.advance(2 * MINUTE);
    // The recall is under way when the debtor sends its credit home.
    let lock = net.lock(0, "x");
    let mut writing = pin!(async { lock.write().await.expect("granted").fence() });
    let mut cx = Context::from_waker(Waker::noop());
    assert!(writing.as_mut().poll(&mut cx).is_pending());
    net.domain(1).sweep();
    net.settle();
    assert!(writing.as_mut().poll(&mut cx).is_ready());
    assert_eq!(net.sent().1, 1);
    net.check("x");
}

#[test]
fn a_lock_at_rest_is_cached_still() {
    let mut net = pair(|_| {});
    let first = write(&mut net, 1, "x");
    sweeps(&mut net);
    let sent = net.sent();
    let second = write(&mut net, 1, "x");
    assert_eq!(net.sent(), sent, "it took no message");
    assert!(second > first);
    sweeps(&mut net);
    let third = write(&mut net, 0, "x");
    assert!(third > second, "the root at rest knew whom to ask");
    net.check("x");
}

#[test]
fn a_lock_whose_handle_is_kept_is_cached_still_when_it_was_not_used_for_a_while() {
    for is_awake in [false, true] {
        let mut net = pair(|_| {});
        let lock = net.lock(1, "x");
        let first = now(&mut net, async {
            lock.write().await.expect("free").fence()
        });
        let (sent, totals) = (net.sent(), net.domain(1).totals());
        wake_if(is_awake, &net, "x");
        sweeps(&mut net);
        assert_eq!(net.domain(1).totals(), totals, "nothing is counted twice");
        let second = now(&mut net, async {
            lock.write().await.expect("free").fence()
        });
        assert_eq!(net.sent(), sent, "it took no message");
        assert!(second > first);
        sweeps(&mut net);
        let third = write(&mut net, 0, "x");
        assert!(third > second, "what slept answered the recall");
        net.check("x");
    }
}

#[test]
fn a_lock_whose_handle_is_kept_is_lost_with_its_session_though_it_sleeps() {
    for is_awake in [false, true] {
        let mut net = pair(|_| {});
        let lock = net.lock(1, "x");
        drop(now(&mut net, async { lock.write().await.expect("free") }));
        wake_if(is_awake, &net, "x");
        sweeps(&mut net);
        net.end(1);
        net.join(1);
        assert!(lock.try_read_cached().is_none());
        write(&mut net, 0, "x");
        drop(now(&mut net, async { lock.write().await.expect("free") }));
        net.settle();
        net.check("x");
    }
}

#[test]
fn a_guard_and_a_watch_keep_their_lock_awake() {
    let mut net = pair(|_| {});
    let (held, watched) = (net.lock(1, "held"), net.handle(1, "watched"));
    let guard = now(&mut net, async { held.read().await.expect("free") });
    read(&mut net, "watched");
    let mut leaving = pin!(watched.leaving());
    sweeps(&mut net);
    assert!(guard.is_valid());
    write(&mut net, 0, "watched");
    let mut cx = Context::from_waker(Waker::noop());
    assert!(
        leaving.as_mut().poll(&mut cx).is_ready(),
        "what left was seen"
    );
    drop(guard);
    write(&mut net, 0, "held");
    net.check("held");
}

#[test]
fn what_rests_at_a_debtor_is_lost_with_its_session() {
    for is_awake in [false, true] {
        let mut net = pair(|_| {});
        write(&mut net, 1, "x");
        wake_if(is_awake, &net, "x");
        sweeps(&mut net);
        net.end(1);
        net.join(1);
        assert!(!is_cached(&net, "x"));
        write(&mut net, 0, "x");
        write(&mut net, 1, "x");
        net.settle();
        net.check("x");
    }
}

#[test]
fn what_rests_at_a_root_comes_back_when_its_debtor_is_gone_and_tokens_go_on_rising() {
    let mut net = pair(|_| {});
    let before = write(&mut net, 1, "x");
    sweeps(&mut net);
    net.end(1);
    assert_eq!(net.domain(0).totals().resources, 0, "nothing of it is left");
    let after = write(&mut net, 0, "x");
    assert!(after > before);
}

#[test]
fn a_debtor_that_fell_silent_while_its_loan_rested_is_lent_nothing_until_it_is_heard() {
    let mut net = pair(|_| {});
    read(&mut net, "x");
    sweeps(&mut net);
    let peer = net.peer_of_debtor(1);
    net.domain(0).on_debtor_silent(peer);
    let lock = net.lock(1, "x");
    let mut writing = pin!(async { lock.write().await.expect("granted").fence() });
    let mut cx = Context::from_waker(Waker::noop());
    assert!(writing.as_mut().poll(&mut cx).is_pending());
    net.settle();
    assert!(writing.as_mut().poll(&mut cx).is_pending());
    net.domain(0).on_debtor_heard(peer);
    net.settle();
    assert!(writing.as_mut().poll(&mut cx).is_ready());
}

#[test]
fn a_root_at_rest_wakes_in_the_epoch_that_began_meanwhile() {
    let mut net = pair(|_| {});
    read(&mut net, "x");
    sweeps(&mut net);
    net.domain(0).on_epoch(7);
    assert_eq!(write(&mut net, 0, "x") >> 32, 7);
}

#[test]
fn one_sweep_sends_a_bounded_number_home() {
    let mut net = pair(|settings| settings.idle_time = Some(MINUTE));
    for number in 0..17_000 {
        read(&mut net, &format!("name-{number}"));
    }
    sweeps(&mut net);
    net.advance(2 * MINUTE);
    net.domain(1).sweep();
    let returns = net.sent().1;
    assert!((1..=16_384).contains(&returns), "{returns}");
    net.settle();
    sweeps(&mut net);
    assert_eq!(net.sent().1, 17_000);
    assert_eq!(net.domain(1).totals().resources, 0);
}

#[test]
fn what_is_listed_and_counted_is_the_same_at_rest() {
    for is_awake in [false, true] {
        let mut net = pair(|_| {});
        for name in ["a", "b", "c"] {
            read(&mut net, name);
        }
        let list = |net: &Net| {
            let query = rm_core::inspect::Query::List {
                prefix: Vec::new(),
                after: None,
                limit: 2,
            };
            let nobody = |_| (String::new(), rm_core::id::NodeId::default());
            net.domain(0).inspect(&query, &nobody, &|_, _| true)
        };
        let (before, totals) = (list(&net), net.domain(1).totals());
        wake_if(is_awake, &net, "a");
        sweeps(&mut net);
        assert_eq!(list(&net), before);
        assert_eq!(net.domain(1).totals(), totals);
        let debtors = net.domain(0).debtors(RwLockType::ID, &key("a"));
        assert_eq!(debtors, [net.peer_of_debtor(1)]);
    }
}

#[test]
fn the_value_of_a_lock_outlives_the_rest_of_its_root() {
    let mut net = pair(|settings| settings.idle_time = Some(MINUTE));
    let lock = net.handle(0, "x");
    let ask = rm_core::runtime::Ask::new(*lock.capital());
    let held = now(&mut net, rm_core::runtime::Acquire::new(lock, ask)).expect("free");
    held.set_value(b"seven").expect("it is exclusive");
    drop(held);
    sweeps(&mut net);
    let lock = net.handle(1, "x");
    let ask = rm_core::runtime::Ask::new(RwCredit::READ);
    let held = now(&mut net, rm_core::runtime::Acquire::new(lock, ask)).expect("free");
    let value = held.value().expect("not lost").expect("it was written");
    assert_eq!(&value.bytes[..], b"seven");
}

#[test]
fn a_hold_of_a_compact_book_is_counted_as_one_that_is_awake() {
    let mut net = pair(|_| {});
    let lock = net.lock(1, "x");
    let held = now(&mut net, lock.write()).expect("free");
    net.advance(MINUTE);
    let counted = |net: &Net| {
        let totals = net.domain(1).totals();
        let over = net.domain(1).holds_over(net.peer_of_creditor(1));
        (
            over,
            totals.holds,
            totals.asked_acquires,
            totals.oldest_hold,
        )
    };
    assert_eq!(counted(&net), (1, 1, 1, MINUTE));
    assert!(held.is_valid());
    assert_eq!(counted(&net), (1, 1, 1, MINUTE));
    sweeps(&mut net);
    assert_eq!(counted(&net), (1, 1, 1, MINUTE));
    drop(held);
    assert_eq!(counted(&net), (0, 0, 1, Duration::ZERO));
}

#[test]
fn a_compact_book_keeps_the_amount_token_and_label_of_its_hold() {
    for policy in [Policy::Exact, Policy::Max] {
        let mut net = Net::new(&[0], 1, |_, settings| settings.owner.policy = policy);
        let (x, y) = (net.lock(1, "x"), net.lock(1, "y"));
        let reader = now(&mut net, x.read().label("report")).expect("free");
        let writer = now(&mut net, y.write().label("resize")).expect("free");
        let booked = |name| {
            net.handle(1, name).with_owner(|owner| {
                let (_, hold) = owner.holds().next().expect("it is held");
                let label = hold.note.as_ref().expect("a note").label.clone();
                (hold.credit, hold.fence, label)
            })
        };
        let all = *net.handle(1, "y").capital();
        assert_eq!(
            booked("x"),
            (RwCredit::READ, reader.fence(), "report".into())
        );
        assert_eq!(booked("y"), (all, writer.fence(), "resize".into()));
    }
}

#[test]
fn a_hold_of_a_compact_book_is_lost_with_its_lease() {
    let mut net = pair(|_| {});
    net.end(1);
    net.join_until(1, net.now().after(MINUTE));
    let lock = net.lock(1, "x");
    let held = now(&mut net, lock.write()).expect("free");
    net.advance(MINUTE);
    assert!(!held.is_valid());
}

#[test]
fn a_shard_that_was_found_empty_is_swept_again_once_it_is_used() {
    let mut net = pair(|settings| settings.idle_time = Some(MINUTE));
    for _ in 0..2 {
        read(&mut net, "x");
        sweeps(&mut net);
        net.advance(2 * MINUTE);
        sweeps(&mut net);
        assert_eq!(
            [0, 1].map(|node| net.domain(node).totals().resources),
            [0, 0]
        );
    }
}

#[test]
fn the_age_of_a_hold_that_was_compacted_again_counts_from_its_release() {
    let mut net = pair(|settings| settings.idle_time = Some(MINUTE));
    let lock = net.lock(1, "x");
    let held = now(&mut net, lock.write()).expect("free");
    assert!(held.is_valid());
    sweeps(&mut net);
    net.advance(5 * MINUTE);
    sweeps(&mut net);
    drop(held);
    sweeps(&mut net);
    assert!(is_cached(&net, "x"));
}
