//! Explorations of the `Adaptive` policy with clients that repeat their requests, so that the
//! policy has time to adapt.
//!
//! A debtor stops caching after two recalls of unused credit, and tries caching again after eight
//! returns. These scenarios therefore have longer scripts and fewer clients than the other
//! families. They also run under the fixed policies for comparison.

use rm_core::testing::explore::{Client, Tree};
use rm_rwlock::credit::RwCredit;
use rm_tests::exploration::{Family, scenario};

use crate::rw_lock::{LOCK, READ, WRITE};
use crate::{L1, L2, L3, ROOT, tree};

/// Returns a client that acquires and releases `ask` repeatedly.
fn again(node: usize, ask: RwCredit, times: usize) -> Client<RwCredit> {
    (0..times).fold(Client::at(node), |client, _| client.acquire(ask).release())
}

#[test]
fn adaptive_policy_at_two_leaves() {
    let two = &Tree::star(2);
    let scenarios = [
        scenario(
            "writers in turn",
            two,
            [again(1, WRITE, 5), again(2, WRITE, 5)],
        ),
        scenario(
            "a writer comes so often that it tries caching again",
            two,
            [again(1, WRITE, 12), again(2, WRITE, 3)],
        ),
        scenario(
            "a reader and a writer in turn",
            two,
            [again(1, READ, 5), again(2, WRITE, 5)],
        ),
        scenario(
            "a writer against the root",
            two,
            [again(1, WRITE, 5), again(ROOT, WRITE, 5)],
        ),
        scenario(
            "writers in turn, and a cancelled write",
            two,
            [
                again(1, WRITE, 4),
                again(2, WRITE, 3),
                Client::at(1).acquire(WRITE).cancel(),
            ],
        ),
        scenario(
            "writers in turn, and a try",
            two,
            [
                again(1, WRITE, 3),
                again(2, WRITE, 3),
                Client::at(2).try_acquire(READ).release(),
            ],
        ),
    ];
    Family::new("RW, adaptive, root + 2", &LOCK).explore(&scenarios);
}

#[test]
fn adaptive_policy_in_a_tree() {
    let tree = &tree();
    let scenarios = [
        scenario(
            "alternating writers below the relay and at its sibling",
            tree,
            [again(L1, WRITE, 4), again(L3, WRITE, 4)],
        ),
        scenario(
            "writers below the relay, a writer at its sibling",
            tree,
            [
                again(L1, WRITE, 3),
                again(L2, WRITE, 2),
                again(L3, WRITE, 2),
            ],
        ),
        scenario(
            "a reader below the relay, a writer at its sibling",
            tree,
            [again(L1, READ, 4), again(L3, WRITE, 4)],
        ),
    ];
    Family::new("RW, adaptive, tree", &LOCK).explore(&scenarios);
}
