//! Tests of cache eviction. A debtor returns unused credit and evicts the resource, but keeps the
//! resources that are in use.

use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::id::PeerId;
use rm_core::policy::Policy;
use rm_core::resource::ResourceType as _;
use rm_core::runtime::DomainSettings;
use rm_rwlock::{RwCredit, RwLockType};

use crate::net::{Net, key, now, write};

const MINUTE: Duration = Duration::from_secs(60);

/// Creates a root and a debtor, and applies `change` to the debtor's settings.
fn pair(change: impl Fn(&mut DomainSettings)) -> Net {
    Net::new(&[0], 1, |node, settings| {
        if node == 1 {
            change(settings);
        }
    })
}

/// Acquires the read lock `name` at the debtor, and immediately drops the guard and the handle.
fn read(net: &mut Net, name: &str) {
    let lock = net.lock(1, name);
    drop(now(net, async { lock.read().await.expect("free") }));
}

fn is_cached(net: &Net, name: &str) -> bool {
    net.lock(1, name).try_read_cached().is_some()
}

/// If `is_awake` is set, expands the debtor's state for a lock from its compact form to its full
/// form. The state is compact after the first use, and eviction sweeps treat the two forms
/// differently.
fn wake_if(is_awake: bool, net: &Net, name: &str) {
    if is_awake {
        net.handle(1, name).with_owner(|_| ());
    }
}

/// Runs enough eviction sweeps to visit every resource several times.
fn sweeps(net: &mut Net) {
    for _ in 0..6 {
        net.sweep();
    }
}

#[test]
fn credit_is_returned_after_the_idle_time_and_not_before() {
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
        assert_eq!(net.sent().1, 1, "the credit was returned once");
        for node in [0, 1] {
            assert_eq!(net.domain(node).totals().resources, 0);
        }
    }
}

#[test]
fn credit_that_is_used_during_a_sweep_stays() {
    let mut net = pair(|settings| settings.idle_time = Some(MINUTE));
    let sweep_start = net.now();
    net.advance(Duration::from_secs(1));
    read(&mut net, "x");
    sweeps(&mut net);

    // A sweep reads the clock only at its start, so another thread can record a later use.
    net.network.clock.set(sweep_start);
    sweeps(&mut net);
    assert!(is_cached(&net, "x"));
}

#[test]
fn sweep_reports_whether_anything_was_used_since_the_last_sweep() {
    let mut net = pair(|_| {});
    for _ in 0..2 {
        read(&mut net, "x");
        assert!(Driver::of(net.domain(1)).sweep());
        sweeps(&mut net);
        assert!(!Driver::of(net.domain(1)).sweep());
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
fn spare_credit_of_a_held_lock_stays_and_ages_from_the_release() {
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
fn events_of_unrelated_sessions_do_not_reset_the_idle_time() {
    let mut net = pair(|settings| settings.idle_time = Some(2 * MINUTE));
    let kept = net.lock(1, "x");
    drop(now(&mut net, async { kept.read().await.expect("free") }));
    sweeps(&mut net);
    // Short-lived clients connect to the debtor and disconnect without requesting the lock.
    for client in 1_000..1_030 {
        net.advance(Duration::from_secs(5));
        Driver::of(net.domain(1)).on_debtor_unresponsive(PeerId(client));
        Driver::of(net.domain(1)).on_debtor_down(PeerId(client));
        sweeps(&mut net);
    }
    assert_eq!(net.domain(1).totals().idle_returns, 1);
}

#[test]
fn idle_lock_with_a_live_handle_is_returned_and_stays_usable() {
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
fn cache_exceeds_its_entry_limit_only_slightly() {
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
fn cache_respects_its_memory_limit() {
    let mut net = pair(|settings| settings.cached_bytes_max = 200_000);
    for number in 0..5_000 {
        read(&mut net, &format!("name-{number}"));
    }
    sweeps(&mut net);
    let totals = net.domain(1).totals();
    // Each resource takes 150 to 1,100 bytes.
    assert!((180..=1400).contains(&totals.resources), "{totals:?}");
}

#[test]
fn least_recently_used_resources_are_evicted_first() {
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
    // Ask the root which locks are still lent, because inspecting a lock at the debtor would count
    // as using it.
    let is_lent = |number: &u32| {
        !Driver::of(net.domain(0))
            .debtors(RwLockType::ID, &key(&name(*number)))
            .is_empty()
    };
    let stayed = |numbers: core::ops::Range<u32>| numbers.filter(is_lent).count();
    let (first, second, last) = (stayed(0..256), stayed(256..512), stayed(512..768));
    // Exact LRU eviction would keep none of the first 256 locks and all of the other 512. The
    // actual policy only approximates LRU.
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
        // Each frequently used lock is read once per 1,024 scanned names, so exact LRU eviction
        // would drop it before every use.
        if number % 8 == 0 {
            read(&mut net, &working[number / 8 % working.len()]);
        }
    }
    let asked = net.domain(1).totals().asked_acquires - asked_before - 4096;
    assert!(asked <= 512 / 4, "{asked} of 512 uses were not cached");
}

#[test]
fn recalled_idle_credit_is_returned_once() {
    let mut net = pair(|settings| settings.idle_time = Some(MINUTE));
    read(&mut net, "x");
    sweeps(&mut net);
    net.advance(2 * MINUTE);
    // The recall is in flight when the debtor returns its credit.
    let lock = net.lock(0, "x");
    let mut writing = pin!(async { lock.write().await.expect("granted").fence() });
    let mut cx = Context::from_waker(Waker::noop());
    assert!(writing.as_mut().poll(&mut cx).is_pending());
    Driver::of(net.domain(1)).sweep();
    net.settle();
    assert!(writing.as_mut().poll(&mut cx).is_ready());
    assert_eq!(net.sent().1, 1);
    net.check("x");
}

#[test]
fn lock_at_rest_is_still_cached() {
    let mut net = pair(|_| {});
    let first = write(&mut net, 1, "x");
    sweeps(&mut net);
    let sent = net.sent();
    let second = write(&mut net, 1, "x");
    assert_eq!(net.sent(), sent, "no message was sent");
    assert!(second > first);
    sweeps(&mut net);
    let third = write(&mut net, 0, "x");
    assert!(
        third > second,
        "the root at rest recalled from the right debtor"
    );
    net.check("x");
}

#[test]
fn unused_lock_with_a_live_handle_is_still_cached() {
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
        assert_eq!(net.sent(), sent, "no message was sent");
        assert!(second > first);
        sweeps(&mut net);
        let third = write(&mut net, 0, "x");
        assert!(third > second, "the compacted lock answered the recall");
        net.check("x");
    }
}

#[test]
fn compacted_lock_with_a_live_handle_is_lost_with_its_session() {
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
fn guard_or_watcher_prevents_compaction() {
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
        "the watcher saw the credit leave"
    );
    drop(guard);
    write(&mut net, 0, "held");
    net.check("held");
}

#[test]
fn credit_at_rest_is_lost_with_its_session() {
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
fn loan_at_rest_is_reclaimed_when_the_session_ends_and_tokens_keep_increasing() {
    let mut net = pair(|_| {});
    let before = write(&mut net, 1, "x");
    sweeps(&mut net);
    net.end(1);
    assert_eq!(
        net.domain(0).totals().resources,
        0,
        "the resource was evicted"
    );
    let after = write(&mut net, 0, "x");
    assert!(after > before);
}

#[test]
fn unresponsive_debtor_with_a_loan_at_rest_gets_no_credit_until_it_responds() {
    let mut net = pair(|_| {});
    read(&mut net, "x");
    sweeps(&mut net);
    let peer = net.peer_of_debtor(1);
    Driver::of(net.domain(0)).on_debtor_unresponsive(peer);
    let lock = net.lock(1, "x");
    let mut writing = pin!(async { lock.write().await.expect("granted").fence() });
    let mut cx = Context::from_waker(Waker::noop());
    assert!(writing.as_mut().poll(&mut cx).is_pending());
    net.settle();
    assert!(writing.as_mut().poll(&mut cx).is_pending());
    Driver::of(net.domain(0)).on_debtor_heard(peer);
    net.settle();
    assert!(writing.as_mut().poll(&mut cx).is_ready());
}

#[test]
fn root_resource_at_rest_resumes_in_the_current_epoch() {
    let mut net = pair(|_| {});
    read(&mut net, "x");
    sweeps(&mut net);
    Driver::of(net.domain(0)).on_epoch(7);
    assert_eq!(write(&mut net, 0, "x") >> 32, 7);
}

#[test]
fn listings_and_totals_are_unchanged_for_resources_at_rest() {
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
            let unnamed_peer = |_| (String::new(), rm_core::id::NodeId::default());
            net.domain(0).inspect(&query, &unnamed_peer, &|_, _| true)
        };
        let (before, totals) = (list(&net), net.domain(1).totals());
        wake_if(is_awake, &net, "a");
        sweeps(&mut net);
        assert_eq!(list(&net), before);
        assert_eq!(net.domain(1).totals(), totals);
        let debtors = Driver::of(net.domain(0)).debtors(RwLockType::ID, &key("a"));
        assert_eq!(debtors, [net.peer_of_debtor(1)]);
    }
}

#[test]
fn lock_value_survives_while_its_root_is_at_rest() {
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
fn hold_is_counted_the_same_in_compact_and_expanded_ledgers() {
    let mut net = pair(|_| {});
    let lock = net.lock(1, "x");
    let held = now(&mut net, lock.write()).expect("free");
    net.advance(MINUTE);
    let counted = |net: &Net| {
        let totals = net.domain(1).totals();
        let over = Driver::of(net.domain(1)).holds_over(net.peer_of_creditor(1));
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
fn compact_ledger_keeps_the_amount_token_and_label_of_its_hold() {
    for policy in [Policy::Exact, Policy::Max] {
        let mut net = Net::new(&[0], 1, |_, settings| settings.owner.policy = policy);
        let (x, y) = (net.lock(1, "x"), net.lock(1, "y"));
        let reader = now(&mut net, x.read().label("report")).expect("free");
        let writer = now(&mut net, y.write().label("resize")).expect("free");
        let recorded = |name| {
            net.handle(1, name).with_owner(|owner| {
                let (_, hold) = owner.holds().next().expect("it is held");
                let label = hold.note.as_ref().expect("a note").label.clone();
                (hold.credit, hold.fence, label)
            })
        };
        let all = *net.handle(1, "y").capital();
        assert_eq!(
            recorded("x"),
            (RwCredit::READ, reader.fence(), "report".into())
        );
        assert_eq!(recorded("y"), (all, writer.fence(), "resize".into()));
    }
}

#[test]
fn hold_in_a_compact_ledger_is_lost_with_its_lease() {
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

mod stress {
    use super::*;

    #[test]
    fn one_sweep_returns_a_bounded_number_of_loans() {
        let mut net = pair(|settings| settings.idle_time = Some(MINUTE));
        for number in 0..17_000 {
            read(&mut net, &format!("name-{number}"));
        }
        sweeps(&mut net);
        net.advance(2 * MINUTE);
        Driver::of(net.domain(1)).sweep();
        let returns = net.sent().1;
        assert!((1..=16_384).contains(&returns), "{returns}");
        net.settle();
        sweeps(&mut net);
        assert_eq!(net.sent().1, 17_000);
        assert_eq!(net.domain(1).totals().resources, 0);
    }
}
