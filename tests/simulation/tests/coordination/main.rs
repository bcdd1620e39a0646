//! Simulation tests of cluster nodes and their coordinator. No node may consider itself a member
//! after its membership has ended.
//!
//! A few nodes run the real state machine. Each has its own clock, with an arbitrary offset and a
//! rate within 1 ± 2 %. Half of the runs use only the extreme rates. The network to the coordinator
//! delays and drops messages, so a request may be executed or answered after its sender has timed
//! out. Nodes are paused, killed and restarted, partitioned, drained, ordered to leave, and
//! assigned new weights. The coordinator has outages and sometimes deletes a record on its own.
//!
//! These invariants are checked after every event, using the simulation's true time instead of any
//! node's clock:
//!
//! * While a node considers itself a member, the current view contains its registration. This
//!   includes paused nodes, whose membership is judged by their own clocks.
//! * The epoch increases by one from each view to the next.
//!
//! After the faults stop, the view must list exactly the running nodes that have not left the
//! cluster, and all of those nodes must know that view.
//!
//! `world/data_loss.rs` adds a coordinator that loses its data, and has checks of its own.
//! `world/promises.rs` adds members that extend each other's membership.
//! `world/admission.rs` adds servers that are unreachable or misaddressed.
//! `world/availability.rs` bounds the cost of single faults.
//! `world/lease_change.rs` and `world/cold_start.rs` add restarts of the whole cluster.
//!
//! A run is determined by its seed, which is printed on failure. `RM_SEED=n` runs only that seed,
//! and `RM_SEEDS=n` runs the first `n` seeds.

#![allow(
    clippy::disallowed_methods,
    reason = "a test reads its seed from the environment"
)]

mod world;

use std::env;

use world::{Fault, Loss, World};

/// The default number of seeds, which CI uses.
const SEEDS: u64 = 120;

fn seeds() -> Vec<u64> {
    seeds_up_to(SEEDS)
}

/// Returns the first `count` seeds, unless the environment selects others.
fn seeds_up_to(count: u64) -> Vec<u64> {
    let number = |name| {
        let text = env::var(name).ok()?;
        Some(text.parse().expect("a whole number"))
    };
    match number("RM_SEED") {
        Some(seed) => vec![seed],
        None => (0..number("RM_SEEDS").unwrap_or(count)).collect(),
    }
}

fn run_all(faults: &[Fault]) {
    let mut views = 0;
    for seed in seeds() {
        let mut world = World::new(seed);
        let outcome = world.run(faults).and_then(|()| world.heal());
        views += world.views();
        if let Err(what) = outcome {
            panic!("seed {seed}: {what}; run it alone with RM_SEED={seed}");
        }
    }
    println!("{} schedules, {views} views", seeds().len());
}

#[test]
fn no_node_considers_itself_a_member_after_its_membership_ends() {
    run_all(&Fault::ALL);
}

#[test]
fn paused_node_never_resumes_with_a_stale_membership() {
    run_all(&[Fault::Pause]);
}

#[test]
fn late_responses_do_not_extend_membership() {
    run_all(&[Fault::Slow, Fault::Pause, Fault::Cut]);
}

#[test]
fn coordinator_outage_evicts_no_member() {
    for seed in seeds() {
        let mut world = World::new(seed);
        let outcome = world.outage();
        if let Err(what) = outcome {
            panic!("seed {seed}: {what}; run it alone with RM_SEED={seed}");
        }
    }
}

fn simulate(count: u64, scenario: impl Fn(&mut World) -> Result<(), String>) {
    for seed in seeds_up_to(count) {
        if let Err(what) = scenario(&mut World::new(seed)) {
            panic!("seed {seed}: {what}; run it alone with RM_SEED={seed}");
        }
    }
}

fn lose_data(loss: Loss) {
    simulate(SEEDS / 3, |world| world.lose_data(loss));
}

#[test]
fn members_wait_out_old_leases_after_the_lease_is_changed() {
    simulate(SEEDS / 3, World::change_leases);
}

#[test]
fn members_reset_a_backup_from_before_a_change_of_the_lease() {
    simulate(4, World::restore_former_lease);
}

#[test]
fn wait_if_empty_outlasts_a_cluster_that_no_node_remembers() {
    simulate(12, |world| world.start_without_witness(Loss::Emptied));
}

#[test]
fn wait_if_empty_skips_the_epochs_that_a_backup_lacks() {
    simulate(12, |world| world.start_without_witness(Loss::Restored));
}

#[test]
fn members_wait_out_old_leases_after_the_coordinator_comes_back_empty() {
    lose_data(Loss::Emptied);
}

#[test]
fn members_wait_out_old_leases_after_a_new_node_founded_the_cluster_again() {
    lose_data(Loss::FoundedByNewNode);
}

#[test]
fn members_wait_out_old_leases_after_the_coordinator_is_restored_from_a_backup() {
    lose_data(Loss::Restored);
}

#[test]
fn members_with_high_registration_numbers_rejoin_after_data_loss() {
    for loss in [Loss::Emptied, Loss::FoundedByNewNode] {
        simulate(SEEDS / 6, |world| {
            world.start_in_any_order()?;
            world.age_coordinator()?;
            world.lose_data(loss)
        });
    }
}

fn with_promises(count: u64, mut scenario: impl FnMut(&mut World) -> Result<(), String>) {
    for seed in seeds_up_to(count) {
        if let Err(what) = World::with_promises(seed).and_then(|mut it| scenario(&mut it)) {
            panic!("seed {seed}: {what}; run it alone with RM_SEED={seed}");
        }
    }
}

/// Runs `scenario` in clusters with and without promises.
fn in_any_cluster(count: u64, scenario: fn(&mut World) -> Result<(), String>) {
    simulate(count, scenario);
    with_promises(count, scenario);
}

#[test]
fn unreachable_servers_neither_join_a_contacted_root_nor_keep_healthy_servers_out() {
    in_any_cluster(20, |world| {
        let more = [Fault::CutLink, Fault::Restart, Fault::Restart];
        world.run_with_faulty_setups(&[&Fault::ALL[..], &more].concat())
    });
}

#[test]
fn healthy_servers_rejoin_among_unreachable_ones_after_data_loss_or_a_lease_change() {
    for loss in [Loss::Emptied, Loss::FoundedByNewNode, Loss::Restored] {
        simulate(6, |world| {
            world
                .start_in_any_order()
                .and_then(|()| world.lose_data(loss))
        });
    }
    simulate(6, |world| {
        world
            .start_in_any_order()
            .and_then(|()| world.change_leases())
    });
}

#[test]
fn proof_of_death_evicts_the_predecessor_without_a_pause() {
    in_any_cluster(20, World::restart_quickly);
}

#[test]
fn member_in_a_crash_loop_is_not_admitted_again() {
    in_any_cluster(8, World::crash_in_a_loop);
}

#[test]
fn probation_doubles_until_the_member_is_stable() {
    in_any_cluster(6, World::crash_after_each_admission);
}

#[test]
fn graceful_restart_has_no_probation() {
    in_any_cluster(8, World::restart_gracefully);
}

#[test]
fn only_running_node_has_no_probation() {
    in_any_cluster(8, World::crash_alone);
}

#[test]
fn election_at_the_coordinator_barely_delays_an_eviction() {
    in_any_cluster(SEEDS / 2, World::lose_coordinator_leader);
}

#[test]
fn memberships_stay_valid_while_writes_take_three_seconds() {
    simulate(8, World::write_slowly);
}

#[test]
fn promises_never_outlast_a_membership() {
    let more = [Fault::CutGroup, Fault::CutLink, Fault::Restart];
    let faults = [&Fault::ALL[..], &more, &more].concat();
    with_promises(SEEDS / 2, |world| world.run_with_operator(&faults));
}

#[test]
fn promises_keep_all_memberships_valid_during_an_outage() {
    with_promises(8, World::survive_outage);
}

#[test]
fn promises_end_for_a_member_that_alone_cannot_reach_the_coordinator() {
    with_promises(8, World::evict_cut_member);
}

#[test]
fn promises_require_proof_or_confirmation_after_all_members_failed() {
    with_promises(8, World::restart_after_total_failure);
}

#[test]
fn confirmation_of_unknown_age_counts_only_for_a_node_that_saw_it_appear() {
    with_promises(8, World::confirm_with_unknown_age);
}

#[test]
fn confirmation_is_not_used_after_its_limit() {
    with_promises(8, World::outlast_confirmation);
}

#[test]
fn promises_of_an_old_view_bind_a_node_that_joins() {
    with_promises(SEEDS / 3, World::join_during_partition);
}

#[test]
fn promises_of_a_dead_member_count_from_the_proof_of_its_death() {
    with_promises(8, World::prove_death_late);
}

#[test]
fn promises_prevent_a_second_cluster_on_an_empty_coordinator() {
    let never_splits = |world: &mut World| match world.splits_after_data_loss(true)? {
        true => Err("two clusters are running".into()),
        false => Ok(()),
    };
    with_promises(24, never_splits);
    with_promises(24, |world| {
        world.age_coordinator()?;
        never_splits(world)
    });
}

/// Demonstrates why the manual requires the setting on every server that can start.
#[test]
fn node_without_promises_can_found_a_second_cluster_on_an_empty_coordinator() {
    let splits = |seed| World::with_promises(seed)?.splits_after_data_loss(false);
    assert!((0..8).any(|seed| splits(seed) == Ok(true)));
}
