//! Tests of a range lock with more waiting or overlapping ranges than a message can list.

use std::time::Duration;

use rm_core::policy::Policy;
use rm_core::testing::cluster::{Asked, Cluster, ROOT};
use rm_core::testing::explore::Tree;
use rm_types::ByteRangeType;
use rm_types::byte_range::{RangeCredit, SHARES};

const FILE: ByteRangeType = ByteRangeType::with_shares(SHARES);
const HOLDER: usize = 1;
const BLOCKS: u64 = 90;
/// A block whose request is neither among the oldest nor among the newest.
const MIDDLE: usize = 70;

fn block(number: u64) -> RangeCredit {
    FILE.write(10 * number..10 * number + 5)
}

/// Returns the holds of all blocks at [`HOLDER`], and a waiting request for each at `waiter`.
fn blocked(waiter: usize) -> (Cluster<ByteRangeType>, Vec<Asked>, Vec<Asked>) {
    let mut cluster = Cluster::new(&FILE, Tree::star(2), Policy::Max);
    let first = cluster.acquire(HOLDER, block(0));
    cluster.settle();
    cluster.release(first);
    let [holds, waiting] = [HOLDER, waiter].map(|node| {
        (0..BLOCKS)
            .map(|it| cluster.acquire(node, block(it)))
            .collect()
    });
    cluster.settle();
    (cluster, holds, waiting)
}

#[test]
fn idle_range_is_granted_while_its_debtor_blocks_many_others() {
    let (mut cluster, ..) = blocked(2);
    let idle = cluster.acquire(2, block(BLOCKS));
    cluster.settle();
    assert!(cluster.holds(idle));
}

#[test]
fn released_range_does_not_wait_for_older_requests_for_other_ranges() {
    let (mut cluster, holds, mut waiting) = blocked(2);
    cluster.release(holds[MIDDLE]);
    cluster.settle();
    assert!(cluster.holds(waiting.remove(MIDDLE)));
    assert!(waiting.iter().all(|&it| cluster.waits(it)));
}

#[test]
fn request_in_a_merged_step_is_not_overtaken_by_a_new_one() {
    let (mut cluster, holds, waiting) = blocked(2);
    let newer = cluster.acquire(HOLDER, block(MIDDLE as u64));
    cluster.release(holds[MIDDLE]);
    cluster.settle();
    assert!(cluster.holds(waiting[MIDDLE]) && cluster.waits(newer));
}

#[test]
fn tries_behind_many_waiting_ranges_are_answered_without_a_timeout() {
    let (mut cluster, ..) = blocked(2);
    let _held = cluster.acquire(HOLDER, FILE.write(10 * BLOCKS..));
    cluster.settle();
    let tries: Vec<_> = (BLOCKS..BLOCKS + 20)
        .map(|it| cluster.try_acquire(2, block(it)))
        .collect();
    cluster.settle();
    assert!(tries.iter().all(|&it| cluster.denial(it).is_some()));
}

#[test]
fn every_blocking_holder_is_notified() {
    for waiter in [HOLDER, 2] {
        let (mut cluster, holds, _) = blocked(waiter);
        assert!(holds.iter().all(|&it| cluster.take_notices(it).len() == 1));
    }
}

#[test]
fn burst_of_releases_is_returned_in_few_messages() {
    let (mut cluster, holds, waiting) = blocked(2);
    holds.iter().for_each(|&it| cluster.release(it));
    assert!(cluster.in_flight(HOLDER, ROOT) < holds.len() / 2);
    cluster.settle();
    assert!(waiting.iter().all(|&it| cluster.holds(it)));
}

#[test]
fn batched_request_for_a_free_range_does_not_time_out() {
    let (mut cluster, ..) = blocked(HOLDER);
    let timeout = Duration::from_micros(1);
    let batched = (BLOCKS..2 * BLOCKS).find_map(|it| {
        let request = cluster.acquire_within(HOLDER, block(it), timeout);
        cluster.waits(request).then_some(request)
    });
    let free = batched.expect("a burst of requests is batched");
    cluster.advance(timeout);
    assert!(cluster.holds(free));
}

/// Returns a cluster in which [`HOLDER`] reads nested ranges, and has the block after them cached.
fn nested_readers() -> Cluster<ByteRangeType> {
    let mut cluster = Cluster::new(&FILE, Tree::star(2), Policy::slice(16));
    for depth in (0..50).rev() {
        cluster.acquire(HOLDER, ByteRangeType::read(depth..100 - depth));
        cluster.settle();
    }
    let writer = cluster.acquire(HOLDER, block(BLOCKS));
    cluster.settle();
    cluster.release(writer);
    cluster
}

#[test]
fn loan_for_overlapping_readers_has_few_pieces() {
    assert!(nested_readers().ledgers(HOLDER).borrowed.pieces().len() < 40);
}

#[test]
fn recall_of_another_range_leaves_the_shares_of_overlapping_readers_cached() {
    let mut cluster = nested_readers();
    let writer = cluster.acquire(2, block(BLOCKS));
    cluster.settle();
    let reader = cluster.acquire(HOLDER, ByteRangeType::read(30..70));
    assert!(cluster.holds(writer) && cluster.holds(reader));
}
