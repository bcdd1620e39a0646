//! The test cases. Each runs the simulation for all seeds with one kind of fault.

use super::*;

/// Runs all seeds. Returns the number of sessions and the number of times a session was resumed.
fn run_all(faults: Faults) -> (usize, usize) {
    let (mut sessions, mut resumed) = (0, 0);
    for world in runs(faults, Options::default()) {
        sessions += world.sessions;
        resumed += world.resumed;
    }
    println!("{sessions} sessions, resumed {resumed} times");
    (sessions, resumed)
}

/// Returns the final state of each seed's run.
fn runs(faults: Faults, options: Options) -> impl Iterator<Item = World> {
    seeds().map(move |seed| {
        let mut world = World {
            options,
            ..World::new(seed, Rules::AsTheyAre, faults)
        };
        if let Err(what) = world.run() {
            panic!("{what}; replay with RM_SEED={seed}");
        }
        world
    })
}

#[test]
fn shorter_lease_ends_first_at_the_debtor() {
    let lease = Some(Duration::from_secs(10));
    let runs = runs(
        Faults::All,
        Options {
            lease,
            ..Options::default()
        },
    );
    assert!(runs.filter(|world| !world.lost.is_empty()).count() > 0);
}

#[test]
fn idle_lease_never_covers_a_message() {
    for faults in [Faults::None, Faults::All] {
        let runs = runs(
            faults,
            Options {
                idles: true,
                restarts: true,
                ..Options::default()
            },
        );
        assert!(runs.map(|world| world.idle_renewals).sum::<u32>() > 0);
    }
}

#[test]
fn early_data_keeps_leases_safe_and_items_in_order() {
    let options = Options {
        early_data: true,
        ..Options::default()
    };
    assert!(runs(Faults::None, options).all(|world| world.sessions == 1));
    let reconnected = runs(Faults::All, options).filter(|world| world.sessions > 1);
    assert!(reconnected.count() > 0);
}

/// Returns the state of a run in which only the first hello passes the first connection, after the
/// debtor has given up and all packets have arrived. The debtor opens no further session.
fn after_unanswered_hello(seed: u64) -> Result<World, String> {
    let mut world = World::new(seed, Rules::AsTheyAre, Faults::All);
    world.options.early_data = true;
    (world.fault_at, world.talk_at) = (FAULTS_UNTIL, TALK_UNTIL);

    world.connect()?;
    world.connections[0].down.cut();
    world.arrive_up(0)?;
    world.connections[0].up.cut();

    loop {
        world.connect_at = None;
        let is_waiting = world.debtor.as_ref().and_then(DebtorSession::next_tick);
        let has_packets = |connection: &Connection| !connection.up.packets.is_empty();
        if is_waiting.is_none() && !world.connections.iter().any(has_packets) {
            return Ok(world);
        }
        let (at, event) = world.next_event();
        world.now = at;
        world.handle(event)?;
    }
}

#[test]
fn unanswered_early_data_is_withdrawn() {
    for seed in seeds() {
        let replay = format!("replay with RM_SEED={seed}");
        let world = after_unanswered_hello(seed).unwrap_or_else(|what| panic!("{what}; {replay}"));
        let has_requests = world.said[&0][0] > 0;
        let is_reclaimed = world.taken_back.contains(&0) && world.taken_back.contains(&1);
        assert_eq!(is_reclaimed, has_requests, "{replay}");
    }
}

#[test]
fn renewals_may_overtake_messages() {
    let options = Options {
        overtakes: true,
        idles: true,
        ..Options::default()
    };
    assert!(runs(Faults::All, options).any(|world| world.idle_renewals > 0));
}

#[test]
fn saved_session_continues_without_losing_items() {
    let options = Options {
        restarts: true,
        ..Options::default()
    };
    assert!(runs(Faults::Breaks, options).all(|world| world.sessions == 1));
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

fn run_with_caller(seed: u64, rules: ProxyRules) -> Result<u32, String> {
    let mut world = World::new(seed, Rules::AsTheyAre, Faults::All);
    world.options.renews_early = true;
    world.caller = Some(Caller::new(rules, &mut world.random));
    world.run()?;
    Ok(world.caller.map_or(0, |caller| caller.renewals))
}

#[test]
fn caller_of_a_proxy_never_overlaps_with_a_rival() {
    let run = |seed| {
        let outcome = run_with_caller(seed, ProxyRules::AsTheyAre);
        outcome.unwrap_or_else(|what| panic!("{what}; replay with RM_SEED={seed}"))
    };
    assert!(seeds().map(run).sum::<u32>() > 0);
}

#[test]
fn caller_of_a_proxy_can_always_pause_for_most_of_its_lease() {
    for seed in seeds().take(30) {
        let lease = Duration::from_secs([2, 10, 15][seed as usize % 3]);
        let mut world = World::new(seed, Rules::AsTheyAre, Faults::None);
        world.options.renews_early = true;
        world.caller = Some(Caller::undisturbed(lease, &mut world.random));
        world.run().unwrap();

        let reserve = world.caller.unwrap().least_reserve;
        let expected = lease * 73 / 100..lease;
        assert!(
            expected.contains(&reserve),
            "{reserve:?} with RM_SEED={seed}"
        );
    }
}

#[test]
fn each_broken_rule_of_a_proxy_causes_two_holders() {
    for rules in [
        ProxyRules::ValidityFromAnswer,
        ProxyRules::OutlastsGuard,
        ProxyRules::CloseReleases,
        ProxyRules::RenewalAcquires,
        ProxyRules::StopSendsBye,
        ProxyRules::ProvesExit,
        ProxyRules::RevocationReturns,
        ProxyRules::NextSessionEarly,
        ProxyRules::ProxyIsRoot,
        ProxyRules::ResumesWithoutHold,
        ProxyRules::LoadsTwice,
        ProxyRules::AnswersAfterSave,
    ] {
        let has_two =
            |seed| run_with_caller(seed, rules).is_err_and(|it| it.contains("two holders"));
        assert!((0..SEEDS).any(has_two), "{rules:?} passes {SEEDS} seeds");
    }
}
