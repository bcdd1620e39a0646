//! All modes and conversions of a lock at one node.

use rm_dlm::doc::domain;
use rm_dlm::{AcquireError, DlmLock, GuardRef, Mode, WriteError};

fn lock() -> DlmLock {
    DlmLock::new(&domain(), "vg0/lv0")
}

fn take(lock: &DlmLock, mode: Mode) -> GuardRef<'_> {
    lock.try_lock(mode)
        .blocking()
        .expect("nobody is in the way")
}

#[test]
fn two_modes_are_held_at_once_where_the_classic_table_says_so() {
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
fn a_guard_alone_converts_from_any_mode_to_any_other() {
    for from in Mode::ALL {
        for to in Mode::ALL {
            let lock = lock();
            let mut guard = take(&lock, from);
            guard.try_convert(to).blocking().expect("it is alone");
            assert_eq!(guard.mode(), to, "from {from}");
            let beside = lock.try_lock(Mode::Pr).blocking();
            assert_eq!(
                beside.is_ok(),
                to.is_compatible_with(Mode::Pr),
                "{from} to {to}"
            );
        }
    }
}

#[test]
fn a_guard_that_reduces_lets_in_who_fits_beside_its_new_mode() {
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
async fn a_guard_that_reduces_while_others_wait_lets_them_in_and_keeps_its_mode() {
    let lock = lock();
    let mut guard = take(&lock, Mode::Ex);
    let mut waiting = lock.lock(Mode::Cw);
    assert!(futures_are_pending(&mut waiting));
    guard.reduce(Mode::Pr).expect("PR is weaker");
    assert!(futures_are_pending(&mut waiting), "PR keeps CW out");
    guard.reduce(Mode::Cr).expect("CR is weaker");
    assert_eq!(waiting.await.expect("granted").mode(), Mode::Cw);
}

fn futures_are_pending<F: Future + Unpin>(future: &mut F) -> bool {
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    std::pin::Pin::new(future).poll(&mut cx).is_pending()
}

#[test]
fn of_two_that_convert_towards_each_other_one_is_denied_and_keeps_its_mode() {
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
    first.blocking().expect("it is alone now");
    assert_eq!(one.mode(), Mode::Ex);
}

#[test]
fn a_conversion_that_is_dropped_leaves_the_mode_as_it_was() {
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
fn a_protected_writer_writes_the_value_and_all_but_nl_and_cr_read_it() {
    let lock = lock();
    let reader = take(&lock, Mode::Cr);
    let writer = take(&lock, Mode::Pw);
    writer.set_value("size=10").expect("PW writes");
    let seen = writer.value().expect("it holds").expect("it was written");
    assert_eq!(&*seen.bytes, b"size=10");
    assert!(matches!(
        reader.value(),
        Err(AcquireError::BadRequest { .. })
    ));
    let look = || {
        let look = rm_dlm::doc::block_on(reader.read_value());
        let value = look.expect("no writer is waited for").expect("written");
        (value.bytes.to_vec(), value.is_doubtful())
    };
    assert_eq!(look(), (b"size=10".to_vec(), false), "beside the writer");
    drop(writer);
    assert_eq!(look(), (b"size=10".to_vec(), false), "after it");
    for mode in [Mode::Cw, Mode::Pr] {
        let guard = take(&lock, mode);
        assert!(guard.value().expect("it keeps writers out").is_some());
        assert!(guard.set_value("no").is_err(), "{mode} does not write");
    }
}

#[test]
fn a_weaker_mode_is_asked_for_where_somebody_is_in_the_way_of_the_first() {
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
fn a_value_that_its_writer_doubts_is_doubtful_until_the_next_write() {
    let lock = lock();
    let is_doubtful = || {
        let reader = take(&lock, Mode::Pr);
        let value = reader.value().expect("it holds").expect("it was written");
        (value.bytes.to_vec(), value.is_doubtful())
    };
    let writer = take(&lock, Mode::Pw);
    writer.set_value("one").expect("PW writes");
    writer.doubt_value().expect("PW doubts");
    drop(writer);
    assert_eq!(is_doubtful(), (b"one".to_vec(), true));
    take(&lock, Mode::Ex).set_value("two").expect("EX writes");
    assert_eq!(is_doubtful(), (b"two".to_vec(), false));
    let doubted = take(&lock, Mode::Cw).doubt_value();
    assert_eq!(doubted, Err(WriteError::NotExclusive));
}

#[test]
fn a_writers_token_is_larger_than_that_of_every_writer_before() {
    let lock = lock();
    let mut last = 0;
    for mode in [Mode::Pw, Mode::Ex, Mode::Pw, Mode::Pw] {
        let guard = take(&lock, mode);
        assert!(guard.fence() > last && guard.fence() % 2 == 1, "{mode}");
        last = guard.fence();
    }
}

/// Others of the new mode may have come in by then.
#[test]
fn a_change_of_kind_that_is_granted_as_it_is_dropped_stays_and_the_guard_says_so() {
    let lock = lock();
    let (mut one, other) = (take(&lock, Mode::Pr), take(&lock, Mode::Pr));
    let mut convert = one.convert(Mode::Cw);
    assert!(futures_are_pending(&mut convert));
    drop(other);
    drop(convert);
    for mode in [Mode::Pr, Mode::Cw] {
        let beside = lock.try_lock(mode).blocking().is_ok();
        assert_eq!(
            beside,
            one.mode().is_compatible_with(mode),
            "{} beside {mode}",
            one.mode()
        );
    }
}

#[test]
fn a_stronger_mode_that_is_granted_as_it_is_dropped_goes_back() {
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
