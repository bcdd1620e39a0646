//! Tests the rules for notifications and exit codes on synthetic histories.
//!
//! Times in the records are in heartbeat intervals.

use std::ops::Range;

use super::*;
use crate::history;
use crate::record::Line;

const BEAT: Nanos = heartbeat::INTERVAL.as_nanos() as Nanos;
const LEASE: Duration = Duration::from_nanos(20 * BEAT);
/// The phases of the test runs. With these times, the links count as healthy from time 160.
const PHASES: Phases = Phases {
    broken: 0,
    healed: 100 * BEAT,
    ended: 300 * BEAT,
};
/// An empty range of paused times, for a process that runs all the time.
const ALWAYS: Range<Nanos> = 0..0;

/// Checks the records of two processes and returns the violations. The first process does not run
/// during `stopped`.
fn judge(first: &str, stopped: Range<Nanos>, second: &str) -> Vec<String> {
    let mut turns = Vec::new();
    let mut heartbeats = Heartbeats::default();
    for (process, text, stopped) in [("a.1", first, stopped), ("b.1", second, ALWAYS)] {
        let parse = |line: &str| {
            let (at, event) = line.trim().split_once(' ').expect("a time and an event");
            let at = at.parse::<Nanos>().expect("a time") * BEAT;
            format!("{at} 1 {event}").parse::<Line>().expect("a line")
        };
        let lines = text.split(';').filter(|line| !line.is_empty());
        turns.extend(history::turns(process, lines.map(parse).collect()).expect("sound"));
        let beats = (0..300).filter(|beat| !stopped.contains(beat));
        heartbeats.insert(process, beats.map(|beat| beat * BEAT).collect());
    }
    let mut found = history::judge(&turns);
    found.extend(judge_losses(&turns, &heartbeats).violations);
    found.extend(judge_wanted(&turns, &heartbeats, PHASES, LEASE).violations);
    found.extend(judge_exits(&turns).violations);
    found
}

#[track_caller]
fn assert_found(found: &[String], words: &str) {
    assert!(found.iter().any(|what| what.contains(words)), "{found:?}");
}

#[track_caller]
fn assert_good(found: &[String]) {
    assert!(found.is_empty(), "{found:?}");
}

/// The record of a writer that is granted the lock at time 50.
const SUCCESSOR: &str = "5 asked x write; 50 granted 5; 55 released";

fn holder(interface: &str, rest: &str) -> String {
    format!("1 asked x write; 1 uses {interface}; 2 granted 3;{rest}")
}

/// Returns the record lines of a command that runs from time 2 to `until`.
fn running(until: Nanos) -> String {
    (2..=until).map(|at| format!("{at} running;")).collect()
}

#[test]
fn late_or_missing_loss_notification_is_detected() {
    for interface in ["lost", "wanted", "rmctl-hold"] {
        for end in ["61 lost LeaseExpired", ""] {
            let found = judge(&holder(interface, end), ALWAYS, SUCCESSOR);
            assert_found(&found, "had not been notified of its loss");
        }
    }
}

#[test]
fn notification_within_the_load_allowance_passes() {
    let told = holder("lost", "60 lost LeaseExpired");
    assert_good(&judge(&told, ALWAYS, SUCCESSOR));
}

#[test]
fn a_pause_excuses_a_late_notification_only_while_it_lasts() {
    let told = holder("lost", "90 lost LeaseExpired");
    assert_good(&judge(&told, 20..89, SUCCESSOR));
    assert_found(&judge(&told, 20..70, SUCCESSOR), "had not been notified");
}

#[test]
fn killed_holder_needs_no_notification() {
    assert_good(&judge(&holder("lost", ""), 20..300, SUCCESSOR));
}

#[test]
fn an_unconfirmed_release_counts_from_the_time_of_the_request() {
    let requested = |rest| judge(&holder("rmctl-hold", rest), 100..300, SUCCESSOR);
    assert_good(&requested("40 finished"));
    assert_found(&requested("70 finished"), "had not been notified");
    assert_found(
        &requested("40 finished; 70 lost Reported"),
        "had not been notified",
    );
}

#[test]
fn predecessor_with_late_grant_record_is_not_a_successor() {
    let predecessor = "0 asked x write; 50 granted 1; 50 lost LeaseExpired";
    assert_good(&judge(&holder("lost", "90 released"), ALWAYS, predecessor));
}

#[test]
fn reader_is_not_a_successor_of_a_reader() {
    let first = "1 asked x read; 1 uses lost; 2 granted 2; 90 released";
    let second = "5 asked x read; 50 granted 4; 55 released";
    assert_good(&judge(first, ALWAYS, second));
}

#[test]
fn command_running_after_the_next_grant_is_detected() {
    let command = |until| holder("rmctl-lock", &format!("{} 90 exited 113", running(until)));
    assert_good(&judge(&command(49), ALWAYS, SUCCESSOR));
    assert_found(&judge(&command(70), ALWAYS, SUCCESSOR), "still running");
}

#[test]
fn a_command_may_outlast_its_lock_while_rmctl_is_paused() {
    let command = holder("rmctl-lock", &format!("{} 90 exited 113", running(89)));
    assert_good(&judge(&command, 20..88, SUCCESSOR));
}

#[test]
fn command_surviving_a_killed_rmctl_is_detected() {
    let command = |until| holder("rmctl-lock", &running(until));
    assert_good(&judge(&command(21), 20..300, SUCCESSOR));
    assert_found(&judge(&command(70), 20..300, SUCCESSOR), "still running");
}

#[test]
fn success_reported_after_a_loss_is_detected_even_if_paused() {
    for (interface, end) in [
        ("rmctl-lock", "52 finished; 90 exited 7"),
        ("rmctl-hold", "90 released; 90 exited 0"),
    ] {
        let found = judge(&holder(interface, end), 20..89, SUCCESSOR);
        assert_found(&found, "two conflicting holds overlap");
    }
}

#[test]
fn exit_code_must_match_the_events() {
    for (interface, events, good) in [
        ("rmctl-hold", "", &[1, 75][..]),
        ("rmctl-hold", "2 granted 3;", &[]),
        ("rmctl-hold", "2 granted 3; 3 released;", &[0]),
        ("rmctl-hold", "2 granted 3; 3 lost Reported;", &[113]),
        ("rmctl-lock", "", &[1, 75, 113]),
        ("rmctl-lock", "2 granted 3;", &[113]),
        ("rmctl-lock", "2 granted 3; 3 finished;", &[7, 113]),
    ] {
        for code in [0, 1, 7, 75, 101, 113, 137] {
            let record = format!("1 asked x write; 1 uses {interface};{events} 4 exited {code}");
            let found = judge(&record, ALWAYS, "");
            assert_eq!(
                found.is_empty(),
                good.contains(&code),
                "{record}: {found:?}"
            );
        }
    }
}

/// The record of a writer that waits from time 170 to 200.
const WAITER: &str = "170 asked x write; 200 granted 5; 201 released";

#[test]
fn late_or_missing_waiter_notification_is_detected() {
    for rest in ["199 released", "195 wanted; 199 released"] {
        let found = judge(&holder("wanted", rest), ALWAYS, WAITER);
        assert_found(&found, "wanted() did not complete");
    }
    let in_time = holder("wanted", "175 wanted; 199 released");
    assert_good(&judge(&in_time, ALWAYS, WAITER));
}

#[test]
fn waiter_notification_is_not_required_before_links_are_healthy() {
    let early = "110 asked x write; 175 failed Timeout";
    assert_good(&judge(&holder("wanted", "199 released"), ALWAYS, early));
}

#[test]
fn paused_holder_needs_no_waiter_notification() {
    assert_good(&judge(&holder("wanted", "199 released"), 175..198, WAITER));
}
