//! Tests of the database of a home: what is there after a crash, and after an error.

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
fn what_was_written_is_there_at_the_next_opening_and_the_run_is_a_later_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut log = Log::open(dir.path(), HomeId(7), Participants::default()).expect("opened");
    let part = PartId {
        coordinator: HomeId(u128::MAX),
        transaction: id(1),
    };
    let attempt = Attempt { run: 3, number: 4 };
    let record = CommitRecord {
        attempt,
        transaction: id(2),
        version: 9,
        owed: BTreeSet::from([HomeId(8), HomeId(9)]),
    };
    log.begin();
    log.prepare(part, attempt, &put(b"first"));
    let _ = Storage::commit(&mut log, &record, &put(b"second"), &[]);
    log.commit().expect("written");
    let run = log.run();
    drop(log);

    let log = Log::open(dir.path(), HomeId(1), Participants::default()).expect("opened");
    assert_eq!(log.id(), HomeId(7));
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
fn after_an_error_nothing_of_the_write_is_there() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut log = Log::open(dir.path(), HomeId(7), Participants::default()).expect("opened");
    log.begin();
    log.change(&put(b"one"), 1);
    log.write("INSERT INTO nowhere VALUES (1)", []);
    log.change(&put(b"two"), 2);
    assert!(log.commit().is_err());
    let key = Key::new(b"k").expect("a key");
    assert_eq!(log.version(&key), 0);
    log.begin();
    log.change(&put(b"three"), 3);
    log.commit().expect("the next one is written");
    assert_eq!(log.version(&key), 3);
}

#[test]
fn a_restored_database_begins_no_run_again_that_it_does_not_know_of() {
    let dir = tempfile::tempdir().expect("a directory");
    let open = || Log::open(dir.path(), HomeId(7), Participants::default()).expect("opened");
    let log = open();
    let former = log.run();
    // As in a copy of long ago.
    log.set_meta("run", 1).expect("written");
    drop(log);
    assert!(open().run() >= former);
}

#[test]
fn nothing_is_kept_in_a_file_that_is_gone() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut log = Log::open(dir.path(), HomeId(7), Participants::default()).expect("opened");
    std::fs::remove_file(dir.path().join(FILE)).expect("it is there");
    log.begin();
    log.change(&put(b"lost"), 1);
    let error = log.commit().expect_err("it would be lost");
    assert!(error.to_string().contains("is gone"), "{error}");
}
