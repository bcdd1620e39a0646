//! Tests of fencing token checks against random histories of lock holds. The order of the holds
//! alone determines which accesses are accepted.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// An event at a lock or at the store that it protects.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// A hold begins. A writer's hold begins only after all others have ended or were lost.
    Begin(Kind),
    /// The fencing counter skips ahead because a dead node's loan was reclaimed.
    Jump(u16),
    /// A new epoch begins, because the server restarted or the lock moved to another server.
    NextEpoch,
    /// An earlier hold, possibly one that was lost long ago, writes or reads.
    Use(usize),
    /// An earlier hold reads for a write or a cache.
    Load(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Read,
    Upgradable,
    Write,
}

fn event() -> impl Strategy<Value = Event> {
    let kind = prop_oneof![Just(Kind::Read), Just(Kind::Upgradable), Just(Kind::Write)];
    prop_oneof![
        4 => kind.prop_map(Event::Begin),
        1 => any::<u16>().prop_map(Event::Jump),
        1 => Just(Event::NextEpoch),
        6 => any::<usize>().prop_map(Event::Use),
        2 => any::<usize>().prop_map(Event::Load),
    ]
}

/// Runs a history. Checks that a write is accepted if and only if no later hold has written or
/// loaded, and a read if and only if no later hold has written.
fn run(events: &[Event]) -> Result<(), TestCaseError> {
    let mut clock = 3_600_000_u64 << 32;
    let mut holds: Vec<(Kind, u64)> = Vec::new();
    let (mut mark, mut last_raiser) = (HighWaterMark::NONE, 0);
    let (mut last_write, mut last_writer) = (LastWrite::default(), 0);
    for event in events {
        match *event {
            Event::Begin(kind) => {
                // A writer or an upgradable reader gets the next odd number and advances the
                // counter. A plain reader gets the counter's current value.
                let token = clock + u64::from(kind != Kind::Read);
                clock = token + token % 2;
                holds.push((kind, token));
            }
            Event::Jump(by) => clock += 2 * u64::from(by),
            Event::NextEpoch => clock = ((clock >> 32) + 1) << 32,
            Event::Use(_) | Event::Load(_) if holds.is_empty() => {}
            Event::Load(who) => {
                let who = who % holds.len();
                mark = mark.raise_for_load(holds[who].1);
                last_raiser = last_raiser.max(who);
            }
            Event::Use(who) => {
                let who = who % holds.len();
                let (kind, token) = holds[who];
                if kind == Kind::Write {
                    let admitted = mark.admit_write(token);
                    let in_time = who >= last_raiser;
                    prop_assert_eq!(admitted.is_ok(), in_time, "writer {} of {:?}", who, holds);
                    if let Ok(raised) = admitted {
                        prop_assert!(raised >= mark);
                        (mark, last_raiser) = (raised, who);
                        (last_write, last_writer) = (LastWrite(token), who);
                    }
                } else {
                    let admitted = last_write.check_read(token);
                    let in_time = who >= last_writer;
                    prop_assert_eq!(admitted.is_ok(), in_time, "reader {} of {:?}", who, holds);
                }
            }
        }
    }
    Ok(())
}

proptest! {
    #[test]
    fn a_hold_is_admitted_unless_a_later_one_has_written(events in vec(event(), 0..60)) {
        run(&events)?;
    }

    #[test]
    fn a_load_rejects_only_earlier_writers(old in 0_u64..9, load in 1_u64..9, writer in 0_u64..9) {
        let old = HighWaterMark::stored(old | 1).expect("odd");
        let writer = writer | 1;

        let raised = HighWaterMark::stored(old.raise_for_load(load).highest()).expect("odd");
        prop_assert_eq!(raised.admit_write(writer).is_ok(), writer >= old.highest().max(load));
    }

    #[test]
    fn a_shared_hold_never_writes(mark in 0_u64..100, token in any::<u64>()) {
        let mark = HighWaterMark::stored(mark | 1).expect("odd");
        let token = token & !1;
        prop_assert_eq!(mark.admit_write(token), Err(Refused::NotExclusive { token }));
    }
}

#[test]
fn the_same_hold_may_write_again() {
    let mark = HighWaterMark::NONE.admit_write(7).expect("first");
    assert_eq!(mark.admit_write(7), Ok(mark));
}

#[test]
fn stale_writer_learns_the_later_token() {
    let mark = HighWaterMark::NONE.admit_write(7).expect("first");
    let refused = mark.admit_write(5).expect_err("late");
    assert_eq!(refused, Refused::Late { token: 5, mark: 7 });
    assert!(refused.to_string().contains("take the lock again"));
}

#[test]
fn mark_round_trips_through_storage() {
    for mark in [
        HighWaterMark::NONE,
        HighWaterMark::NONE.admit_write(u64::MAX).expect("first"),
    ] {
        assert_eq!(HighWaterMark::stored(mark.highest()), Ok(mark));
    }
}

#[test]
fn even_mark_is_invalid() {
    assert_eq!(HighWaterMark::stored(8), Err(BadMark { found: 8 }));
}
