//! Single-node tests of the classic lock manager interface, covering calls, notices, value blocks,
//! orphan locks and lockspaces.

use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::runtime::Domain;
use rm_core::time::Time;
use rm_dlm::doc::domain;
use rm_dlm::manager::{
    Call, CallError, Callback, Completion, Flags, Follows, GrantFlags, Join, JoinError, LeaveError,
    LockId, Lockspace, Manager, Notice, Session, Status, Unlock,
};
use rm_dlm::{DlmLock, Mode};

mod values;

/// A timeout so long that it expires only if a test hangs.
const TIMEOUT: Duration = Duration::from_secs(120);

fn manager() -> Manager {
    manager_of(&domain())
}

fn manager_of(domain: &Domain) -> Manager {
    Manager::new(domain.clone(), |task| drop(tokio::spawn(task)))
}

async fn space(manager: &Manager) -> Lockspace {
    let space = tokio::time::timeout(TIMEOUT, manager.join("vg0", Join::Any)).await;
    let space = space.expect("the join should not time out");
    space.expect("the request should not be blocked")
}

/// Fires the timers that are due at 200 ms. The test domain's clock does not advance by itself.
async fn let_time_pass(domain: &Domain) {
    settle().await;
    Driver::of(domain).on_deadline(Time::ZERO.after(Duration::from_millis(200)));
}

/// Joins a lockspace that may have other members. A join checks for members by requesting an
/// exclusive lock, so this advances the clock until that request times out.
async fn space_with_others(domain: &Domain, manager: &Manager) -> Lockspace {
    tokio::join!(space(manager), let_time_pass(domain)).0
}

/// Returns a session in a new lockspace.
async fn session() -> Session {
    space(&manager()).await.session(1)
}

/// Makes a call and waits for its completion.
async fn done(session: &Session, call: Call) -> Completion {
    let id = session.lock(call).expect("the call should be valid");
    outcome(session, id).await
}

async fn outcome(session: &Session, id: LockId) -> Completion {
    let outcome = tokio::time::timeout(TIMEOUT, session.outcome(id));
    outcome.await.expect("every call should complete")
}

async fn hold(session: &Session, name: &str, mode: Mode) -> LockId {
    let done = done(session, Call::lock(name, mode)).await;
    assert_eq!(done.status, Status::Granted, "{name} in {mode}");
    done.lock
}

async fn convert(session: &Session, id: LockId, mode: Mode, flags: Flags) -> Status {
    let call = Call::convert(id, mode).flags(flags);
    done(session, call).await.status
}

/// Yields so that each lock's background task can poll its pending call.
async fn settle() {
    for _ in 0..16 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn lock_convert_and_unlock_each_complete_once() {
    let session = session().await;
    let id = hold(&session, "a", Mode::Nl).await;
    assert_eq!(
        convert(&session, id, Mode::Ex, Flags::NOQUEUE).await,
        Status::Granted
    );
    assert_eq!(session.unlock(id, Unlock::release()), Ok(Follows::Outcome));
    assert_eq!(outcome(&session, id).await.status, Status::Unlocked);
    assert_eq!(
        session.unlock(id, Unlock::release()),
        Err(CallError::NoSuchLock)
    );
    let gone = session.lock(Call::convert(id, Mode::Pr));
    assert_eq!(gone, Err(CallError::NoSuchLock));
    assert_eq!(session.try_next(), None);
}

#[tokio::test]
async fn blocked_noqueue_call_has_no_effect() {
    let session = session().await;
    let held = hold(&session, "a", Mode::Pr).await;
    let other = hold(&session, "a", Mode::Pr).await;
    let refused = done(&session, Call::lock("a", Mode::Ex).flags(Flags::NOQUEUE)).await;
    assert_eq!(refused.status, Status::Busy);
    assert_eq!(
        session.unlock(refused.lock, Unlock::release()),
        Err(CallError::NoSuchLock)
    );
    assert_eq!(
        convert(&session, held, Mode::Ex, Flags::NOQUEUE).await,
        Status::Busy
    );
    assert_eq!(
        session.unlock(other, Unlock::release()),
        Ok(Follows::Outcome)
    );
    assert_eq!(outcome(&session, other).await.status, Status::Unlocked);
    assert_eq!(
        convert(&session, held, Mode::Ex, Flags::NOQUEUE).await,
        Status::Granted
    );
}

#[tokio::test]
async fn alternate_mode_is_granted_if_requested_mode_is_blocked() {
    let session = session().await;
    for (held, flag, other) in [
        (Mode::Pr, Flags::ALTPR, Mode::Pr),
        (Mode::Cw, Flags::ALTCW, Mode::Cw),
    ] {
        let id = hold(&session, "a", held).await;
        let granted = done(&session, Call::lock("a", Mode::Ex).flags(flag)).await;
        assert_eq!(
            (granted.status, granted.flags),
            (Status::Granted, GrantFlags::ALTMODE)
        );
        for id in [id, granted.lock] {
            session
                .unlock(id, Unlock::release())
                .expect("the lock is held");
            outcome(&session, id).await;
        }
        let granted = done(&session, Call::lock("a", other).flags(flag)).await;
        assert_eq!(
            granted.flags,
            GrantFlags::empty(),
            "the requested mode was granted"
        );
        session
            .unlock(granted.lock, Unlock::release())
            .expect("the lock is held");
        outcome(&session, granted.lock).await;
    }
}

#[tokio::test]
async fn call_times_out() {
    let domain = domain();
    let session = space(&manager_of(&domain)).await.session(1);
    hold(&session, "a", Mode::Ex).await;
    let call = Call::lock("a", Mode::Pr).flags(Flags::TIMEOUT);
    let call = call.timeout(Duration::from_millis(100));
    let (late, ()) = tokio::join!(done(&session, call), let_time_pass(&domain));
    assert_eq!(late.status, Status::TimedOut);
}

#[tokio::test]
async fn conversion_overtakes_a_request_that_its_hold_does_not_block() {
    let session = session().await;
    hold(&session, "a", Mode::Cw).await;
    let converter = hold(&session, "a", Mode::Cr).await;
    session
        .lock(Call::lock("a", Mode::Pr))
        .expect("the call should be valid");
    settle().await;

    let status = convert(&session, converter, Mode::Cw, Flags::NOQUEUE).await;
    assert_eq!(status, Status::Granted);
}

#[tokio::test]
async fn cancel_removes_request_and_keeps_mode_of_conversion() {
    let session = session().await;
    let held = hold(&session, "a", Mode::Pr).await;
    let waits = session
        .lock(Call::lock("a", Mode::Ex))
        .expect("the call should be valid");
    settle().await;
    assert_eq!(
        session.unlock(waits, Unlock::cancel()),
        Ok(Follows::Outcome)
    );
    assert_eq!(outcome(&session, waits).await.status, Status::Cancelled);
    assert_eq!(
        session.unlock(waits, Unlock::cancel()),
        Err(CallError::NoSuchLock)
    );

    let other = hold(&session, "a", Mode::Pr).await;
    session
        .lock(Call::convert(held, Mode::Ex))
        .expect("the call should be valid");
    settle().await;
    assert_eq!(
        session.unlock(held, Unlock::release()),
        Err(CallError::Busy)
    );
    assert_eq!(session.unlock(held, Unlock::cancel()), Ok(Follows::Outcome));
    assert_eq!(outcome(&session, held).await.status, Status::Cancelled);
    assert_eq!(session.unlock(held, Unlock::cancel()), Ok(Follows::Nothing));
    assert_eq!(
        convert(&session, other, Mode::Cr, Flags::NOQUEUE).await,
        Status::Granted
    );
}

#[tokio::test]
async fn forced_unlock_shares_completion_with_interrupted_call() {
    let session = session().await;
    let held = hold(&session, "a", Mode::Pr).await;
    hold(&session, "a", Mode::Cr).await;
    session
        .lock(Call::convert(held, Mode::Ex))
        .expect("the call should be valid");
    let waits = session
        .lock(Call::lock("a", Mode::Ex))
        .expect("the call should be valid");
    settle().await;
    for id in [held, waits] {
        assert_eq!(session.unlock(id, Unlock::force()), Ok(Follows::Outcome));
        assert_eq!(outcome(&session, id).await.status, Status::Unlocked);
    }
    assert_eq!(session.try_next(), None);
    hold(&session, "a", Mode::Pw).await;
}

#[tokio::test]
async fn conversion_deadlock_denies_or_demotes_one_lock() {
    let session = session().await;
    let one = hold(&session, "a", Mode::Pr).await;
    let other = hold(&session, "a", Mode::Pr).await;
    session
        .lock(Call::convert(one, Mode::Ex))
        .expect("the call should be valid");
    settle().await;
    assert_eq!(
        convert(&session, other, Mode::Ex, Flags::empty()).await,
        Status::Deadlock
    );
    let call = Call::convert(other, Mode::Ex).flags(Flags::CONVDEADLK);
    session.lock(call).expect("the call should be valid");
    let notice = session.next().await;
    assert_eq!(
        notice,
        Notice::Demoted { lock: other },
        "the demotion notice should precede other grants"
    );
    assert_eq!(outcome(&session, one).await.status, Status::Granted);
    session
        .unlock(one, Unlock::release())
        .expect("the lock is held");
    let granted = outcome(&session, other).await;
    assert_eq!(
        (granted.status, granted.flags),
        (Status::Granted, GrantFlags::DEMOTED)
    );
}

#[tokio::test]
async fn blocking_notice_is_queued_once_with_latest_callback() {
    let session = session().await;
    let callback = Callback {
        argument: 7,
        blocking: 1,
        ..Callback::default()
    };
    let held = done(&session, Call::lock("a", Mode::Pr).callback(callback))
        .await
        .lock;
    session
        .lock(Call::lock("a", Mode::Cw))
        .expect("the call should be valid");
    settle().await;
    session
        .lock(Call::lock("a", Mode::Ex))
        .expect("the call should be valid");
    settle().await;
    let Some(Notice::Blocking { lock, callback, .. }) = session.try_next() else {
        panic!("expected a blocking notice");
    };
    assert_eq!((lock, callback.argument), (held, 7));
    assert_eq!(
        session.try_next(),
        None,
        "one notice should cover both waiters"
    );
}

#[tokio::test]
async fn noqueuebast_notifies_holders() {
    let domain = domain();
    let session = space(&manager_of(&domain)).await.session(1);
    let callback = Callback {
        blocking: 1,
        ..Callback::default()
    };
    done(&session, Call::lock("a", Mode::Pr).callback(callback)).await;
    let no_queue = Flags::NOQUEUE | Flags::NOQUEUEBAST;
    let call = Call::lock("a", Mode::Ex).flags(no_queue);
    let (refused, ()) = tokio::join!(done(&session, call), let_time_pass(&domain));
    assert_eq!(refused.status, Status::Busy);
    assert!(matches!(session.try_next(), Some(Notice::Blocking { .. })));
}

#[tokio::test]
async fn orphan_locks_are_adopted_by_name_and_mode() {
    let space = space(&manager()).await;
    let (gone, other) = (space.session(1), space.session(2));
    done(&gone, Call::lock("a", Mode::Ex).flags(Flags::PERSISTENT)).await;
    hold(&gone, "b", Mode::Ex).await;
    drop(gone);
    hold(&other, "b", Mode::Ex).await;
    let busy = done(&other, Call::lock("a", Mode::Pr).flags(Flags::NOQUEUE)).await;
    assert_eq!(
        busy.status,
        Status::Busy,
        "the orphan lock should still be held"
    );

    let adopt = |name, mode| other.lock(Call::lock(name, mode).flags(Flags::ORPHAN));
    assert_eq!(adopt("b", Mode::Ex), Err(CallError::NoSuchLock));
    assert_eq!(adopt("a", Mode::Pr), Err(CallError::OtherMode));
    let id = adopt("a", Mode::Ex).expect("the orphan lock should exist");
    assert_eq!(adopt("a", Mode::Ex), Err(CallError::NoSuchLock));
    assert_eq!(
        convert(&other, id, Mode::Pr, Flags::empty()).await,
        Status::Granted
    );
}

#[tokio::test]
async fn orphans_are_purged_by_process() {
    let space = space(&manager()).await;
    let other = space.session(9);
    for process in [1, 2] {
        let gone = space.session(process);
        done(&gone, Call::lock("a", Mode::Pr).flags(Flags::PERSISTENT)).await;
    }
    other.purge(1);
    let try_ex = Call::lock("a", Mode::Ex).flags(Flags::NOQUEUE);
    settle().await;
    assert_eq!(done(&other, try_ex.clone()).await.status, Status::Busy);
    other.purge(0);
    settle().await;
    assert_eq!(done(&other, try_ex).await.status, Status::Granted);
}

#[tokio::test]
async fn writer_exit_invalidates_value_only_if_it_was_used() {
    let space = space(&manager()).await;
    let other = space.session(2);
    for (flags, may_be_stale) in [(Flags::empty(), false), (Flags::VALBLK, true)] {
        let gone = space.session(1);
        done(&gone, Call::lock("a", Mode::Pw).flags(flags).value("")).await;
        drop(gone);
        let call = Call::lock("a", Mode::Pr).flags(Flags::VALBLK);
        let read = done(&other, call.value("")).await;
        assert_eq!(read.flags.contains(GrantFlags::VALNOTVALID), may_be_stale);
        other
            .unlock(read.lock, Unlock::release())
            .expect("the lock is held");
        outcome(&other, read.lock).await;
    }
}

#[tokio::test]
async fn group_keeps_locks_until_last_member_exits() {
    let space = space(&manager()).await;
    let (one, other) = (space.group(7), space.group(7));
    hold(&one, "a", Mode::Ex).await;
    drop(one);
    let outside = space.session(1);
    let try_ex = Call::lock("a", Mode::Ex).flags(Flags::NOQUEUE);
    assert_eq!(done(&outside, try_ex.clone()).await.status, Status::Busy);
    drop(other);
    settle().await;
    assert_eq!(done(&outside, try_ex).await.status, Status::Granted);
}

#[tokio::test]
async fn lockspace_loses_its_values_after_all_nodes_leave() {
    let domain = domain();
    let (one, other) = (manager_of(&domain), manager_of(&domain));
    let read = async |manager: &Manager| {
        let session = space_with_others(&domain, manager).await.session(1);
        let call = Call::lock("a", Mode::Ex).flags(Flags::VALBLK).value("");
        let read = done(&session, call).await;
        let unlock = Unlock::release().flags(Flags::VALBLK).value("one");
        session.unlock(read.lock, unlock).expect("the lock is held");
        outcome(&session, read.lock).await;
        read.value.expect("the value should be read").bytes.clone()
    };
    assert_eq!(&*read(&one).await, b"");
    assert_eq!(
        &*read(&other).await,
        b"one",
        "both nodes should share the lockspace"
    );
    one.leave("vg0", false).expect("nothing is held");
    settle().await;
    assert_eq!(
        &*read(&one).await,
        b"one",
        "the other node is still a member"
    );
    for manager in [&one, &other] {
        while manager.leave("vg0", false).is_ok() {}
    }
    settle().await;
    assert_eq!(&*read(&one).await, b"", "this should be a new incarnation");
}

#[tokio::test]
async fn joining_node_recovers_lost_incarnation_number() {
    let domain = domain();
    let (one, other) = (manager_of(&domain), manager_of(&domain));
    let first = space(&one).await.session(1);
    hold(&first, "a", Mode::Ex).await;
    let life = DlmLock::new(&domain, "vg0/");
    let writer = life.lock(Mode::Pw).await.expect("CR does not block PW");
    writer.set_value("").expect("PW writes");
    drop(writer);
    let there = space_with_others(&domain, &other).await;
    let second = there.session(2);
    let call = Call::lock("a", Mode::Pr).flags(Flags::NOQUEUE);
    assert_eq!(
        done(&second, call).await.status,
        Status::Busy,
        "both nodes should share the lockspace"
    );
}

#[tokio::test]
async fn headque_and_noorder_overtake_waiting_requests() {
    let session = session().await;
    hold(&session, "a", Mode::Pr).await;
    session
        .lock(Call::lock("a", Mode::Ex))
        .expect("the call should be valid");
    settle().await;
    for (flag, expected) in [
        (Flags::empty(), Status::Busy),
        (Flags::HEADQUE, Status::Granted),
        (Flags::NOORDER, Status::Granted),
    ] {
        let flags = flag | Flags::NOQUEUE;
        let new = done(&session, Call::lock("a", Mode::Pr).flags(flags)).await;
        let null = hold(&session, "a", Mode::Nl).await;
        let converted = convert(&session, null, Mode::Pr, flags).await;
        assert_eq!((new.status, converted), (expected, expected), "{flag:?}");
    }
}

#[tokio::test]
async fn a_node_knows_whether_it_is_alone_in_a_lockspace() {
    let domain = domain();
    let (one, other) = (manager_of(&domain), manager_of(&domain));
    let here = space(&one).await;
    assert!(here.is_alone().await);
    let there = space_with_others(&domain, &other).await;
    assert!(!here.is_alone().await);
    other.leave("vg0", false).expect("nothing is held");
    drop(there);
    assert!(here.is_alone().await);
}

#[tokio::test]
async fn a_join_waits_until_a_node_that_was_alone_drops_its_census() {
    let domain = domain();
    let (one, other) = (manager_of(&domain), manager_of(&domain));
    let here = space(&one).await;
    let census = here.census().await;
    assert!(census.is_alone());
    let mut join = std::pin::pin!(space_with_others(&domain, &other));
    tokio::select! {
        biased;
        _ = &mut join => panic!("the join did not wait for the census"),
        () = census.outdated() => {}
    }
    drop(census);
    let there = join.await;
    let census = there.census().await;
    assert!(!census.is_alone() && census.others_have_noticed());
}

#[tokio::test]
async fn leaving_lockspace_with_locks_requires_force() {
    let manager = manager();
    let space = space(&manager).await;
    assert_eq!(
        manager.join("vg0", Join::New).await.err(),
        Some(JoinError::Exists)
    );
    for name in ["", "vg0/home", &"x".repeat(65)] {
        let joined = manager.join(name, Join::Any).await;
        assert_eq!(joined.err(), Some(JoinError::BadName), "{name}");
    }
    hold(&space.session(1), "gone", Mode::Ex).await;
    let session = space.session(1);
    hold(&session, "a", Mode::Ex).await;
    assert_eq!(manager.leave("vg0", false), Err(LeaveError::Busy));
    assert_eq!(manager.leave("vg0", true), Ok(()));
    assert_eq!(manager.leave("vg0", true), Err(LeaveError::NotJoined));
    assert!(manager.find("vg0").is_none());
}

#[tokio::test]
async fn owner_exit_releases_ten_thousand_locks() {
    let space = space(&manager()).await;
    let session = space.session(1);
    for number in 0..10_000_u32 {
        let call = Call::lock(number.to_be_bytes(), Mode::Ex);
        session
            .lock(call)
            .expect("the lock limit should not be reached");
    }
    for _ in 0..10_000 {
        assert!(
            matches!(session.next().await, Notice::Completed(done) if done.status == Status::Granted)
        );
    }
    assert_eq!(space.locks(), 10_000);
    drop(session);
    while space.locks() > 0 {
        tokio::task::yield_now().await;
    }
}
