//! Tests of lock value blocks.

use super::*;

#[tokio::test]
async fn downgrade_writes_value_and_upgrade_reads_it() {
    let session = session().await;
    let writer = hold(&session, "a", Mode::Ex).await;
    let reader = hold(&session, "a", Mode::Nl).await;
    let down = Call::convert(writer, Mode::Cr).flags(Flags::VALBLK);
    done(&session, down.value("one")).await;
    for mode in [Mode::Nl, Mode::Cr, Mode::Cw, Mode::Pr, Mode::Pw] {
        let call = Call::convert(reader, mode).flags(Flags::VALBLK);
        let read = done(&session, call.value("")).await;
        let value = read.value.expect("an upgrade should read the value");
        assert_eq!(
            (&*value.bytes, read.flags),
            (&b"one"[..], GrantFlags::empty()),
            "{mode}"
        );
    }
    let unlock = Unlock::release().flags(Flags::VALBLK).value("two");
    session.unlock(reader, unlock).expect("the lock is held");
    outcome(&session, reader).await;
    let call = Call::lock("a", Mode::Nl).flags(Flags::VALBLK);
    let read = done(&session, call.value("")).await;
    assert_eq!(
        &*read.value.expect("a new lock should read the value").bytes,
        b"two"
    );
}

/// In the table, `r` means that the conversion reads the value block and `w` that it writes it.
#[tokio::test]
async fn conversions_transfer_value_according_to_classic_table() {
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
            session.unlock(first, unlock).expect("the lock is held");
            outcome(&session, first).await;

            let id = hold(&session, "a", from).await;
            let call = Call::convert(id, to).flags(Flags::VALBLK);
            let read = done(&session, call.value("owner's")).await.value;
            session
                .unlock(id, Unlock::release())
                .expect("the lock is held");
            outcome(&session, id).await;
            let call = Call::lock("a", Mode::Pr).flags(Flags::VALBLK);
            let left = done(&session, call.value("")).await.value;
            let left = left
                .expect("a new lock should read the value")
                .bytes
                .to_vec();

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
async fn unwritten_value_is_empty_and_valid() {
    let session = session().await;
    let call = Call::lock("a", Mode::Pr).flags(Flags::VALBLK);
    let read = done(&session, call.value("")).await;
    assert!(
        read.value
            .expect("the value should be read")
            .bytes
            .is_empty()
    );
    assert_eq!(read.flags, GrantFlags::empty());
}

#[tokio::test]
async fn invalidated_or_oversized_value_is_invalid_until_next_write() {
    let session = session().await;
    let is_valid = async || {
        let call = Call::lock("a", Mode::Pr).flags(Flags::VALBLK);
        let read = done(&session, call.value("")).await;
        session
            .unlock(read.lock, Unlock::release())
            .expect("the lock is held");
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
        session
            .unlock(id, unlock.clone())
            .expect("the lock is held");
        outcome(&session, id).await;
        assert_eq!(is_valid().await, expected, "{:?}", unlock);
    }
}
