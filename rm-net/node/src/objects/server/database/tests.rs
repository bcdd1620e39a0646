//! Tests of the object database's contents after a restart and after an error.

use rm_txn::{Key, Known, Operation, Storage};

use super::*;

fn id(stamp: u64) -> TransactionId {
    TransactionId {
        stamp,
        client: u64::MAX,
    }
}

fn put(value: &[u8]) -> Part {
    let key = Key::new(b"k").expect("a key");
    let operation = Operation::Put(value.into());
    Part {
        steps: vec![rm_txn::Step { key, operation }],
        label: "a label".into(),
    }
}

#[test]
fn writes_survive_reopening_and_incarnation_advances() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut log = Log::open(dir.path(), ServerId(7), Participants::default()).expect("opened");
    let part = PartId {
        coordinator: ServerId(u128::MAX),
        transaction: id(1),
    };
    let attempt = Attempt { run: 3, number: 4 };
    let record = CommitRecord {
        attempt,
        transaction: id(2),
        version: 9,
        owed: BTreeSet::from([ServerId(8), ServerId(9)]),
    };
    log.begin();
    log.prepare(part, attempt, &put(b"first"));
    let _ = Storage::commit(&mut log, &record, &put(b"second"), &[]);
    log.commit().expect("written");
    let run = log.run();
    drop(log);

    let log = Log::open(dir.path(), ServerId(1), Participants::default()).expect("opened");
    assert_eq!(log.id(), ServerId(7));
    assert!(log.run() > run);
    let records = log.records().expect("read");
    assert_eq!(records.version, 9);
    assert_eq!(records.commits, [record]);
    let state = PartState::Prepared(Arc::new(put(b"first")));
    let prepared = PartRecord {
        id: part,
        attempt,
        state,
    };
    assert_eq!(records.parts, [prepared]);
    assert_eq!(log.outcome(id(2)), Known::Committed(9, Vec::new()));
    assert_eq!(
        log.value(&Key::new(b"k").expect("a key")).as_deref(),
        Some(&b"second"[..])
    );
}

#[test]
fn failed_batch_leaves_no_changes() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut log = Log::open(dir.path(), ServerId(7), Participants::default()).expect("opened");
    log.begin();
    log.change(&put(b"one"), 1);
    log.write("INSERT INTO nowhere VALUES (1)", []);
    log.change(&put(b"two"), 2);
    assert!(log.commit().is_err());
    let key = Key::new(b"k").expect("a key");
    assert_eq!(log.version(&key), 0);
    log.begin();
    log.change(&put(b"three"), 3);
    log.commit().expect("the next batch is written");
    assert_eq!(log.version(&key), 3);
}

#[test]
fn restored_database_does_not_reuse_incarnations() {
    let dir = tempfile::tempdir().expect("a directory");
    let open = || Log::open(dir.path(), ServerId(7), Participants::default()).expect("opened");
    let log = open();
    let former = log.run();
    // Simulates an old copy of the database.
    log.set_meta("run", 1).expect("written");
    drop(log);
    assert!(open().run() >= former);
}

#[test]
fn commit_fails_if_the_database_file_was_deleted() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut log = Log::open(dir.path(), ServerId(7), Participants::default()).expect("opened");
    std::fs::remove_file(dir.path().join(FILE)).expect("the file exists");
    log.begin();
    log.change(&put(b"lost"), 1);
    let error = log.commit().expect_err("the write would be lost");
    assert!(error.to_string().contains("is gone"), "{error}");
}
