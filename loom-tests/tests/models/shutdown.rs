//! Models that race graceful shutdown against requests, compaction and releases. Once shutdown
//! completes, nothing is held and nothing more is granted.

use core::task::Poll;
use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rm_core::runtime::{GracefulShutdown, Scope};
use rm_loom::by_hand::ByHand;
use rm_loom::check::{Bound, check};
use rm_loom::engine::{block_on, join, thread};
use rm_loom::rw::RwMode::Write;
use rm_loom::rw::{RwNode, RwPair};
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
            pair.debtor.domain().sweep();
            let sweeping = pair.debtor.clone();
            let thread = thread::spawn(move || sweeping.domain().sweep());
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
            let now = node
                .domain()
                .next_deadline()
                .expect("the shutdown should have a deadline");
            let timer = node.clone();
            let thread = thread::spawn(move || {
                timer.set_clock(now);
                timer.domain().on_deadline(now);
            });
            drop(held);
            let report = block_on(end);
            assert!(report.is_complete || report.in_the_way.len() <= 1);
            join(thread);
            assert_eq!(node.domain().next_deadline(), None, "no timer is left");
        },
    );
}
