//! Tests the SQL statements for path locks against a real SQLite database, with the tokens of real
//! guards.

use rm_net::Client;
use rm_rwlock::fencing::Refused;
use rm_rwlock::fencing::path::PathFence;
use rm_rwlock::fencing::sql::{BindError, MYSQL, PathStep, SQLITE};
use rusqlite::{Connection, params};

const PATHS: [&str; 5] = ["/", "a", "a/b", "a/c", "d"];

#[derive(Clone, Copy, Debug)]
enum Access {
    Write,
    LoadUnderWriteGuard,
    LoadUnderReadGuard,
}

/// Locks `path`, and returns the tokens of the released guard.
fn hold(client: &Client, path: &str, access: Access) -> Vec<PathFence> {
    let lock = client.path_lock(path);
    let request = match access {
        Access::Write | Access::LoadUnderWriteGuard => lock.write(),
        Access::LoadUnderReadGuard => lock.read(),
    };
    request.blocking().expect("free").fences()
}

/// Runs a transaction. Returns `false` if the guard is stale.
fn run(db: &mut Connection, fences: &[PathFence], access: Access) -> bool {
    let steps = match access {
        Access::Write => SQLITE.path.admit_write(fences),
        _ => SQLITE.path.raise_for_load(fences),
    };

    let transaction = db.transaction().expect("begun");
    for step in steps.expect("valid tokens") {
        let rows = transaction.execute(step.sql, params![step.path, step.token]);
        if rows.expect("a valid statement") == 0 && step.is_check {
            return false;
        }
    }
    transaction.commit().expect("committed");
    true
}

fn overlap(one: &str, other: &str) -> bool {
    one == "/" || other == "/" || one.starts_with(other) || other.starts_with(one)
}

#[test]
fn later_access_rejects_exactly_the_earlier_writers_of_overlapping_paths() {
    use Access::{LoadUnderReadGuard, LoadUnderWriteGuard, Write};
    let client = Client::in_process();

    for access in [Write, LoadUnderWriteGuard, LoadUnderReadGuard] {
        for (earlier, later) in PATHS.into_iter().flat_map(|it| PATHS.map(|to| (it, to))) {
            let mut db = Connection::open_in_memory().expect("opened");
            db.execute(SQLITE.path.create_table, []).expect("created");
            let case = format!("{earlier}, then {access:?} of {later}");

            let delayed = hold(&client, earlier, Write);
            assert!(run(&mut db, &delayed, Write), "{case}");
            let next = hold(&client, later, access);
            assert!(run(&mut db, &next, access), "{case}");
            assert!(run(&mut db, &next, access), "{case}, again");

            let is_admitted = run(&mut db, &delayed, Write);
            assert_eq!(is_admitted, !overlap(earlier, later), "{case}");
            assert!(
                run(&mut db, &hold(&client, earlier, Write), Write),
                "{case}"
            );
        }
    }
}

#[test]
fn read_guard_cannot_write() {
    let fences = hold(&Client::in_process(), "a/b", Access::LoadUnderReadGuard);
    let token = fences[2].token;
    let refused = BindError::Refused(Refused::NotExclusive { token });
    assert_eq!(SQLITE.path.admit_write(&fences), Err(refused));
}

#[test]
fn oversized_token_of_an_ancestor_is_rejected() {
    let mut fences = hold(&Client::in_process(), "a", Access::Write);
    let token = u64::MAX - 1;
    fences[0].token = token;
    let refused = BindError::TooLarge { token };
    assert_eq!(SQLITE.path.raise_for_load(&fences), Err(refused));
}

/// The tests run no MySQL server.
#[test]
fn mysql_steps_take_two_parameters() {
    let fences = hold(&Client::in_process(), "a", Access::Write);
    for PathStep { sql, .. } in MYSQL.path.admit_write(&fences).expect("valid tokens") {
        assert_eq!(sql.matches('?').count(), 2, "{sql}");
    }
}
