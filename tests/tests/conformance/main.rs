//! The classic scenarios of a credit manager, checked against tables of expected ledgers.
//!
//! The scenario numbers refer to the tests and known bugs of Motr's resource manager.
//! `tests/conformance.md` lists them all and explains where this project differs. The
//! scenarios use the production lock, which has 2^32 shares and one intent unit for upgrades. They
//! run under the `Exact` policy, so that every unit and message can be counted.
//!
//! In a star, T is the root, and D2, D3 and D4 borrow from it. In a chain, L borrows from M, and M
//! borrows from T. Many scenarios are scripts in the language of `rm_core::testing::script`.

mod cinder;
mod custom_type;
mod file_lock;
mod groups;
mod guards;
mod handles;
mod lifecycle;
mod local;
mod messages;
mod modes;
mod processes;
mod races;
mod regressions;
mod rings;
mod rw_lock;
mod shutdown;
mod tree;
mod values;

use rm_core::credit::Credit as _;
use rm_core::testing::cluster::{Cluster, ROOT};
use rm_core::testing::script::Language;
use rm_rwlock::credit::{RwCredit, RwLockType, SHARES};
use rm_types::{SemaphoreType, Units};

const T: usize = ROOT;
const D2: usize = 1;
const D3: usize = 2;
const D4: usize = 3;
const M: usize = 1;
const L: usize = 2;

const NONE: RwCredit = shares(0);
const READ: RwCredit = RwCredit::READ;
/// All credit of the lock, which is what a writer requests.
const ALL: RwCredit = RwLockType::with_shares(SHARES).write();

type Lock = Cluster<RwLockType>;

/// The entry point of the child processes.
#[test]
fn process() {
    rm_test_support::net::process::run();
}

/// Runs a script against one lock.
#[track_caller]
fn play(script: &str) {
    let write = RwLockType::default().write();
    let language = Language::of(RwLockType::default())
        .word("read", READ)
        .word("upgradable", RwCredit::UPGRADABLE)
        .word("write", write);
    language.play(script);
}

/// Runs a script against a semaphore with `units` units.
#[track_caller]
fn play_units(units: u64, script: &str) {
    let language = Language::of(SemaphoreType::with_units(units));
    let language = language.word_with("units", "3", |count| count.parse().ok().map(Units));
    language.play(script);
}

fn star() -> Lock {
    Cluster::star(&RwLockType::default(), 3)
}

fn chain() -> Lock {
    Cluster::chain(&RwLockType::default(), 2)
}

const fn shares(shares: u64) -> RwCredit {
    RwCredit { shares, intent: 0 }
}

fn all_but(count: u64) -> RwCredit {
    ALL.less(&shares(count))
}

/// Asserts the cached, held and lent credit of each listed node, and that all other nodes have
/// none. A node's borrowed credit must be the sum of those three amounts.
#[track_caller]
fn assert_ledgers<const N: usize>(lock: &Lock, rows: [(usize, RwCredit, RwCredit, RwCredit); N]) {
    for node in 0..lock.size() {
        let row = rows.iter().find(|row| row.0 == node);
        let (_, cached, held, lent) = row.copied().unwrap_or((node, NONE, NONE, NONE));
        let borrowed = cached.join(&held).and_then(|sum| sum.join(&lent));
        let ledgers = lock.ledgers(node);
        let found = (ledgers.cached, ledgers.held, ledgers.lent);
        assert_eq!(found, (cached, held, lent), "cached, held, lent of {node}");
        assert_eq!(Some(ledgers.borrowed), borrowed, "borrowed by {node}");
    }
}

/// Caches `credit` at `node` by acquiring and releasing it. Delivers all messages.
#[track_caller]
fn cache(lock: &mut Lock, node: usize, credit: RwCredit) {
    let asked = lock.acquire(node, credit);
    lock.settle();
    lock.release(asked);
    assert_eq!(lock.settle(), 0, "the receiver was dropped");
}
