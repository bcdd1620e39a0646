//! The classic interface: calls, outcomes, notices, values, orphans and lockspaces at one node.

use std::time::Duration;

use rm_core::runtime::Domain;
use rm_core::time::Time;
use rm_dlm::doc::domain;
use rm_dlm::manager::{
    Call, CallError, Callback, Completion, Flags, Follows, GrantFlags, Join, JoinError, LeaveError,
    LockId, Lockspace, Manager, Notice, Session, Status, Unlock,
};
use rm_dlm::{DlmLock, Mode};

/// Nothing here takes as long.
const PATIENCE: Duration = Duration::from_secs(20);

fn manager() -> Manager {
    manager_of(&domain())
}

fn manager_of(domain: &Domain) -> Manager {
    Manager::new(domain.clone(), |task| drop(tokio::spawn(task)))
}

async fn space(manager: &Manager) -> Lockspace {
    let space = tokio::time::timeout(PATIENCE, manager.join("vg0", Join::Any)).await;
    let space = space.expect("it waits for nobody for long");
    space.expect("nobody is in the way")
}

/// Lets 200 ms pass for those who wait: no time passes by itself here.
async fn let_time_pass(domain: &Domain) {
    settle().await;
    domain.on_deadline(Time::ZERO.after(Duration::from_millis(200)));
}

/// Joins the lockspace, also where others are in: it asks for a moment to be alone.
async fn space_with_others(domain: &Domain, manager: &Manager) -> Lockspace {
    tokio::join!(space(manager), let_time_pass(domain)).0
}

/// A session in a lockspace of its own.
async fn session() -> Session {
    space(&manager()).await.session(1)
}

/// Makes a call, and waits for its outcome.
async fn done(session: &Session, call: Call) -> Completion {
    let id = session.lock(call).expect("it is a call");
    outcome(session, id).await
}

async fn outcome(session: &Session, id: LockId) -> Completion {
    let outcome = tokio::time::timeout(PATIENCE, session.outcome(id));
    outcome.await.expect("each call has an outcome")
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

/// The call that waits is polled by its task, which this lets run.
async fn settle() {
    for _ in 0..16 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_lock_is_granted_converted_and_unlocked_with_one_outcome_each() {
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
async fn a_call_that_is_not_to_wait_leaves_nothing_where_somebody_is_in_the_way() {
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
async fn another_mode_does_where_the_first_is_not_to_be_had() {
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
            session.unlock(id, Unlock::release()).expect("it is held");
            outcome(&session, id).await;
        }
        let granted = done(&session, Call::lock("a", other).flags(flag)).await;
        assert_eq!(
            granted.flags,
            GrantFlags::empty(),
            "it is what was asked for"
        );
        session
            .unlock(granted.lock, Unlock::release())
            .expect("it is held");
        outcome(&session, granted.lock).await;
    }
}

#[tokio::test]
async fn a_call_gives_up_after_its_time() {
    let domain = domain();
    let session = space(&manager_of(&domain)).await.session(1);
    hold(&session, "a", Mode::Ex).await;
    let call = Call::lock("a", Mode::Pr).flags(Flags::TIMEOUT);
    let call = call.timeout(Duration::from_millis(100));
    let (late, ()) = tokio::join!(done(&session, call), let_time_pass(&domain));
    assert_eq!(late.status, Status::TimedOut);
}

#[tokio::test]
async fn a_cancel_withdraws_a_request_and_leaves_a_conversion_its_mode() {
    let session = session().await;
    let held = hold(&session, "a", Mode::Pr).await;
    let waits = session.lock(Call::lock("a", Mode::Ex)).expect("a call");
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
    session.lock(Call::convert(held, Mode::Ex)).expect("a call");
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
async fn a_forced_unlock_has_one_outcome_with_the_call_that_it_ends() {
    let session = session().await;
    let held = hold(&session, "a", Mode::Pr).await;
    hold(&session, "a", Mode::Cr).await;
    session.lock(Call::convert(held, Mode::Ex)).expect("a call");
    let waits = session.lock(Call::lock("a", Mode::Ex)).expect("a call");
    settle().await;
    for id in [held, waits] {
        assert_eq!(session.unlock(id, Unlock::force()), Ok(Follows::Outcome));
        assert_eq!(outcome(&session, id).await.status, Status::Unlocked);
    }
    assert_eq!(session.try_next(), None);
    hold(&session, "a", Mode::Pw).await;
}

#[tokio::test]
async fn of_two_conversions_that_wait_for_each_other_one_is_denied_or_goes_down_to_nl() {
    let session = session().await;
    let one = hold(&session, "a", Mode::Pr).await;
    let other = hold(&session, "a", Mode::Pr).await;
    session.lock(Call::convert(one, Mode::Ex)).expect("a call");
    settle().await;
    assert_eq!(
        convert(&session, other, Mode::Ex, Flags::empty()).await,
        Status::Deadlock
    );
    let call = Call::convert(other, Mode::Ex).flags(Flags::CONVDEADLK);
    session.lock(call).expect("a call");
    let notice = session.next().await;
    assert_eq!(
        notice,
        Notice::Demoted { lock: other },
        "before others are let in"
    );
    assert_eq!(outcome(&session, one).await.status, Status::Granted);
    session.unlock(one, Unlock::release()).expect("it is held");
    let granted = outcome(&session, other).await;
    assert_eq!(
        (granted.status, granted.flags),
        (Status::Granted, GrantFlags::DEMOTED)
    );
}

#[tokio::test]
async fn who_waits_is_told_of_once_with_the_numbers_of_the_last_call() {
    let session = session().await;
    let callback = Callback {
        argument: 7,
        blocking: 1,
        ..Callback::default()
    };
    let held = done(&session, Call::lock("a", Mode::Pr).callback(callback))
        .await
        .lock;
    session.lock(Call::lock("a", Mode::Cw)).expect("a call");
    settle().await;
    session.lock(Call::lock("a", Mode::Ex)).expect("a call");
    settle().await;
    let Some(Notice::Blocking { lock, callback, .. }) = session.try_next() else {
        panic!("it is in the way");
    };
    assert_eq!((lock, callback.argument), (held, 7));
    assert_eq!(session.try_next(), None, "one notice speaks for both");
}

#[tokio::test]
async fn a_polite_call_that_does_not_wait_has_holders_told() {
    let domain = domain();
    let session = space(&manager_of(&domain)).await.session(1);
    let callback = Callback {
        blocking: 1,
        ..Callback::default()
    };
    done(&session, Call::lock("a", Mode::Pr).callback(callback)).await;
    let polite = Flags::NOQUEUE | Flags::NOQUEUEBAST;
    let call = Call::lock("a", Mode::Ex).flags(polite);
    let (refused, ()) = tokio::join!(done(&session, call), let_time_pass(&domain));
    assert_eq!(refused.status, Status::Busy);
    assert!(matches!(session.try_next(), Some(Notice::Blocking { .. })));
}

#[tokio::test]
async fn a_value_is_written_by_who_steps_down_and_read_by_who_steps_up() {
    let session = session().await;
    let writer = hold(&session, "a", Mode::Ex).await;
    let reader = hold(&session, "a", Mode::Nl).await;
    let down = Call::convert(writer, Mode::Cr).flags(Flags::VALBLK);
    done(&session, down.value("one")).await;
    for mode in [Mode::Nl, Mode::Cr, Mode::Cw, Mode::Pr, Mode::Pw] {
        let call = Call::convert(reader, mode).flags(Flags::VALBLK);
        let read = done(&session, call.value("")).await;
        let value = read.value.expect("it goes up");
        assert_eq!(
            (&*value.bytes, read.flags),
            (&b"one"[..], GrantFlags::empty()),
            "{mode}"
        );
    }
    let unlock = Unlock::release().flags(Flags::VALBLK).value("two");
    session.unlock(reader, unlock).expect("it is held");
    outcome(&session, reader).await;
    let call = Call::lock("a", Mode::Nl).flags(Flags::VALBLK);
    let read = done(&session, call.value("")).await;
    assert_eq!(&*read.value.expect("it is new").bytes, b"two");
}

/// `r`: the owner gets the value, `w`: the owner's becomes that of the lock.
#[tokio::test]
async fn each_change_of_mode_reads_or_writes_the_value_as_the_classic_table_says() {
    let table = [
        (Mode::Nl, "rrrrrr"),
        (Mode::Cr, "-rrrrr"),
        (Mode::Cw, "--rrrr"),
        (Mode::Pr, "---rrr"),
        (Mode::Pw, "wwwwwr"),
        (Mode::Ex, "wwwwww"),
    ];
    for (from, row) in table {
        for (to, expected) in Mode::ALL.into_iter().zip(row.chars()) {
            let session = session().await;
            let first = hold(&session, "a", Mode::Ex).await;
            let unlock = Unlock::release().flags(Flags::VALBLK).value("lock's");
            session.unlock(first, unlock).expect("it is held");
            outcome(&session, first).await;

            let id = hold(&session, "a", from).await;
            let call = Call::convert(id, to).flags(Flags::VALBLK);
            let read = done(&session, call.value("owner's")).await.value;
            session.unlock(id, Unlock::release()).expect("it is held");
            outcome(&session, id).await;
            let call = Call::lock("a", Mode::Pr).flags(Flags::VALBLK);
            let left = done(&session, call.value("")).await.value;
            let left = left.expect("it is new").bytes.to_vec();

            let read = read.map(|value| value.bytes.to_vec());
            let found = match (read.as_deref(), &*left) {
                (Some(b"lock's"), b"lock's") => 'r',
                (None, b"owner's") => 'w',
                (None, b"lock's") => '-',
                other => panic!("{from} to {to}: {other:?}"),
            };
            assert_eq!(found, expected, "{from} to {to}");
        }
    }
}

#[tokio::test]
async fn a_value_that_nobody_wrote_is_empty_and_valid() {
    let session = session().await;
    let call = Call::lock("a", Mode::Pr).flags(Flags::VALBLK);
    let read = done(&session, call.value("")).await;
    assert!(read.value.expect("it is read").bytes.is_empty());
    assert_eq!(read.flags, GrantFlags::empty());
}

#[tokio::test]
async fn a_value_that_is_doubted_or_too_long_is_not_valid_until_the_next_write() {
    let session = session().await;
    let is_valid = async || {
        let call = Call::lock("a", Mode::Pr).flags(Flags::VALBLK);
        let read = done(&session, call.value("")).await;
        session
            .unlock(read.lock, Unlock::release())
            .expect("it is held");
        outcome(&session, read.lock).await;
        !read.flags.contains(GrantFlags::VALNOTVALID)
    };
    let with = |flags, value: &[u8]| Unlock::release().flags(Flags::VALBLK | flags).value(value);
    for (unlock, expected) in [
        (with(Flags::empty(), b"one"), true),
        (with(Flags::IVVALBLK, b""), false),
        (with(Flags::empty(), b"two"), true),
        (with(Flags::empty(), &[1; 1 << 17]), false),
    ] {
        let id = hold(&session, "a", Mode::Ex).await;
        session.unlock(id, unlock.clone()).expect("it is held");
        outcome(&session, id).await;
        assert_eq!(is_valid().await, expected, "{:?}", unlock);
    }
}

#[tokio::test]
async fn an_owner_that_ends_leaves_orphans_that_another_adopts_by_name_and_mode() {
    let space = space(&manager()).await;
    let (gone, other) = (space.session(1), space.session(2));
    done(&gone, Call::lock("a", Mode::Ex).flags(Flags::PERSISTENT)).await;
    hold(&gone, "b", Mode::Ex).await;
    drop(gone);
    hold(&other, "b", Mode::Ex).await;
    let busy = done(&other, Call::lock("a", Mode::Pr).flags(Flags::NOQUEUE)).await;
    assert_eq!(busy.status, Status::Busy, "an orphan is held");

    let adopt = |name, mode| other.lock(Call::lock(name, mode).flags(Flags::ORPHAN));
    assert_eq!(adopt("b", Mode::Ex), Err(CallError::NoSuchLock));
    assert_eq!(adopt("a", Mode::Pr), Err(CallError::OtherMode));
    let id = adopt("a", Mode::Ex).expect("it was left behind");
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
async fn an_owner_that_dies_as_a_writer_leaves_a_doubtful_value_if_it_used_it() {
    let space = space(&manager()).await;
    let other = space.session(2);
    for (flags, is_doubtful) in [(Flags::empty(), false), (Flags::VALBLK, true)] {
        let gone = space.session(1);
        done(&gone, Call::lock("a", Mode::Pw).flags(flags).value("")).await;
        drop(gone);
        let call = Call::lock("a", Mode::Pr).flags(Flags::VALBLK);
        let read = done(&other, call.value("")).await;
        assert_eq!(read.flags.contains(GrantFlags::VALNOTVALID), is_doubtful);
        other
            .unlock(read.lock, Unlock::release())
            .expect("it is held");
        outcome(&other, read.lock).await;
    }
}

#[tokio::test]
async fn a_group_keeps_its_locks_until_the_last_member_is_gone() {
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
async fn a_lockspace_that_all_have_left_begins_anew_without_its_values() {
    let domain = domain();
    let (one, other) = (manager_of(&domain), manager_of(&domain));
    let read = async |manager: &Manager| {
        let session = space_with_others(&domain, manager).await.session(1);
        let call = Call::lock("a", Mode::Ex).flags(Flags::VALBLK).value("");
        let read = done(&session, call).await;
        let unlock = Unlock::release().flags(Flags::VALBLK).value("one");
        session.unlock(read.lock, unlock).expect("it is held");
        outcome(&session, read.lock).await;
        read.value.expect("it is read").bytes.clone()
    };
    assert_eq!(&*read(&one).await, b"");
    assert_eq!(&*read(&other).await, b"one", "they are in it together");
    one.leave("vg0", false).expect("nothing is held");
    settle().await;
    assert_eq!(&*read(&one).await, b"one", "one has stayed");
    for manager in [&one, &other] {
        while manager.leave("vg0", false).is_ok() {}
    }
    settle().await;
    assert_eq!(&*read(&one).await, b"", "it is a new one");
}

#[tokio::test]
async fn one_who_comes_learns_the_life_of_a_lockspace_also_where_it_was_lost() {
    let domain = domain();
    let (one, other) = (manager_of(&domain), manager_of(&domain));
    let first = space(&one).await.session(1);
    hold(&first, "a", Mode::Ex).await;
    let life = DlmLock::new(&domain, "vg0/");
    let writer = life.lock(Mode::Pw).await.expect("CR is not in the way");
    writer.set_value("").expect("PW writes");
    drop(writer);
    let there = space_with_others(&domain, &other).await;
    let second = there.session(2);
    let call = Call::lock("a", Mode::Pr).flags(Flags::NOQUEUE);
    assert_eq!(
        done(&second, call).await.status,
        Status::Busy,
        "it is one lockspace"
    );
}

#[tokio::test]
async fn headque_and_noorder_pass_a_waiting_request_also_in_a_conversion_from_nl() {
    let session = session().await;
    hold(&session, "a", Mode::Pr).await;
    session.lock(Call::lock("a", Mode::Ex)).expect("a call");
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
async fn a_lockspace_is_left_when_nothing_is_held_there_or_by_force() {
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
async fn ten_thousand_locks_of_one_owner_are_free_when_it_ends() {
    let space = space(&manager()).await;
    let session = space.session(1);
    for number in 0..10_000_u32 {
        let call = Call::lock(number.to_be_bytes(), Mode::Ex);
        session.lock(call).expect("there is room");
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
