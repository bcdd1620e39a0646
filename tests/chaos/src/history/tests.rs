//! Tests the checks on synthetic histories. Valid histories pass, and each kind of violation is
//! detected.

use super::*;

const LEASE: Duration = Duration::from_nanos(100);
const PHASES: Phases = Phases {
    broken: 0,
    healed: 1_000,
    ended: 2_000,
};

/// Parses the record text of one process into its requests and holds.
fn recorded(process: &str, text: &str) -> Vec<Turn> {
    let lines = text
        .lines()
        .map(|line| line.trim().parse().expect("a line"));
    turns(process, lines.collect()).expect("sound")
}

fn judge_all(records: &[(&str, &str)]) -> Vec<String> {
    let turns: Vec<Turn> = records
        .iter()
        .flat_map(|(process, text)| recorded(process, text))
        .collect();
    let mut found = judge(&turns);
    found.extend(judge_healing(&turns, &[], PHASES, LEASE));
    found
}

#[track_caller]
fn assert_found(records: &[(&str, &str)], words: &str) {
    let found = judge_all(records);
    assert!(found.iter().any(|what| what.contains(words)), "{found:?}");
}

#[track_caller]
fn assert_good(records: &[(&str, &str)]) {
    assert_eq!(judge_all(records), Vec::<String>::new());
}

const WRITER: &str = "10 1 asked x write
    20 1 granted 3
    21 1 valid 100
    22 1 opened 0
    30 1 wrote 1
    40 1 released";

#[test]
fn sequential_writers_and_readers_pass() {
    let readers = "15 1 asked x read
        50 1 granted 4
        51 1 valid 100
        52 1 read 1
        60 1 read 1
        61 1 released";
    assert_good(&[("a.1", WRITER), ("b.1", readers), ("c.1", readers)]);
}

#[test]
fn concurrently_valid_writers_are_detected() {
    let other = "15 1 asked x write
        39 1 granted 5
        39 1 valid 100
        45 1 released";
    assert_found(
        &[("a.1", WRITER), ("b.1", other)],
        "two conflicting holds overlap",
    );
}

#[test]
fn reader_during_a_write_is_detected() {
    let reader = "15 1 asked x read
        25 1 granted 4
        26 1 valid 100
        45 1 released";
    assert_found(
        &[("a.1", WRITER), ("b.1", reader)],
        "two conflicting holds overlap",
    );
}

#[test]
fn different_locks_are_independent() {
    let other = WRITER.replace(" x ", " y ");
    assert_good(&[("a.1", WRITER), ("b.1", &other)]);
}

#[test]
fn non_increasing_token_is_detected() {
    let later = "45 1 asked x write
        50 1 granted 1
        51 1 valid 100
        60 1 released";
    assert_found(&[("a.1", WRITER), ("b.1", later)], "token");
}

#[test]
fn duplicate_writer_token_is_detected_even_if_never_seen_valid() {
    let other = "15 1 asked x write
        50 1 granted 3
        60 1 lost LeaseExpired";
    assert_found(&[("a.1", WRITER), ("b.1", other)], "have the same token 3");
}

#[test]
fn token_with_wrong_parity_is_detected() {
    let even = WRITER.replace("granted 3", "granted 4");
    assert_found(&[("a.1", &even)], "writer tokens must be odd");
}

/// The record of a holder that is paused after its validity check at time 21 and resumes at 500.
const SLEEPER: &str = "10 1 asked x write
    20 1 granted 3
    21 1 valid 100
    500 1 lost LeaseExpired";

#[test]
fn paused_holder_is_valid_exactly_until_its_deadline() {
    let too_early = "15 1 asked x write
        120 1 granted 5
        120 1 valid 100
        130 1 released";
    assert_found(
        &[("a.1", SLEEPER), ("b.1", too_early)],
        "two conflicting holds overlap",
    );
    let in_time = too_early.replace("120", "122");
    assert_good(&[("a.1", SLEEPER), ("b.1", &in_time)]);
}

#[test]
fn hold_lost_without_expiry_is_valid_until_last_observed() {
    let cut = SLEEPER.replace("LeaseExpired", "SessionEnded");
    let next = "15 1 asked x write
        30 1 granted 5
        31 1 valid 100
        40 1 released";
    assert_good(&[("a.1", &cut), ("b.1", next)]);
    let killed = cut.replace("500 1 lost SessionEnded", "30 2 asked y read");
    assert_good(&[("a.1", &killed), ("b.1", next)]);
}

#[test]
fn late_write_rejected_after_the_deadline_passes() {
    let late = SLEEPER.replace("500", "490 1 refused 5\n500");
    let next = "15 1 asked x write
        130 1 granted 5
        131 1 valid 100
        140 1 released";
    assert_good(&[("a.1", &late), ("b.1", next)]);
}

#[test]
fn holder_valid_after_register_rejection_is_detected() {
    let liar = "10 1 asked x write
        20 1 granted 3
        21 1 valid 100
        500 1 refused 5
        501 1 valid 0
        502 1 released";
    assert_found(&[("a.1", liar)], "was refused by the register");
}

#[test]
fn long_wait_is_a_violation_only_after_faults_end() {
    let waits = "1100 1 asked x read
        1701 1 granted 2
        1701 1 valid 100
        1710 1 released";
    assert_found(&[("a.1", waits)], "after the faults ended");
    assert_good(&[("a.1", &waits.replace("1100", "0999"))]);
    assert_found(&[("a.1", "1100 1 asked x read")], "after the faults ended");
}

#[test]
fn waiting_is_excused_only_by_holds_of_older_requests() {
    let waits = "1100 1 asked x read
        1750 1 granted 4
        1750 1 valid 100
        1760 1 released";
    let before = "1050 1 asked x write
        1200 1 granted 3
        1200 1 valid 100
        1220 1 valid 80
        1290 1 valid 10
        1290 1 released";
    assert_good(&[("a.1", waits), ("b.1", before)]);
    let later = before.replace("1050", "1150");
    assert_found(&[("a.1", waits), ("b.1", &later)], "after the faults ended");
    assert_found(
        &[
            (
                "a.1",
                &waits.replace("1750", "1800").replace("1760", "1810"),
            ),
            ("b.1", before),
        ],
        "waited 610.0ns after the faults ended",
    );
}

#[test]
fn waiting_is_excused_by_an_older_hold_that_is_never_released() {
    let waits = ("a.1", "1100 1 asked x read\n1750 1 granted 4");
    for end in [
        "1200 1 granted 3\n1200 1 valid 100\n1900 1 lost LeaseExpired",
        "1050 1 uses rmctl-lock\n1200 1 granted 3\n1300 1 running",
    ] {
        assert_good(&[waits, ("b.1", &format!("1050 1 asked x write\n{end}"))]);
    }
}

#[test]
fn only_the_first_hold_after_a_failover_may_overtake() {
    let token = |counter: u64| rm_core::fence::epoch_start(1) + counter;
    let write = |at: u64, token: u64| {
        let released = at + 100;
        format!("{at} 1 asked x write\n{at} 1 granted {token}\n{released} 1 released")
    };
    let (first, second) = (write(1200, token(1)), write(1400, token(3)));
    let judge_wait = |until: u64| {
        let waits = format!("1100 1 asked x read\n{until} 1 granted {}", token(4));
        let holders = [("b.1", WRITER), ("c.1", &first), ("d.1", &second)];
        judge_all(&[&holders[..], &[("a.1", &waits)]].concat())
    };

    assert_eq!(judge_wait(1800), Vec::<String>::new());
    assert!(judge_wait(1801)[0].contains("waited 601.0ns"));
}

#[test]
fn client_not_served_after_faults_end_is_detected() {
    let turns = recorded("a.1", WRITER);
    let clients = ["a".to_owned()];
    let found = judge_healing(&turns, &clients, PHASES, LEASE);
    assert_eq!(found.len(), 2, "{found:?}");
    let healed = Phases {
        healed: 15,
        ..PHASES
    };
    let found = judge_healing(&turns, &clients, healed, LEASE);
    assert_eq!(found, ["a was granted no read after the faults ended"]);
}

#[test]
fn inconsistent_record_is_an_error() {
    let wrong = |text: &str| {
        let lines = text.lines().map(|line| line.parse().expect("a line"));
        turns("a.1", lines.collect()).expect_err("unexpected event")
    };
    assert!(wrong("1 1 granted 3").contains("unexpected event"));
    assert!(wrong("1 1 asked x read\n2 1 released").contains("unexpected event"));
    assert!(wrong("1 1 asked x read\n2 1 asked x read").contains("unexpected event"));
}
