//! Cases that the random scripts do not reach: timing, other rules, groups and callback data.

use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use rm_dlm::Mode::{self, Cr, Ex, Nl, Pr, Pw};
use rm_dlm::manager::{
    Call, CallError, Callback, Completion, Flags, LockId, Notice, Session, Status, Unlock,
};

use super::hosts::Hosts;

const CALLBACK: Callback = Callback {
    status: 1,
    completion: 2,
    argument: 3,
    blocking: 4,
};

fn two_hosts() -> (Hosts, Session, Session) {
    let hosts = Hosts::new(2, 0);
    let (one, other) = (hosts.spaces[0].session(1), hosts.spaces[1].session(2));
    (hosts, one, other)
}

fn notices(hosts: &mut Hosts, session: &Session) -> Vec<Notice> {
    hosts.settle();
    core::iter::from_fn(|| session.try_next()).collect()
}

fn completions(hosts: &mut Hosts, session: &Session) -> Vec<Completion> {
    let completion = |notice| match notice {
        Notice::Completed(done) => Some(done),
        _ => None,
    };
    notices(hosts, session)
        .into_iter()
        .filter_map(completion)
        .collect()
}

fn statuses(hosts: &mut Hosts, session: &Session) -> Vec<(LockId, Status)> {
    completions(hosts, session)
        .iter()
        .map(|done| (done.lock, done.status))
        .collect()
}

fn request(session: &Session, mode: Mode, flags: Flags) -> LockId {
    let call = Call::lock("a", mode).flags(flags).value("");
    session.lock(call.callback(CALLBACK)).unwrap()
}

#[track_caller]
fn hold(hosts: &mut Hosts, session: &Session, mode: Mode) -> LockId {
    let id = request(session, mode, Flags::empty());
    assert_eq!(statuses(hosts, session), [(id, Status::Granted)]);
    id
}

fn write_and_unlock(hosts: &mut Hosts, session: &Session) {
    let id = hold(hosts, session, Ex);
    session
        .unlock(id, Unlock::release().flags(Flags::VALBLK).value("v"))
        .unwrap();
    assert_eq!(statuses(hosts, session), [(id, Status::Unlocked)]);
}

fn read(hosts: &mut Hosts, session: &Session) -> Vec<u8> {
    request(session, Pr, Flags::VALBLK);
    completions(hosts, session)
        .remove(0)
        .value
        .unwrap()
        .bytes
        .to_vec()
}

#[test]
fn value_is_discarded_with_the_last_lock() {
    let (mut hosts, one, other) = two_hosts();
    write_and_unlock(&mut hosts, &one);
    assert_eq!(read(&mut hosts, &other), b"");
}

#[test]
fn null_lock_on_a_host_with_other_rules_keeps_the_value() {
    let (mut hosts, one, other) = two_hosts();
    hosts.add_native_host();
    let native = hosts.spaces[2].session(3);
    hold(&mut hosts, &native, Nl);
    write_and_unlock(&mut hosts, &one);
    assert_eq!(read(&mut hosts, &other), b"v");
}

#[test]
fn users_label_does_not_make_a_holder_transient() {
    let (mut hosts, one, _) = two_hosts();
    let lock = hosts.add_rust_caller("a");
    let request_of_user = lock.lock_owned(Ex).label("check (libdlm)");
    let _guard = hosts.finish(request_of_user).unwrap();

    let id = request(&one, Ex, Flags::NOQUEUE);
    assert_eq!(statuses(&mut hosts, &one), [(id, Status::Busy)]);
}

#[test]
fn rust_waiter_is_reported_as_ex_whatever_its_label() {
    let suffix_after_truncation = format!("{:>128} and more", "backup (libdlm)");
    for label in ["backup", "backup (libdlm)", &suffix_after_truncation] {
        let (mut hosts, one, _) = two_hosts();
        let lock = hosts.add_rust_caller("a");
        hold(&mut hosts, &one, Ex);
        let mut waiter = pin!(lock.lock_owned(Pr).label(label).into_future());
        let mut cx = Context::from_waker(Waker::noop());
        assert!(waiter.as_mut().poll(&mut cx).is_pending());
        let notices = notices(&mut hosts, &one);
        assert!(
            matches!(notices[..], [Notice::Blocking { mode: Ex, .. }]),
            "{label}: {notices:?}"
        );
        assert!(waiter.as_mut().poll(&mut cx).is_pending());
    }
}

#[test]
fn noqueue_waits_for_a_paused_host_that_only_caches_the_lock() {
    for flags in [Flags::NOQUEUE, Flags::NOQUEUE | Flags::NOQUEUEBAST] {
        let (mut hosts, one, other) = two_hosts();
        hold(&mut hosts, &one, Nl);
        write_and_unlock(&mut hosts, &other);
        hosts.paused = Some(1);
        let id = request(&one, Ex, flags);
        assert_eq!(statuses(&mut hosts, &one), []);
        hosts.paused = None;
        assert_eq!(statuses(&mut hosts, &one), [(id, Status::Granted)]);
    }
}

#[test]
fn calls_with_a_time_limit_give_up_on_a_host_that_stays_paused() {
    for (flags, status) in [
        (Flags::NOQUEUE, Status::Busy),
        (Flags::TIMEOUT, Status::TimedOut),
    ] {
        let (mut hosts, one, other) = two_hosts();
        hold(&mut hosts, &other, Ex);
        hosts.paused = Some(1);
        let call = Call::lock("a", Ex).flags(flags);
        let id = one.lock(call.timeout(Duration::from_secs(4))).unwrap();
        assert_eq!(statuses(&mut hosts, &one), []);
        assert_eq!(statuses(&mut hosts, &one), [(id, status)]);
    }
}

/// Pauses the only user of the lock, and then takes an NL lock on the other host.
fn null_lock_next_to_paused_host() -> (Hosts, Session, Session, LockId) {
    let (mut hosts, one, other) = two_hosts();
    let held = hold(&mut hosts, &other, Ex);
    hosts.paused = Some(1);
    let id = request(&one, Nl, Flags::EXPEDITE);
    hosts.settle();
    assert_eq!(statuses(&mut hosts, &one), [(id, Status::Granted)]);
    (hosts, one, other, held)
}

#[test]
fn null_lock_that_did_not_wait_for_a_paused_host_keeps_the_value() {
    let (mut hosts, _one, other, held) = null_lock_next_to_paused_host();
    hosts.paused = None;
    let write = Unlock::release().flags(Flags::VALBLK).value("v");
    other.unlock(held, write).unwrap();
    assert_eq!(statuses(&mut hosts, &other), [(held, Status::Unlocked)]);
    assert_eq!(read(&mut hosts, &other), b"v");
}

#[test]
fn noqueue_retries_fail_sooner_until_the_paused_host_answers() {
    let (mut hosts, one, _other, _) = null_lock_next_to_paused_host();
    for _ in 0..2 {
        hosts.paused = Some(1);
        let first = request(&one, Ex, Flags::NOQUEUE);
        assert_eq!(statuses(&mut hosts, &one), []);
        assert_eq!(statuses(&mut hosts, &one), [(first, Status::Busy)]);
        for paused in [Some(1), Some(1), None] {
            hosts.paused = paused;
            let retry = request(&one, Ex, Flags::NOQUEUE);
            assert_eq!(statuses(&mut hosts, &one), [(retry, Status::Busy)]);
        }
    }
}

#[test]
fn noqueue_long_after_an_unanswered_call_waits_for_the_full_time() {
    let (mut hosts, one, _other, _) = null_lock_next_to_paused_host();
    for _ in 0..2 {
        let id = request(&one, Ex, Flags::NOQUEUE);
        assert_eq!(statuses(&mut hosts, &one), []);
        assert_eq!(statuses(&mut hosts, &one), [(id, Status::Busy)]);
        hosts.advance(Duration::from_secs(11));
    }
}

#[test]
fn calls_on_one_name_take_effect_in_order() {
    let (mut hosts, one, other) = two_hosts();
    let held = hold(&mut hosts, &other, Ex);
    let first = request(&one, Ex, Flags::ALTPR);
    let second = request(&one, Ex, Flags::empty());
    hosts.settle();
    other.unlock(held, Unlock::release()).unwrap();
    assert_eq!(statuses(&mut hosts, &one), [(first, Status::Granted)]);
    one.unlock(first, Unlock::release()).unwrap();
    assert_eq!(
        statuses(&mut hosts, &one),
        [(first, Status::Unlocked), (second, Status::Granted)]
    );
}

#[test]
fn refused_conversion_lets_no_request_pass_a_waiter_of_its_host() {
    let (mut hosts, one, other) = two_hosts();
    let null = hold(&mut hosts, &one, Nl);
    hold(&mut hosts, &other, Cr);
    request(&one, Ex, Flags::empty());
    hosts.settle();
    request(&other, Pr, Flags::empty());
    hosts.settle();
    one.lock(Call::convert(null, Ex).flags(Flags::NOQUEUE))
        .unwrap();
    assert_eq!(statuses(&mut hosts, &one), [(null, Status::Busy)]);
    assert_eq!(statuses(&mut hosts, &other), []);
}

#[test]
fn request_passes_waiters_that_it_does_not_conflict_with() {
    let (mut hosts, one, other) = two_hosts();
    hold(&mut hosts, &one, Pw);
    request(&one, Pw, Flags::empty());
    hosts.settle();
    hold(&mut hosts, &other, Cr);
}

#[test]
fn deadlocked_conversion_with_nodlckwt_keeps_waiting() {
    let (mut hosts, one, other) = two_hosts();
    let (first, second) = (hold(&mut hosts, &one, Pr), hold(&mut hosts, &other, Pr));
    one.lock(Call::convert(first, Ex)).unwrap();
    hosts.settle();
    other
        .lock(Call::convert(second, Ex).flags(Flags::NODLCKWT))
        .unwrap();
    assert_eq!(statuses(&mut hosts, &other), []);
    one.unlock(first, Unlock::release()).unwrap();
    assert_eq!(statuses(&mut hosts, &other), [(second, Status::Granted)]);
}

#[test]
fn argument_of_a_cancel_does_not_reach_the_blocking_callback() {
    let (mut hosts, one, other) = two_hosts();
    let (id, _) = (hold(&mut hosts, &one, Pr), hold(&mut hosts, &other, Pr));
    one.lock(Call::convert(id, Ex).callback(CALLBACK)).unwrap();
    one.unlock(id, Unlock::cancel().callback(0, 9)).unwrap();
    assert_eq!(completions(&mut hosts, &one)[0].callback.argument, 9);
    request(&other, Ex, Flags::empty());
    let notice = Notice::Blocking {
        lock: id,
        mode: Ex,
        callback: CALLBACK,
    };
    assert_eq!(notices(&mut hosts, &one), [notice]);
}

#[test]
fn group_member_never_gets_the_callback_data_of_another_member() {
    let mut hosts = Hosts::new(1, 0);
    let [one, other] = [7, 7].map(|group| hosts.spaces[0].group_member(group));
    let held = hold(&mut hosts, &one, Ex);
    let waiting = request(&one, Ex, Flags::empty());
    assert_eq!(
        other.unlock(waiting, Unlock::cancel()),
        Err(CallError::Busy)
    );
    assert_eq!(notices(&mut hosts, &other), []);
    other.unlock(held, Unlock::release()).unwrap();
    assert_eq!(completions(&mut hosts, &other)[0].callback, Callback::NONE);
    assert_eq!(statuses(&mut hosts, &one), [(waiting, Status::Granted)]);
}

#[test]
fn exit_of_a_group_member_cancels_its_requests_and_keeps_its_locks() {
    let mut hosts = Hosts::new(1, 0);
    let [one, _other] = [7, 7].map(|group| hosts.spaces[0].group_member(group));
    hold(&mut hosts, &one, Ex);
    request(&one, Ex, Flags::empty());
    drop(one);
    hosts.settle();
    assert_eq!(hosts.spaces[0].locks(), 1);
}
