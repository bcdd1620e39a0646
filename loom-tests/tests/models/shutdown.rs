//! Models that race graceful shutdown against requests, compaction and releases. Once shutdown
//! completes, nothing is held and nothing more is granted.
//!
//! A client's exit hook and `return_idle` race against requests here too.

use core::task::Poll;
use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rm_core::driver::Driver;
use rm_core::runtime::{GracefulShutdown, Scope};
use rm_core::sync::thread_number;
use rm_loom::by_hand::ByHand;
use rm_loom::check::{Bound, check, check_each};
use rm_loom::engine::{block_on, join, thread};
use rm_loom::pair::{DEBTOR, Pair, ROOT};
use rm_loom::rw::RwMode::{self, Read, Write};
use rm_loom::rw::{FastPathRw, RwNode, RwPair};
use rm_rwlock::AcquireError;

fn shut_down_gracefully(node: &RwNode) -> GracefulShutdown {
    let domain = node.domain();
    domain.shut_down_gracefully(Scope::Everything, Duration::from_secs(1))
}

/// Gracefully shuts down `node` while another thread requests the lock. The `is_complete` flag is a
/// `std` atomic, because only assertions use it.
fn acquires_during_shutdown(node: &RwNode) {
    let is_complete = Arc::new(AtomicBool::new(false));
    let (other, is_over) = (node.clone(), Arc::clone(&is_complete));
    let thread = thread::spawn(move || match other.ask(Write).poll() {
        Poll::Ready(Ok(held)) => {
            assert!(!is_over.load(Ordering::Relaxed), "granted after shutdown");
            drop(held);
        }
        Poll::Ready(Err(why)) => assert_eq!(why, AcquireError::ShuttingDown),
        Poll::Pending => panic!("the request should not be blocked"),
    });
    assert!(block_on(shut_down_gracefully(node)).is_complete);
    is_complete.store(true, Ordering::Relaxed);
    join(thread);
    assert_eq!(node.domain().totals().holds, 0);
}

#[test]
fn graceful_shutdown_races_request() {
    check(
        "shutdown::graceful_shutdown_races_request",
        Bound::Full,
        || {
            let node = RwNode::root();
            drop(node.ask(Write).expect_ready());
            acquires_during_shutdown(&node);
        },
    );
}

#[test]
fn graceful_shutdown_races_first_use() {
    check(
        "shutdown::graceful_shutdown_races_first_use",
        Bound::Full,
        || {
            acquires_during_shutdown(&RwNode::root());
        },
    );
}

#[test]
fn graceful_shutdown_waits_for_release() {
    check(
        "shutdown::graceful_shutdown_waits_for_release",
        Bound::Full,
        || {
            let node = RwNode::root();
            let held = node.ask(Write).expect_ready().expect("free");
            let thread = thread::spawn(move || drop(held));
            assert!(block_on(shut_down_gracefully(&node)).is_complete);
            assert_eq!(node.domain().totals().holds, 0);
            join(thread);
        },
    );
}

#[test]
fn graceful_shutdown_finds_idle_resources() {
    check(
        "shutdown::graceful_shutdown_finds_idle_resources",
        Bound::Full,
        || {
            let pair = RwPair::default();
            drop(pair.debtor_holds(Write));
            // A second use expands the ledger, so that the second sweep compacts it.
            drop(
                pair.debtor
                    .lock()
                    .try_write_cached()
                    .expect("the credit should be cached"),
            );
            Driver::of(pair.debtor.domain()).sweep();
            let sweeping = pair.debtor.clone();
            let thread = thread::spawn(move || Driver::of(sweeping.domain()).sweep());
            let end = ByHand::new(shut_down_gracefully(&pair.debtor));
            assert!(end.expect_ready().is_complete, "there should be no holders");
            join(thread);
            pair.settle();
            pair.assert_idle();
            pair.root.with_owner(|owner| {
                assert_eq!(
                    owner.cached(),
                    owner.capital(),
                    "all credit should be back at the root"
                );
            });
        },
    );
}

#[test]
fn graceful_shutdown_races_its_deadline() {
    check(
        "shutdown::graceful_shutdown_races_its_deadline",
        Bound::Full,
        || {
            let node = RwNode::root();
            let held = node.ask(Write).expect_ready().expect("free");
            let end = shut_down_gracefully(&node);
            let now = Driver::of(node.domain())
                .next_deadline()
                .expect("the shutdown should have a deadline");
            let timer = node.clone();
            let thread = thread::spawn(move || {
                timer.set_clock(now);
                Driver::of(timer.domain()).on_deadline(now);
            });
            drop(held);
            let report = block_on(end);
            assert!(report.is_complete || report.in_the_way.len() <= 1);
            join(thread);
            assert_eq!(
                Driver::of(node.domain()).next_deadline(),
                None,
                "no timer is left"
            );
        },
    );
}

type Nodes = Pair<FastPathRw>;

/// Returns a pair whose debtor can acquire `mode` without a message.
fn with_cached_credit(mode: RwMode) -> Nodes {
    let pair = Nodes::default();
    drop(pair.debtor_holds(mode));
    drop(pair.debtor_holds(mode));
    pair
}

/// Refuses new requests on the debtor, and ends its session unless a guard remains. The exit hook
/// of `rm-node`, which loom cannot run, makes the same calls.
fn exit(pair: &Nodes) {
    let domain = pair.debtor.domain();
    let shutdown = Driver::of(domain).shut_down_at_exit(thread_number(), Duration::from_secs(1));
    assert!(shutdown.refuses_all_requests(), "one batch should suffice");

    let has_guard = Driver::of(domain).is_held_over(ROOT);
    if !has_guard {
        Driver::of(domain).end_leases();
    }

    pair.carry_up();
    if !has_guard {
        Driver::of(pair.root.domain()).on_debtor_down(DEBTOR);
    }
}

/// Returns `true` if the root can take the write lock without a message.
fn is_free_at_root(pair: &Nodes) -> bool {
    matches!(pair.root.ask(Write).poll(), Poll::Ready(Ok(_)))
}

/// Another thread either keeps its lock, or sees no failure until the delay has ended.
fn requests_during_exit(pair: &Nodes, mode: RwMode) {
    let other = pair.clone();
    let thread = thread::spawn(move || {
        let mut request = other.debtor_asks(mode);
        (request.poll(), request)
    });
    exit(pair);

    match join(thread) {
        (Poll::Ready(Ok(held)), _) => {
            assert_eq!(held.why_lost(), None, "the exit ended a guard's session");
            assert!(!is_free_at_root(pair), "the exit returned a guard's credit");
        }
        (Poll::Ready(Err(error)), _) => panic!("the exit failed a request early: {error}"),
        (Poll::Pending, request) => {
            assert!(is_free_at_root(pair), "the exit kept idle credit");
            Driver::of(pair.debtor.domain()).end_exit_delay();
            assert_eq!(
                request.expect_woken().err(),
                Some(AcquireError::ShuttingDown)
            );
        }
    }
}

#[test]
fn exit_races_cached_request() {
    check_each(
        "shutdown::exit_races_cached_request",
        Bound::Given,
        &[Read, Write],
        |mode| {
            requests_during_exit(&with_cached_credit(mode), mode);
        },
    );
}

#[test]
fn exit_races_first_request() {
    check("shutdown::exit_races_first_request", Bound::Given, || {
        requests_during_exit(&Nodes::default(), Write);
    });
}

#[test]
fn return_idle_races_cached_request() {
    check_each(
        "shutdown::return_idle_races_cached_request",
        Bound::Given,
        &[Read, Write],
        |mode| {
            let pair = with_cached_credit(mode);
            let other = pair.clone();
            let thread = thread::spawn(move || {
                let mut request = other.debtor_asks(mode);
                (request.poll(), request)
            });
            assert!(Driver::of(pair.debtor.domain()).return_idle());
            let (outcome, request) = join(thread);

            // A request that lost the race borrows the credit again.
            pair.settle();
            let held = match outcome {
                Poll::Ready(held) => held,
                Poll::Pending => request.expect_woken(),
            };
            assert_eq!(held.as_ref().map(|held| held.why_lost()), Ok(None));
            assert!(!is_free_at_root(&pair), "a guard's credit was returned");
        },
    );
}
