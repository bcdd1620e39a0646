//! Models of programs that follow different rules during an upgrade.
//!
//! The first step removes every comparison of a reader's token with the mark. The second step makes
//! loads raise the mark.

use rm_loom::app::{Node, World};

use super::read_write::{append, cache, compact, increment, read, spawn};
use super::store::Rule::{self, Guide, LoadsKeepTheMark, ReadsCompare};
use super::store::Rule::{ReadsCompareAndWritersRaise, Unfenced};
use super::store::Store;
use super::{LOST_WRITE, Outcome, REJECTED_HOLDER, STALE_CACHE, assert_fails, assert_passes};

/// Returns a scenario in which each of two nodes follows its own rule.
fn fleet(
    first: impl AsyncFnOnce(Node, Store) -> Outcome + Copy + 'static,
    second: impl AsyncFnOnce(Node, Store) -> Outcome + Copy + 'static,
) -> impl Fn(&World, [Rule; 2]) + Copy {
    move |world, [first_rule, second_rule]| {
        let store = Store::new(world, first_rule);
        spawn(world, "first", &store, first);
        spawn(world, "second", &store.with_rule(second_rule), second);
    }
}

#[test]
fn readers_must_stop_comparing_before_any_load_raises_the_mark() {
    let scenario = fleet(read, compact);
    assert_passes(scenario, [ReadsCompare, LoadsKeepTheMark]);
    assert_passes(scenario, [LoadsKeepTheMark, ReadsCompare]);
    assert_passes(scenario, [LoadsKeepTheMark, Guide]);
    assert_fails(scenario, [ReadsCompare, Guide], REJECTED_HOLDER);
}

#[test]
fn upgradable_guards_must_stop_comparing_before_a_cache_raises_the_mark() {
    let scenario = fleet(compact, cache);
    assert_passes(scenario, [Guide, Guide]);
    assert_fails(
        scenario,
        [ReadsCompareAndWritersRaise, Guide],
        REJECTED_HOLDER,
    );
}

#[test]
fn upgraded_program_loses_no_write_of_another_program() {
    let scenario = fleet(append, compact);
    assert_passes(scenario, [ReadsCompare, Guide]);
    assert_fails(scenario, [Unfenced, Guide], LOST_WRITE);
}

#[test]
fn writer_that_raises_the_mark_with_a_write_check_needs_no_upgrade() {
    let scenario = fleet(increment, cache);
    assert_passes(scenario, [ReadsCompareAndWritersRaise, Guide]);
    assert_fails(scenario, [Unfenced, Guide], STALE_CACHE);
}
