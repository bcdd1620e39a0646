//! Single-node tests of all modes and conversions.

use rm_dlm::doc::domain;
use rm_dlm::{AcquireError, DlmLock, GuardRef, Mode, WriteError};

fn lock() -> DlmLock {
    DlmLock::new(&domain(), "vg0/lv0")
}

fn take(lock: &DlmLock, mode: Mode) -> GuardRef<'_> {
    lock.try_lock(mode)
        .blocking()
        .expect("the request should not be blocked")
}

#[test]
fn mode_compatibility_matches_classic_table() {
    for one in Mode::ALL {
        for other in Mode::ALL {
            let lock = lock();
            let first = take(&lock, one);
            assert_eq!(first.mode(), one);
            let second = lock.try_lock(other).blocking();
            let is_there = second.is_ok();
            assert_eq!(is_there, one.is_compatible_with(other), "{one} and {other}");
        }
    }
}

#[test]
fn only_holder_converts_between_any_modes() {
    for from in Mode::ALL {
        for to in Mode::ALL {
            let lock = lock();
            let mut guard = take(&lock, from);
            guard
                .try_convert(to)
                .blocking()
                .expect("there is no other holder");
            assert_eq!(guard.mode(), to, "from {from}");
            let concurrent = lock.try_lock(Mode::Pr).blocking();
            assert_eq!(
                concurrent.is_ok(),
                to.is_compatible_with(Mode::Pr),
                "{from} to {to}"
            );
        }
    }
}

#[test]
fn reduce_admits_compatible_modes() {
    for from in Mode::ALL {
        for to in Mode::ALL {
            let lock = lock();
            let mut guard = take(&lock, from);
            assert_eq!(
                guard.reduce(to).is_ok(),
                from.includes(to),
                "{from} to {to}"
            );
            let mode = guard.mode();
            assert_eq!(mode, if from.includes(to) { to } else { from });
            for other in Mode::ALL {
                let second = lock.try_lock(other).blocking();
                let is_there = second.is_ok();
                assert_eq!(
                    is_there,
                    mode.is_compatible_with(other),
                    "{from}, {mode}, {other}"
                );
            }
        }
    }
}

#[tokio::test]
async fn reduce_unblocks_compatible_waiters() {
    let lock = lock();
    let mut guard = take(&lock, Mode::Ex);
    let mut waiting = lock.lock(Mode::Cw);
    assert!(futures_are_pending(&mut waiting));
    guard.reduce(Mode::Pr).expect("PR is weaker");
    assert!(futures_are_pending(&mut waiting), "PR should block CW");
    guard.reduce(Mode::Cr).expect("CR is weaker");
    assert_eq!(waiting.await.expect("granted").mode(), Mode::Cw);
}

fn futures_are_pending<F: Future + Unpin>(future: &mut F) -> bool {
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    std::pin::Pin::new(future).poll(&mut cx).is_pending()
}

#[test]
fn deadlocked_conversion_fails_and_keeps_its_mode() {
    let lock = lock();
    let (mut one, mut other) = (take(&lock, Mode::Pr), take(&lock, Mode::Pr));
    let mut first = one.convert(Mode::Ex);
    assert!(futures_are_pending(&mut first));
    let second = other.convert(Mode::Ex).blocking();
    assert!(
        matches!(second, Err(AcquireError::WouldDeadlock { .. })),
        "{second:?}"
    );
    assert_eq!(other.mode(), Mode::Pr);
    drop(other);
    first.blocking().expect("there is no other holder now");
    assert_eq!(one.mode(), Mode::Ex);
}

#[test]
fn dropped_conversion_keeps_the_mode() {
    let lock = lock();
    let (mut one, other) = (take(&lock, Mode::Cr), take(&lock, Mode::Pr));
    let mut convert = one.convert(Mode::Cw);
    assert!(futures_are_pending(&mut convert));
    drop(convert);
    assert_eq!(one.mode(), Mode::Cr);
    drop(other);
    assert!(lock.try_lock(Mode::Pw).blocking().is_ok());
}

#[test]
fn pw_writes_value_and_modes_above_cr_read_it() {
    let lock = lock();
    let reader = take(&lock, Mode::Cr);
    let writer = take(&lock, Mode::Pw);
    writer.set_value("size=10").expect("PW writes");
    let seen = writer
        .value()
        .expect("the guard should be valid")
        .expect("the value was written");
    assert_eq!(&*seen.bytes, b"size=10");
    assert!(matches!(
        reader.value(),
        Err(AcquireError::BadRequest { .. })
    ));
    let inspect = || {
        let inspect = rm_dlm::doc::block_on(reader.read_value());
        let value = inspect
            .expect("the read should not wait for the writer")
            .expect("written");
        (value.bytes.to_vec(), value.may_be_stale())
    };
    assert_eq!(
        inspect(),
        (b"size=10".to_vec(), false),
        "while the writer holds the lock"
    );
    drop(writer);
    assert_eq!(
        inspect(),
        (b"size=10".to_vec(), false),
        "after the writer released the lock"
    );
    for mode in [Mode::Cw, Mode::Pr] {
        let guard = take(&lock, mode);
        assert!(
            guard
                .value()
                .expect("the mode should allow reading the value")
                .is_some()
        );
        assert!(guard.set_value("no").is_err(), "{mode} does not write");
    }
}

#[test]
fn fallback_mode_is_used_if_first_is_blocked() {
    let lock = lock();
    let ask = || {
        let either = lock.try_lock(Mode::Ex).or(lock.try_lock(Mode::Pr));
        either.blocking().map(|guard| guard.mode())
    };
    assert_eq!(ask(), Ok(Mode::Ex));
    let reader = take(&lock, Mode::Pr);
    assert_eq!(ask(), Ok(Mode::Pr));
    drop(reader);
    let _writer = take(&lock, Mode::Pw);
    assert!(matches!(ask(), Err(AcquireError::Busy { .. })));
}

#[test]
fn invalidated_value_is_stale_until_next_write() {
    let lock = lock();
    let may_be_stale = || {
        let reader = take(&lock, Mode::Pr);
        let value = reader
            .value()
            .expect("the guard should be valid")
            .expect("the value was written");
        (value.bytes.to_vec(), value.may_be_stale())
    };
    let writer = take(&lock, Mode::Pw);
    writer.set_value("one").expect("PW writes");
    writer
        .mark_value_stale()
        .expect("PW may invalidate the value");
    drop(writer);
    assert_eq!(may_be_stale(), (b"one".to_vec(), true));
    take(&lock, Mode::Ex).set_value("two").expect("EX writes");
    assert_eq!(may_be_stale(), (b"two".to_vec(), false));
    let doubted = take(&lock, Mode::Cw).mark_value_stale();
    assert_eq!(doubted, Err(WriteError::NotExclusive));
}

#[test]
fn writer_tokens_increase() {
    let lock = lock();
    let mut last = 0;
    for mode in [Mode::Pw, Mode::Ex, Mode::Pw, Mode::Pw] {
        let guard = take(&lock, mode);
        assert!(guard.fence() > last && guard.fence() % 2 == 1, "{mode}");
        last = guard.fence();
    }
}

#[test]
fn shared_modes_have_even_tokens_also_after_a_class_change() {
    let lock = lock();
    let mut last = 0;
    for mode in [Mode::Pr, Mode::Cw, Mode::Pr] {
        let token = take(&lock, mode).fence();
        assert!(token > last && token.is_multiple_of(2), "{mode}: {token}");
        last = token;
    }
}

/// The guard cannot revert to its old mode, because other holders may already have acquired the
/// lock in the new mode.
#[test]
fn granted_class_change_persists_when_future_is_dropped() {
    let lock = lock();
    let (mut one, other) = (take(&lock, Mode::Pr), take(&lock, Mode::Pr));
    let mut convert = one.convert(Mode::Cw);
    assert!(futures_are_pending(&mut convert));
    drop(other);
    drop(convert);
    for mode in [Mode::Pr, Mode::Cw] {
        let concurrent = lock.try_lock(mode).blocking().is_ok();
        assert_eq!(
            concurrent,
            one.mode().is_compatible_with(mode),
            "{} with {mode}",
            one.mode()
        );
    }
}

#[test]
fn granted_upgrade_reverts_when_future_is_dropped() {
    for (from, to) in [
        (Mode::Cr, Mode::Pw),
        (Mode::Pr, Mode::Ex),
        (Mode::Nl, Mode::Ex),
    ] {
        let lock = lock();
        let (mut one, other) = (take(&lock, from), take(&lock, Mode::Cr));
        let blocker = (to != Mode::Ex).then(|| take(&lock, Mode::Pr));
        let mut convert = one.convert(to);
        assert!(futures_are_pending(&mut convert), "{from} to {to}");
        drop((other, blocker));
        drop(convert);
        assert_eq!(one.mode(), from);
        assert!(lock.try_lock(Mode::Cr).blocking().is_ok());
    }
}
