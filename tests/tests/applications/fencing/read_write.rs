//! Models of read-write locks and six-mode locks.

use rm_core::id::GroupId;
use rm_dlm::Mode;
use rm_loom::app::{Node, World};

use super::store::{Rule, Store};
use super::{
    LOST_WRITE, Outcome, REJECTED_HOLDER, STALE_CACHE, STALE_READER, assert_fails, assert_passes,
    require_stale,
};

const LOCK: &str = "table";

/// Adds a node that runs `task`.
pub(super) fn spawn(
    world: &World,
    name: &str,
    store: &Store,
    task: impl AsyncFnOnce(Node, Store) -> Outcome + 'static,
) {
    let store = store.clone();
    let task = async move |node| task(node, store).await;
    world.node(name).spawn(task);
}

/// Returns a scenario in which two nodes follow the same rule.
fn pair(
    first: impl AsyncFnOnce(Node, Store) -> Outcome + Copy + 'static,
    second: impl AsyncFnOnce(Node, Store) -> Outcome + Copy + 'static,
) -> impl Fn(&World, Rule) + Copy {
    move |world, rule| {
        let store = Store::new(world, rule);
        spawn(world, "first", &store, first);
        spawn(world, "second", &store, second);
    }
}

/// Writes without reading.
pub(super) async fn append(node: Node, store: Store) -> Outcome {
    let guard = node.rw_lock(LOCK).write_owned().await?;
    require_stale(store.append(guard.fence()).await, || guard.is_valid())
}

/// Reads and writes under a write guard.
pub(super) async fn increment(node: Node, store: Store) -> Outcome {
    let guard = node.rw_lock(LOCK).write_owned().await?;
    increment_with(&store, guard.fence(), || guard.is_valid()).await
}

async fn increment_with(store: &Store, token: u64, is_valid: impl Fn() -> bool) -> Outcome {
    let count = require_stale(store.load(token).await, &is_valid)?;
    require_stale(store.increment(token, count).await, is_valid)
}

/// Reads under an upgradable guard, upgrades, and writes.
pub(super) async fn compact(node: Node, store: Store) -> Outcome {
    let guard = node.rw_lock(LOCK).upgradable_read_owned().await?;
    compact_under(guard, &store).await
}

/// Like [`compact`], but starts with a write guard.
async fn downgrade_and_compact(node: Node, store: Store) -> Outcome {
    let guard = node.rw_lock(LOCK).write_owned().await?;
    compact_under(guard.downgrade_to_upgradable(), &store).await
}

async fn compact_under(guard: rm_rwlock::OwnedUpgradableGuard, store: &Store) -> Outcome {
    let count = require_stale(store.load(guard.fence()).await, || guard.is_valid())?;

    let guard = guard.upgrade().or_release().await?;
    let written = store.increment(guard.fence(), count).await;
    require_stale(written, || guard.is_valid())
}

/// Reads without write access.
pub(super) async fn read(node: Node, store: Store) -> Outcome {
    let guard = node.rw_lock(LOCK).read_owned().await?;
    require_stale(store.read(guard.fence()).await, || guard.is_valid()).map(drop)
}

/// Loads the counter, and uses the cached value under a second guard with the same token.
pub(super) async fn cache(node: Node, store: Store) -> Outcome {
    let guard = node.rw_lock(LOCK).read_owned().await?;
    cache_under(guard, &node, &store).await
}

/// Like [`cache`], but starts with a write guard.
async fn downgrade_and_cache(node: Node, store: Store) -> Outcome {
    let guard = node.rw_lock(LOCK).write_owned().await?;
    cache_under(guard.downgrade(), &node, &store).await
}

async fn cache_under(guard: rm_rwlock::OwnedReadGuard, node: &Node, store: &Store) -> Outcome {
    let token = guard.fence();
    let cached = require_stale(store.load(token).await, || guard.is_valid())?;
    drop(guard);

    let stored = store.count();
    let guard = node.rw_lock(LOCK).read_owned().await?;
    assert!(guard.fence() != token || cached == stored, "{STALE_CACHE}");
    Ok(())
}

/// Requires that a second read under one guard returns the same value, or is rejected.
async fn read_twice(node: Node, store: Store) -> Outcome {
    let guard = node.rw_lock(LOCK).read_owned().await?;
    let first = store.with_rule(Rule::Guide).load(guard.fence()).await?;
    let second = require_stale(store.read(guard.fence()).await, || guard.is_valid())?;
    assert_eq!(first, second, "{STALE_READER}");
    Ok(())
}

#[test]
fn plain_writers_lose_no_write() {
    let scenario = pair(increment, increment);
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::ReadsCompare, LOST_WRITE);
    assert_fails(scenario, Rule::Unfenced, LOST_WRITE);
}

#[test]
fn upgrade_loses_no_write() {
    let scenario = pair(append, compact);
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::ReadsCompare, LOST_WRITE);
}

#[test]
fn two_upgrades_lose_no_write() {
    let scenario = pair(compact, compact);
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::ReadsCompare, LOST_WRITE);
}

#[test]
fn upgradable_guard_rejects_no_valid_reader() {
    let scenario = pair(read, compact);
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::ReadsCompareAndWritersRaise, REJECTED_HOLDER);
}

#[test]
fn downgraded_and_upgraded_guard_loses_no_write() {
    let scenario = pair(append, downgrade_and_compact);
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::ReadsCompare, LOST_WRITE);
}

#[test]
fn downgraded_guard_caches_no_stale_value() {
    let scenario = pair(append, downgrade_and_cache);
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::ReadsCompare, STALE_CACHE);
}

#[test]
fn reader_caches_no_stale_value() {
    let scenario = pair(append, cache);
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::ReadsCompare, STALE_CACHE);
}

#[test]
fn load_for_a_cache_rejects_no_downgraded_guard() {
    let scenario = |world: &World, rule| {
        let store = Store::new(world, rule);
        spawn(world, "compaction", &store, downgrade_and_compact);
        spawn(world, "cache", &store.with_rule(Rule::Guide), cache);
    };
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::ReadsCompare, REJECTED_HOLDER);
}

#[test]
fn last_write_rejects_only_stale_readers() {
    let scenario = |world: &World, rule| {
        let store = Store::new(world, rule);
        spawn(world, "reader", &store, read_twice);
        spawn(world, "writer", &store.with_rule(Rule::Guide), append);
    };
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::ReadsCompare, REJECTED_HOLDER);
    assert_fails(scenario, Rule::Unfenced, STALE_READER);
}

/// The token with which the nested code of a group accesses the store.
#[derive(Clone, Copy, PartialEq)]
enum NestedToken {
    Outer,
    Inner,
}

fn group_and_writer(world: &World, (rule, nested): (Rule, NestedToken)) {
    let store = Store::new(world, rule);
    spawn(world, "writer", &store, append);
    spawn(world, "group", &store, async move |node, store| {
        let lock = node.rw_lock(LOCK);
        let outer = lock.write().group(GroupId(1)).await?;
        let inner = lock.read().group(GroupId(1)).await?;
        let token = match nested {
            NestedToken::Outer => outer.fence(),
            NestedToken::Inner => inner.fence(),
        };
        let count = store.load(token).await?;
        drop(inner);

        let written = store.increment(outer.fence(), count).await;
        require_stale(written, || outer.is_valid())
    });
}

#[test]
fn group_uses_the_outer_token() {
    use NestedToken::{Inner, Outer};
    assert_passes(group_and_writer, (Rule::Guide, Outer));
    assert_fails(group_and_writer, (Rule::Guide, Inner), REJECTED_HOLDER);
    assert_fails(group_and_writer, (Rule::ReadsCompare, Outer), LOST_WRITE);
}

/// A PW holder increments the counter, and a holder of `mode` loads it by `rule`.
fn protected_writer_and_reader(world: &World, (mode, rule): (Mode, Rule)) {
    let store = Store::new(world, Rule::Guide);
    spawn(world, "writer", &store, async |node, store| {
        let lock = node.client().dlm_lock(LOCK);
        let guard = lock.lock(Mode::Pw).await?;
        increment_with(&store, guard.fence(), || guard.is_valid()).await
    });

    let store = store.with_rule(rule);
    spawn(world, "reader", &store, async move |node, store| {
        let lock = node.client().dlm_lock(LOCK);
        let guard = lock.lock(mode).await?;
        store.load(guard.fence()).await?;
        Ok(())
    });
}

#[test]
fn protected_read_may_raise_the_mark_but_concurrent_read_must_not() {
    let scenario = protected_writer_and_reader;
    assert_passes(scenario, (Mode::Pr, Rule::Guide));
    assert_passes(scenario, (Mode::Cr, Rule::LoadsKeepTheMark));
    assert_fails(scenario, (Mode::Cr, Rule::Guide), REJECTED_HOLDER);
}
