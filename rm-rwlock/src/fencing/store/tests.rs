//! Tests of the compare-and-set loop against an in-memory store, in every interleaving of a few
//! writers.

use core::convert::Infallible;
use core::future::{self, Future};
use core::pin::{Pin, pin};
use core::task::{Context, Poll, Waker};
use std::cell::Cell;
use std::sync::{Arc, Mutex};

use super::*;

/// An in-memory key. Clones refer to the same key.
#[derive(Clone, Default)]
struct Key(Arc<Mutex<Content>>);

#[derive(Default)]
struct Content {
    stored: Option<Stored<u64, u64>>,
    /// All written values, in order.
    written: Vec<u64>,
}

impl Key {
    fn now(&self) -> Option<Stored<u64, u64>> {
        self.0.lock().expect("sound").stored
    }

    fn written(&self) -> Vec<u64> {
        self.0.lock().expect("sound").written.clone()
    }

    fn swap(&self, found: Option<u64>, mark: HighWaterMark, value: u64) -> Swap {
        let mut content = self.0.lock().expect("sound");
        if content.stored.map(|stored| stored.version) != found {
            return Swap::Changed;
        }
        let version = found.unwrap_or(0) + 1;
        content.written.push(value);
        content.stored = Some(Stored {
            mark,
            value,
            version,
        });
        Swap::Done
    }
}

impl CompareAndSet for Key {
    type Value = u64;
    type Version = u64;
    type Error = Infallible;

    fn load(&mut self) -> Result<Option<Stored<u64, u64>>, Infallible> {
        Ok(self.now())
    }

    fn replace(
        &mut self,
        found: Option<&u64>,
        mark: HighWaterMark,
        value: &u64,
    ) -> Result<Swap, Infallible> {
        Ok(self.swap(found.copied(), mark, *value))
    }
}

/// Each call yields once before it takes effect, so that other writers can interleave.
impl asynchronous::CompareAndSet for Key {
    type Value = u64;
    type Version = u64;
    type Error = Infallible;

    async fn load(&mut self) -> Result<Option<Stored<u64, u64>>, Infallible> {
        turn().await;
        Ok(self.now())
    }

    async fn replace(
        &mut self,
        found: Option<&u64>,
        mark: HighWaterMark,
        value: &u64,
    ) -> Result<Swap, Infallible> {
        turn().await;
        Ok(self.swap(found.copied(), mark, *value))
    }
}

async fn turn() {
    let mut is_over = false;
    future::poll_fn(|_| {
        if core::mem::replace(&mut is_over, true) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}

type Outcome = Result<(), FencedError<Infallible>>;

/// Runs one writer per token, each writing its token as the value. The digits of `schedule` select
/// which writer is polled at each step, and then all writers run to completion. Returns each
/// writer's result.
fn interleave(key: &Key, tokens: &[u64], mut schedule: usize, steps: u32) -> Vec<Outcome> {
    let writer = |&token: &u64| {
        let mut key = key.clone();
        Box::pin(async move { asynchronous::fenced_put(&mut key, token, &token).await })
            as Pin<Box<dyn Future<Output = Outcome> + Send>>
    };
    let mut writers: Vec<_> = tokens.iter().map(writer).collect();
    let mut outcomes = vec![None; tokens.len()];
    let mut poll = |who: usize| {
        if outcomes[who].is_some() {
            return true;
        }
        let mut cx = Context::from_waker(Waker::noop());
        if let Poll::Ready(outcome) = writers[who].as_mut().poll(&mut cx) {
            outcomes[who] = Some(outcome);
        }
        outcomes[who].is_some()
    };
    for _ in 0..steps {
        poll(schedule % tokens.len());
        schedule /= tokens.len();
    }
    for who in 0..tokens.len() {
        while !poll(who) {}
    }
    outcomes
        .into_iter()
        .map(|outcome| outcome.expect("ended"))
        .collect()
}

#[test]
fn in_every_interleaving_tokens_rise_and_the_latest_hold_is_never_refused() {
    const TOKENS: [u64; 3] = [11, 13, 15];
    const STEPS: u32 = 8;
    let (mut late, mut all) = (0, 0);
    for schedule in 0..TOKENS.len().pow(STEPS) {
        let key = Key::default();
        let outcomes = interleave(&key, &TOKENS, schedule, STEPS);
        let written = key.written();
        assert!(written.is_sorted(), "schedule {schedule}: {written:?}");
        assert_eq!(written.last(), Some(&15), "schedule {schedule}");
        for (token, outcome) in TOKENS.iter().zip(&outcomes) {
            let is_written = written.contains(token);
            assert_eq!(outcome.is_ok(), is_written, "schedule {schedule}: {token}");
        }
        late += usize::from(written.len() == 1);
        all += usize::from(written.len() == TOKENS.len());
    }
    assert!(late > 0 && all > 0, "both outcomes occur");
}

#[test]
fn two_writes_of_one_hold_both_succeed() {
    let key = Key::default();
    for schedule in 0..1 << 8 {
        let outcomes = interleave(&key, &[11, 11], schedule, 8);
        assert_eq!(outcomes, [Ok(()), Ok(())]);
    }
}

/// A key whose client retries the first write, as if the response had been lost.
#[derive(Default)]
struct Repeating {
    key: Key,
    has_repeated: bool,
}

impl CompareAndSet for Repeating {
    type Value = u64;
    type Version = u64;
    type Error = Infallible;

    fn load(&mut self) -> Result<Option<Stored<u64, u64>>, Infallible> {
        CompareAndSet::load(&mut self.key)
    }

    fn replace(
        &mut self,
        found: Option<&u64>,
        mark: HighWaterMark,
        value: &u64,
    ) -> Result<Swap, Infallible> {
        if !core::mem::replace(&mut self.has_repeated, true) {
            let _ = self.key.swap(found.copied(), mark, *value);
        }
        Ok(self.key.swap(found.copied(), mark, *value))
    }

    fn is_own_write(&self, stored: &u64, written: &u64) -> bool {
        stored == written
    }
}

#[test]
fn update_is_applied_once_despite_a_client_retry() {
    let mut counter = Repeating::default();
    fenced_update(&mut counter, 11, |value| value.map_or(1, |value| value + 1)).expect("written");
    assert_eq!(counter.key.written(), [1]);
}

#[test]
fn stale_writer_is_rejected_and_changes_nothing() {
    let mut key = Key::default();
    fenced_put(&mut key, 13, &1).expect("first");
    let late = fenced_put(&mut key, 11, &2);
    let refused = Refused::Late {
        token: 11,
        mark: 13,
    };
    assert_eq!(late, Err(FencedError::Refused(refused)));
    assert_eq!(key.written(), [1]);
}

#[test]
fn load_rejects_no_token_and_writes_only_to_raise_the_mark() {
    let mut key = Key::default();
    fenced_put(&mut key, 13, &1).expect("first");
    for token in [20, 20, 21, 14, 12] {
        assert_eq!(fenced_load(&mut key, token, 0), Ok(1), "{token}");
    }
    assert_eq!(key.written(), [1, 1]);
}

#[test]
fn load_of_a_missing_object_rejects_a_delayed_first_write() {
    let mut key = Key::default();
    assert_eq!(fenced_load(&mut key, 12, 0), Ok(0));
    assert!(fenced_put(&mut key, 11, &1).is_err());
    assert_eq!(fenced_put(&mut key, 13, &2), Ok(()));
}

#[test]
fn in_every_interleaving_a_load_sees_a_delayed_write_or_rejects_it() {
    let mut outcomes = [0; 2];
    for schedule in 0..1 << 6 {
        let key = Key::default();
        let (mut writer, mut reader) = (key.clone(), key.clone());
        let mut write = pin!(asynchronous::fenced_put(&mut writer, 11, &1));
        let mut load = pin!(asynchronous::fenced_load(&mut reader, 12, 0));

        let mut cx = Context::from_waker(Waker::noop());
        let (mut written, mut loaded) = (Poll::Pending, Poll::Pending);
        let turns = (0..6).map(|step| schedule >> step & 1 == 0);
        for is_writer in turns.chain([true, false].repeat(8)) {
            if is_writer && written.is_pending() {
                written = write.as_mut().poll(&mut cx);
            } else if !is_writer && loaded.is_pending() {
                loaded = load.as_mut().poll(&mut cx);
            }
        }

        let value = u64::from(written == Poll::Ready(Ok(())));
        assert_eq!(loaded, Poll::Ready(Ok(value)), "schedule {schedule}");
        assert_eq!(key.now().expect("created").value, value);
        outcomes[usize::from(value == 1)] += 1;
    }
    assert!(!outcomes.contains(&0), "both outcomes occur");
}

#[test]
fn read_token_cannot_write() {
    let mut key = Key::default();
    let refused = fenced_put(&mut key, 12, &1);
    assert!(matches!(
        refused,
        Err(FencedError::Refused(Refused::NotExclusive { token: 12 }))
    ));
    assert_eq!(key.now(), None);
}

#[test]
fn raising_the_mark_rejects_stale_writes() {
    let mut key = Key::default();
    fenced_put(&mut key, 11, &1).expect("first");
    assert_eq!(fenced_load(&mut key, 13, 0), Ok(1));
    assert!(fenced_put(&mut key, 11, &2).is_err());
}

/// A key that simulates contention. Each of the first `rivals` writes is preceded by a competing
/// write with the same token.
struct Crowded {
    key: Key,
    rivals: Cell<u32>,
}

impl CompareAndSet for Crowded {
    type Value = u64;
    type Version = u64;
    type Error = Infallible;

    fn load(&mut self) -> Result<Option<Stored<u64, u64>>, Infallible> {
        self.key.load()
    }

    fn replace(
        &mut self,
        found: Option<&u64>,
        mark: HighWaterMark,
        value: &u64,
    ) -> Result<Swap, Infallible> {
        if let Some(rivals) = self.rivals.get().checked_sub(1) {
            self.rivals.set(rivals);
            fenced_put(&mut self.key, mark.highest(), &0).expect("the same hold");
        }
        self.key.replace(found, mark, value)
    }
}

#[test]
fn write_retries_until_attempts_are_exhausted() {
    for (rivals, expected) in [
        (ATTEMPTS_MAX - 1, Ok(())),
        (ATTEMPTS_MAX, Err(FencedError::Contended)),
    ] {
        let mut crowded = Crowded {
            key: Key::default(),
            rivals: Cell::new(rivals),
        };
        assert_eq!(fenced_put(&mut crowded, 11, &7), expected);
        let left = crowded.key.now().expect("the key was written").value;
        assert_eq!(left == 7, expected.is_ok());
    }
}

#[test]
fn retried_update_sees_the_intervening_write() {
    let mut crowded = Crowded {
        key: Key::default(),
        rivals: Cell::new(1),
    };
    let mut seen = Vec::new();
    let updated = fenced_update(&mut crowded, 11, |value| {
        seen.push(value.copied());
        value.map_or(1, |value| value + 1)
    });
    assert_eq!((updated, seen), (Ok(()), vec![None, Some(0)]));
    assert_eq!(crowded.key.now().expect("there").value, 1);
}

#[test]
fn futures_are_send() {
    fn is_send(_: &impl Send) {}
    is_send(&asynchronous::fenced_load(&mut Key::default(), 11, 0));
    is_send(&asynchronous::fenced_put(&mut Key::default(), 11, &1));
}

#[test]
fn sealed_value_round_trips_and_other_content_is_rejected() {
    let mark = HighWaterMark::stored(105).expect("odd");
    assert_eq!(unseal(&seal(mark, b"value")), Ok((mark, &b"value"[..])));
    assert_eq!(unseal(&seal(mark, b"")), Ok((mark, &b""[..])));
    for foreign in [&b""[..], b"rmf1", b"{\"size\": 10, \"owner\": 7}"] {
        assert_eq!(unseal(foreign), Err(UnsealError::NotSealed));
    }
    let even = unseal(b"rmf1\0\0\0\0\0\0\0\x08value");
    assert_eq!(even, Err(UnsealError::BadMark(BadMark { found: 8 })));
}
