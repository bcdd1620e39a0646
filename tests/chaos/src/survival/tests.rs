//! Tests the rule for single faults on synthetic histories. Times are in thousandths of a lease.

use std::ops::Range;

use super::*;
use crate::faults::{Abilities, Way};
use crate::history;
use crate::participant::Participant::{Agent, Client, Etcd, Listener, Server};
use crate::schedule::tests::{CLUSTER, STANDALONE};
use crate::single_faults::SingleFaults;

const TICK: Nanos = 1_000_000;
const RUN: Survival<'_> = Survival {
    layout: CLUSTER,
    lease: Duration::from_secs(1),
    faults: &[],
    samples: &[],
    ended: 100_000 * TICK,
    has_single_fault_phase: false,
};
const DIRECT: Participant = Listener(1);
const BEHIND_AGENT: Participant = Listener(2);
const KILL: Kind = Kind::Kill(Group::Server);
/// The time of the usual fault, and the record of a listener that loses its lock during it.
const FAULT: Range<u64> = 10_000..11_100;
const LOSS: &str = "1 uses lost; 2 granted 3; 10900 lost LeaseExpired";

fn fault(kind: Kind, participant: Participant, during: Range<u64>) -> Injected {
    Injected {
        fault: Fault {
            at: Duration::from_millis(during.start),
            lasts: Duration::from_millis(during.end - during.start),
            kind,
            participant,
            other: None,
        },
        began: during.start * TICK,
        ended: during.end * TICK,
    }
}

/// Returns the violations of a run in which each of `holders` has one turn with these `events`.
fn violations(run: &Survival<'_>, holders: &[Participant], events: &str) -> Vec<String> {
    let parse = |line: &str| {
        let (at, event) = line.trim().split_once(' ').expect("a time and an event");
        let at = at.parse::<Nanos>().expect("a time") * TICK;
        format!("{at} 1 {event}").parse().expect("a line")
    };
    let mut turns = Vec::new();
    for holder in holders {
        let lines = format!("1 asked x write; {events}")
            .split(';')
            .map(parse)
            .collect();
        turns.extend(history::turns(&format!("{holder}.1"), lines).expect("a valid record"));
    }
    let mut judgment = Judgment::default();
    run.judge(&turns, &mut judgment);
    judgment.violations
}

/// Returns `true` if the [`LOSS`] of `holder` is a violation in a cluster with these `faults`.
fn is_reported(holder: Participant, faults: &[Injected]) -> bool {
    !violations(&Survival { faults, ..RUN }, &[holder], LOSS).is_empty()
}

#[test]
fn loss_after_the_crash_of_one_member_is_reported() {
    for holder in [DIRECT, BEHIND_AGENT] {
        assert!(is_reported(holder, &[fault(KILL, Server(1), FAULT)]));
    }
}

#[test]
fn loss_without_a_fault_is_reported() {
    assert!(is_reported(DIRECT, &[]));
}

#[test]
fn command_that_rmctl_ends_is_reported() {
    let events = "1 uses rmctl-lock; 2 granted 3; 10800 running; 10900 exited 113";
    assert_eq!(violations(&RUN, &[Participant::Shell(2)], events).len(), 1);
}

#[test]
fn command_that_ignores_sigterm_loses_its_lock_at_the_signal() {
    let events = "1 uses rmctl-lock; 2 granted 3; 10900 signaled; 30000 finished; 30100 exited 113";
    let count = |faults| {
        violations(
            &Survival { faults, ..RUN },
            &[Participant::Shell(2)],
            events,
        )
        .len()
    };
    let two_crashes = [1, 2].map(|number| fault(KILL, Server(number), FAULT));
    assert_eq!(count(&two_crashes), 0);
    assert_eq!(count(&two_crashes[..1]), 1);
}

#[test]
fn crash_loop_is_one_fault() {
    let faults = [10_000, 10_200, 10_400].map(|at| fault(KILL, Server(1), at..at + 70));
    assert!(is_reported(DIRECT, &faults));
}

#[test]
fn second_fault_excuses_a_loss_until_its_aftermath_has_passed() {
    let after = |earlier| {
        [
            fault(KILL, Server(2), earlier),
            fault(KILL, Server(1), FAULT),
        ]
    };
    assert!(!is_reported(DIRECT, &after(9_000..9_500)));
    assert!(is_reported(DIRECT, &after(8_000..8_500)));
}

#[test]
fn overlapping_faults_have_a_longer_aftermath() {
    let faults = [1, 2].map(|number| fault(KILL, Server(number), 8_000..8_500));
    assert!(!is_reported(DIRECT, &faults));
}

#[test]
fn fault_of_a_client_excuses_only_that_client() {
    let faults = [fault(Kind::Pause(Group::Client), DIRECT, FAULT)];
    assert!(!is_reported(DIRECT, &faults));
    assert!(is_reported(BEHIND_AGENT, &faults));
}

#[test]
fn death_of_the_agent_excuses_only_its_clients() {
    let faults = [fault(Kind::Kill(Group::Agent), Agent, FAULT)];
    assert!(!is_reported(BEHIND_AGENT, &faults));
    assert!(is_reported(DIRECT, &faults));
}

#[test]
fn wall_clock_jump_excuses_nothing() {
    let jump = fault(Kind::WallClock(Group::Client, 3), DIRECT, FAULT);
    assert!(is_reported(DIRECT, &[jump]));
}

#[test]
fn outage_excuses_a_loss_only_if_it_is_long() {
    for (layout, kind, participant) in [
        (CLUSTER, Kind::CutOff(Group::Agent, Way::Both), Agent),
        (CLUSTER, Kind::Pause(Group::Etcd), Etcd),
        (STANDALONE, KILL, Server(1)),
    ] {
        for (during, expected) in [(10_000..10_150, 1), (FAULT, 0)] {
            let faults = &[fault(kind, participant, during)];
            let found = violations(
                &Survival {
                    layout,
                    faults,
                    ..RUN
                },
                &[BEHIND_AGENT],
                LOSS,
            );
            assert_eq!(found.len(), expected, "{kind}: {found:?}");
        }
    }
}

#[test]
fn loss_that_is_noticed_late_is_attributed_to_the_earlier_fault() {
    let faults = &[fault(Kind::Pause(Group::Etcd), Etcd, 1_000..3_000)];
    let events = "2 granted 3; 900 valid 900000000; 10900 lost LeaseExpired";
    assert!(violations(&Survival { faults, ..RUN }, &[Client(1)], events).is_empty());
}

#[test]
fn holder_with_a_short_lease_is_exempt() {
    assert!(!is_reported(Client(3), &[]));
    assert!(is_reported(Client(1), &[]));
}

#[test]
fn only_recent_starvation_of_a_process_that_the_holder_needs_excuses_a_loss() {
    for (participant, at, delay_ms, expected) in [
        (DIRECT, 10_500, 300, 0),
        (Server(2), 10_500, 300, 0),
        (Etcd, 11_000, 300, 0),
        (DIRECT, 10_500, 50, 1),
        (DIRECT, 9_000, 300, 1),
        (Agent, 10_500, 300, 1),
    ] {
        let samples = &[Sample {
            at: at * TICK,
            machine: Duration::ZERO,
            processes: [(participant, Duration::from_millis(delay_ms))].into(),
        }];
        let found = violations(&Survival { samples, ..RUN }, &[DIRECT], LOSS);
        assert_eq!(found.len(), expected, "{participant} at {at}: {found:?}");
    }
}

#[test]
fn ordinary_scheduling_delays_do_not_add_up_to_starvation() {
    let sample = |step: Nanos| Sample {
        at: (10_000 + step * 50) * TICK,
        machine: Duration::from_millis(20),
        ..Sample::default()
    };
    let samples = &(0..18).map(sample).collect::<Vec<_>>();
    assert_eq!(
        violations(&Survival { samples, ..RUN }, &[DIRECT], LOSS).len(),
        1
    );
}

#[test]
fn stall_of_the_whole_machine_excuses_a_loss() {
    let samples = &[Sample {
        at: 10_500 * TICK,
        machine: Duration::from_millis(300),
        ..Sample::default()
    }];
    assert!(violations(&Survival { samples, ..RUN }, &[DIRECT], LOSS).is_empty());
}

#[test]
fn run_fails_unless_both_kinds_of_holder_outlast_a_single_fault() {
    let run = Survival {
        faults: &[fault(KILL, Server(1), FAULT)],
        has_single_fault_phase: true,
        ..RUN
    };
    let (long, short) = ("2 granted 3; 12000 released", "2 granted 3; 10500 released");
    assert!(violations(&run, &[DIRECT, BEHIND_AGENT], long).is_empty());
    assert_eq!(violations(&run, &[DIRECT], long).len(), 1);
    assert_eq!(violations(&run, &[DIRECT, BEHIND_AGENT], short).len(), 2);
}

#[test]
fn rule_covers_every_planned_single_fault_of_a_ci_run() {
    let abilities = Abilities {
        any_link: true,
        slow: false,
    };
    for seed in 0..200 {
        for (layout, leases) in [(CLUSTER, 32), (STANDALONE, 23)] {
            let plan = SingleFaults::plan(seed, &layout, abilities, RUN.lease, RUN.lease * leases);
            let inject = |&fault: &Fault| Injected {
                fault,
                began: nanos(fault.at),
                ended: nanos(fault.end()),
            };
            let faults = &plan.faults.iter().map(inject).collect::<Vec<_>>();
            assert!(!faults.is_empty(), "seed {seed}");

            let run = Survival {
                layout,
                faults,
                ..RUN
            };
            for injected in faults {
                let at = injected.began / TICK + 3;
                let loss = format!("1 uses lost; 2 granted 3; {at} lost LeaseExpired");
                let found = violations(&run, &[BEHIND_AGENT], &loss);
                assert_eq!(found.len(), 1, "seed {seed}: {}", injected.fault);
            }
        }
    }
}
