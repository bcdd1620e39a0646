//! Checks the registers (the counter files that the locks guard) and compares them with the
//! clients' records.
//!
//! * A register's tokens are odd, never decrease, and are unique per writer.
//! * No update is lost. Each write increments the count that its writer read on opening, and no
//!   other writer opened in between.
//! * No newer writer writes between two reads by a reader that is valid at both. An *older* writer
//!   may, because only writers raise the high-water mark. A writer that was paused past its lease
//!   can therefore change what readers see until the next writer opens the register. This is a
//!   limit of fencing.
//! * Every accepted step comes from a client that was granted the write lock with that token, and
//!   every write that a client recorded is in the register.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::writer_of;
use crate::history::Turn;
use crate::record::{Event, Mode};
use crate::register::{Entry, Step};

/// Returns all violations in the register file that `lock` guards. `turns` holds the requests of
/// all clients for all locks.
pub(crate) fn judge(lock: &str, entries: &[Entry], turns: &[Turn]) -> Vec<String> {
    let mut violations = Vec::new();
    let mut before = Entry {
        token: 0,
        count: 0,
        step: Step::Wrote,
        writer: "none".into(),
    };
    for entry in entries {
        if let Some(what) = step_violation(&before, entry) {
            violations.push(format!("the register of {lock}: {what}"));
        }
        before = entry.clone();
    }
    judge_writers(lock, entries, turns, &mut violations);
    judge_readers(lock, entries, turns, &mut violations);
    violations
}

/// Returns the violation, if any, between the consecutive register entries `before` and `entry`.
fn step_violation(before: &Entry, entry: &Entry) -> Option<String> {
    let Entry {
        token,
        count,
        writer,
        ..
    } = entry;
    if token % 2 == 0 {
        return Some(format!("{writer} wrote with the even token {token}"));
    }
    if *token < before.token {
        let (older, newer) = (before.token, &before.writer);
        return Some(format!(
            "{writer} presented token {token} after {newer} with {older}"
        ));
    }
    if *token == before.token && *writer != before.writer {
        let other = &before.writer;
        return Some(format!("{other} and {writer} both have token {token}"));
    }
    let found = before.count;
    match entry.step {
        Step::Opened if *count != found => Some(format!(
            "{writer} found {count} where {found} had been left"
        )),
        Step::Wrote if *writer != before.writer || before.step != Step::Opened => Some(format!(
            "{writer} wrote {count} without having opened just before: {} intervened",
            before.writer
        )),
        Step::Wrote if *count != found + 1 => {
            Some(format!("{writer} found {found} and wrote {count}"))
        }
        Step::Opened | Step::Wrote => None,
    }
}

fn judge_writers(lock: &str, entries: &[Entry], turns: &[Turn], violations: &mut Vec<String>) {
    let mut holders = BTreeMap::new();
    let steps: BTreeSet<_> = entries
        .iter()
        .map(|entry| (entry.writer.clone(), entry.step == Step::Wrote, entry.count))
        .collect();
    for turn in turns.iter().filter(|turn| &*turn.lock == lock) {
        let Some(hold) = turn.hold() else {
            continue;
        };
        let writer = writer_of(&turn.process, turn.op);
        for (_, event) in &hold.register {
            let step = match event {
                Event::Opened { count } => (writer.clone(), false, *count),
                Event::Wrote { count } => (writer.clone(), true, *count),
                _ => continue,
            };
            if !steps.contains(&step) {
                violations.push(format!(
                    "the register of {lock}: {writer} recorded {event:?}, which is missing \
                     from the register"
                ));
            }
        }
        if turn.mode == Mode::Write {
            holders.insert(writer, hold.token);
        }
    }
    for entry in entries {
        let Entry { writer, token, .. } = entry;
        if holders.get(writer) != Some(token) {
            violations.push(format!(
                "the register of {lock}: {writer} presented token {token}, which it was \
                 never granted"
            ));
        }
    }
}

fn judge_readers(lock: &str, entries: &[Entry], turns: &[Turn], violations: &mut Vec<String>) {
    let wrote = entries.iter().filter(|entry| entry.step == Step::Wrote);
    let writers: BTreeMap<u64, &Entry> = wrote.map(|entry| (entry.count, entry)).collect();
    for turn in turns.iter().filter(|turn| &*turn.lock == lock) {
        let Some(hold) = turn.hold() else {
            continue;
        };
        for pair in hold.counts_read().windows(2) {
            let (first, second) = (pair[0], pair[1]);
            let reader = turn.describe();
            if second < first {
                violations.push(format!("{reader} read {first}, and then {second}"));
            }
            let newer = |count| writers.get(&count).filter(|entry| entry.token > hold.token);
            if let Some(writer) = (first..=second).skip(1).find_map(newer) {
                violations.push(format!(
                    "{reader} read {first}, and then {second} while it was valid: the newer {} wrote",
                    writer.writer
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::turns;
    use crate::record::Line;

    fn opened(writer: &str, token: u64, count: u64) -> Entry {
        Entry {
            token,
            count,
            step: Step::Opened,
            writer: format!("{writer}.1/1"),
        }
    }

    fn wrote(writer: &str, token: u64, count: u64) -> Entry {
        Entry {
            step: Step::Wrote,
            ..opened(writer, token, count)
        }
    }

    /// Builds one granted write request for each client.
    fn granted(tokens: &[(&str, u64)]) -> Vec<Turn> {
        let turn = |&(name, token): &(&str, u64)| {
            let asked = Event::Asked {
                lock: "volume-1".into(),
                mode: Mode::Write,
            };
            let events = [asked, Event::Granted { token }];
            let lines = events.map(|event| Line {
                at: 1,
                op: 1,
                event,
            });
            turns(&format!("{name}.1"), lines.to_vec()).expect("sound")
        };
        tokens.iter().flat_map(turn).collect()
    }

    #[track_caller]
    fn assert_found(entries: &[Entry], tokens: &[(&str, u64)], words: &str) {
        let found = judge("volume-1", entries, &granted(tokens));
        assert!(found.iter().any(|what| what.contains(words)), "{found:?}");
    }

    const TWO: &[(&str, u64)] = &[("a", 3), ("b", 5)];

    #[test]
    fn sequential_writers_pass_even_if_one_never_wrote() {
        let entries = [opened("a", 3, 0), opened("b", 5, 0), wrote("b", 5, 1)];
        assert!(judge("volume-1", &entries, &granted(TWO)).is_empty());
    }

    #[test]
    fn decreasing_token_is_detected() {
        let entries = [opened("b", 5, 0), opened("a", 3, 0)];
        assert_found(&entries, TWO, "a.1/1 presented token 3 after b.1/1 with 5");
    }

    #[test]
    fn duplicate_writer_token_is_detected() {
        let entries = [opened("a", 3, 0), opened("b", 3, 0)];
        assert_found(&entries, &[("a", 3), ("b", 3)], "both have token 3");
    }

    #[test]
    fn lost_update_is_detected() {
        let unopened = [opened("b", 5, 0), wrote("a", 7, 1)];
        assert_found(
            &unopened,
            &[("a", 7), ("b", 5)],
            "without having opened just before",
        );
        let skipped = [opened("a", 3, 0), wrote("a", 3, 2)];
        assert_found(&skipped, TWO, "found 0 and wrote 2");
        let forgotten = [opened("a", 3, 0), wrote("a", 3, 1), opened("b", 5, 0)];
        assert_found(&forgotten, TWO, "found 0 where 1 had been left");
    }

    #[test]
    fn writer_with_a_reader_token_is_detected() {
        assert_found(&[opened("a", 4, 0)], &[("a", 4)], "the even token 4");
    }

    #[test]
    fn writer_with_an_ungranted_token_is_detected() {
        assert_found(&[opened("a", 7, 0)], TWO, "which it was never granted");
    }

    #[test]
    fn missing_write_is_detected() {
        let mut turns = granted(&[("a", 3)]);
        let crate::history::Outcome::Granted(hold) = &mut turns[0].outcome else {
            panic!("it was granted")
        };
        hold.register.push((2, Event::Wrote { count: 1 }));
        let found = judge("volume-1", &[opened("a", 3, 0)], &turns);
        assert!(found[0].contains("missing from the register"), "{found:?}");
    }

    /// Builds the history of a reader that read the register of `volume-1` twice during one hold.
    fn read_twice(token: u64, first: u64, second: u64) -> Vec<Turn> {
        let text = format!(
            "10 1 asked volume-1 read\n20 1 granted {token}\n21 1 valid 100\n22 1 read {first}\n30 1 read {second}\n31 1 released"
        );
        let lines = text.lines().map(|line| line.parse().expect("a line"));
        turns("reader.1", lines.collect()).expect("sound")
    }

    #[test]
    fn write_between_valid_reads_is_a_violation_only_for_a_newer_writer() {
        let entries = [opened("a", 3, 0), wrote("a", 3, 1)];
        let judge_with = |mut reader: Vec<Turn>| {
            reader.extend(granted(&[("a", 3)]));
            judge("volume-1", &entries, &reader)
        };
        let newer = judge_with(read_twice(2, 0, 1));
        assert!(newer[0].contains("the newer a.1/1 wrote"), "{newer:?}");
        assert_eq!(judge_with(read_twice(4, 0, 1)), Vec::<String>::new());
        let back = judge_with(read_twice(4, 1, 0));
        assert!(back[0].contains("read 1, and then 0"), "{back:?}");
    }
}
