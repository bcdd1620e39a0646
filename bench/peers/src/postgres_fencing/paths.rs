//! Tests of the statements for path locks.

use rm_net::Client as LockClient;
use rm_rwlock::fencing::path::PathFence;
use rm_rwlock::fencing::sql::{POSTGRES, PathStep};
use tokio_postgres::{IsolationLevel, Transaction};

use super::Database;

const PATHS: [&str; 5] = ["/", "a", "a/b", "a/c", "d"];

/// Locks `path` for writing, and returns the tokens of the released guard.
async fn writer(locks: &LockClient, path: &str) -> Vec<PathFence> {
    let guard = locks.path_lock(path).write().await;
    guard.expect("free").fences()
}

async fn reader(locks: &LockClient, path: &str) -> Vec<PathFence> {
    let guard = locks.path_lock(path).read().await;
    guard.expect("free").fences()
}

/// Returns `false` if a check fails.
async fn run(transaction: &Transaction<'_>, steps: Vec<PathStep<'_>>) -> bool {
    for step in steps {
        let rows = transaction
            .execute(step.sql, &[&step.path, &step.token])
            .await;
        if rows.expect("a valid statement") == 0 && step.is_check {
            return false;
        }
    }
    true
}

async fn write(transaction: &Transaction<'_>, fences: &[PathFence]) -> bool {
    let steps = POSTGRES.path.admit_write(fences).expect("a writer");
    run(transaction, steps).await
}

async fn load(transaction: &Transaction<'_>, fences: &[PathFence]) {
    let steps = POSTGRES.path.raise_for_load(fences).expect("small tokens");
    assert!(run(transaction, steps).await);
}

/// Returns all pairs of paths, and whether the two paths overlap.
fn pairs() -> impl Iterator<Item = (&'static str, &'static str, bool)> {
    PATHS.into_iter().flat_map(|one| {
        PATHS.map(|other| {
            let is_nested = one.starts_with(other) || other.starts_with(one);
            (one, other, is_nested || one == "/" || other == "/")
        })
    })
}

#[tokio::test]
async fn load_rejects_exactly_the_earlier_writers_of_overlapping_paths() {
    let Some(database) = Database::start().await else {
        return;
    };
    let (locks, mut client) = (LockClient::in_process(), database.connect().await);

    for (earlier, later, overlaps) in pairs() {
        let delayed = writer(&locks, earlier).await;
        let transaction = client.transaction().await.expect("begun");
        load(&transaction, &reader(&locks, later).await).await;

        let is_admitted = write(&transaction, &delayed).await;
        assert_eq!(is_admitted, !overlaps, "{earlier}, {later}");
        assert!(write(&transaction, &writer(&locks, earlier).await).await);
        transaction.commit().await.expect("committed");
    }
}

#[tokio::test]
async fn load_waits_for_an_admitted_write_of_an_overlapping_path() {
    let Some(database) = Database::start().await else {
        return;
    };
    let locks = LockClient::in_process();
    let (mut stale, mut newer) = (database.connect().await, database.connect().await);

    for (earlier, later, _) in pairs().filter(|&(.., overlaps)| overlaps) {
        // The first write creates and raises the rows, so that the second only locks them.
        let delayed = writer(&locks, earlier).await;
        let first = stale.transaction().await.expect("begun");
        assert!(write(&first, &delayed).await);
        first.commit().await.expect("committed");
        let second = stale.transaction().await.expect("begun");
        assert!(write(&second, &delayed).await);

        let fences = reader(&locks, later).await;
        let transaction = newer.transaction().await.expect("begun");
        tokio::select! {
            () = load(&transaction, &fences) => panic!("{later} did not wait for {earlier}"),
            () = database.until_blocked() => {}
        }
        second.commit().await.expect("committed");
        transaction.commit().await.expect("committed");
    }
}

#[tokio::test]
async fn stale_write_that_overlaps_a_newer_one_is_rejected() {
    let Some(database) = Database::start().await else {
        return;
    };
    let locks = LockClient::in_process();
    let (mut stale, mut newer) = (database.connect().await, database.connect().await);

    for (earlier, later, _) in pairs().filter(|&(.., overlaps)| overlaps) {
        let delayed = writer(&locks, earlier).await;
        let newer = newer.transaction().await.expect("begun");
        assert!(write(&newer, &writer(&locks, later).await).await);

        let stale = stale.transaction().await.expect("begun");
        let commit = async {
            database.until_blocked().await;
            newer.commit().await.expect("committed");
        };
        let (is_admitted, ()) = tokio::join!(write(&stale, &delayed), commit);
        assert!(!is_admitted, "{earlier}, {later}");
        stale.rollback().await.expect("rolled back");
    }
}

#[tokio::test]
async fn writers_of_unrelated_paths_do_not_wait_for_each_other() {
    let Some(database) = Database::start().await else {
        return;
    };
    let locks = LockClient::in_process();
    let (mut one, mut other) = (database.connect().await, database.connect().await);

    // This write raises the marks of the common ancestors.
    let first = one.transaction().await.expect("begun");
    assert!(write(&first, &writer(&locks, "a/b").await).await);
    first.commit().await.expect("committed");

    let open = one.transaction().await.expect("begun");
    assert!(write(&open, &writer(&locks, "a/b").await).await);
    let transaction = other.transaction().await.expect("begun");
    let fences = writer(&locks, "a/c").await;
    tokio::select! {
        is_admitted = write(&transaction, &fences) => assert!(is_admitted),
        () = database.until_blocked() => panic!("the second writer waits"),
    }
}

#[tokio::test]
async fn stronger_isolation_needs_a_committed_load() {
    let Some(database) = Database::start().await else {
        return;
    };
    let (locks, mut client) = (LockClient::in_process(), database.connect().await);

    for level in [IsolationLevel::RepeatableRead, IsolationLevel::Serializable] {
        let fences = writer(&locks, "a/b").await;
        let begun = client.build_transaction().isolation_level(level).start();
        let transaction = begun.await.expect("begun");
        let mut first_error = None;
        for step in POSTGRES.path.admit_write(&fences).expect("a writer") {
            let rows = transaction
                .execute(step.sql, &[&step.path, &step.token])
                .await;
            first_error = first_error.or(rows.err());
        }
        let error = format!("{:?}", first_error.expect("a step fails"));
        assert!(error.contains("at READ COMMITTED"), "{error}");
        transaction.rollback().await.expect("rolled back");

        let transaction = client.transaction().await.expect("begun");
        load(&transaction, &fences).await;
        transaction.commit().await.expect("committed");

        let begun = client.build_transaction().isolation_level(level).start();
        assert!(write(&begun.await.expect("begun"), &fences).await);
    }
}
