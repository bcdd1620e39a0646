//! The test cases. Each runs the simulation for all seeds with one kind of fault.

use super::*;

/// Runs all seeds. Returns the number of sessions and the number of times a session was resumed.
fn run_all(faults: Faults) -> (usize, usize) {
    let (mut sessions, mut resumed) = (0, 0);
    for seed in seeds() {
        let mut world = World::new(seed, Rules::AsTheyAre, faults);
        if let Err(what) = world.run() {
            panic!("{what}; replay with RM_SEED={seed}");
        }
        sessions += world.sessions;
        resumed += world.resumed;
    }
    println!("{sessions} sessions, resumed {resumed} times");
    (sessions, resumed)
}

#[test]
fn debtor_never_has_a_valid_lease_on_reclaimed_credit() {
    run_all(Faults::All);
}

#[test]
fn session_survives_broken_connections_without_losing_items() {
    let (sessions, resumed) = run_all(Faults::Breaks);
    assert_eq!(sessions, seeds().count());
    assert!(resumed >= sessions, "connections broke");
}

#[test]
fn without_faults_the_lease_never_ends() {
    run_all(Faults::None);
}

#[test]
fn each_broken_rule_is_caught() {
    for rules in [
        Rules::BreakTakesBack,
        Rules::ClockStopsInPause,
        Rules::DeadlineFromAck,
        Rules::NoDriftMargin,
        Rules::NotSticky,
    ] {
        let caught = (0..SEEDS).find_map(|seed| {
            let what = World::new(seed, rules, Faults::All).run().err()?;
            Some((seed, what))
        });
        let Some((seed, what)) = caught else {
            panic!("{rules:?} passes {SEEDS} seeds");
        };
        println!("{rules:?}: seed {seed}: {what}");
    }
}
