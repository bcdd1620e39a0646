//! Tests of the SQL fencing recipe against a real PostgreSQL. They are in this package because it can
//! start that server.

mod paths;

use std::time::Duration;

use rm_rwlock::fencing::HighWaterMark;
use rm_rwlock::fencing::sql::{POSTGRES, bind, bind_for_load};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error, IsolationLevel, Transaction};

use crate::postgres::open;
use crate::server::{Data, Product, Server};

const LOCK: &[u8] = b"volumes/42\xff\x00";
/// The tokens of two successive writers. They are too large for a 32-bit integer or a float.
const OLD: u64 = (1 << 60) + 1;
const NEW: u64 = OLD + 2;

/// A server with one volume, whose size is the token of its last writer.
struct Database {
    server: Server,
    admin: Client,
}

impl Database {
    /// Starts the server. Returns `None` if PostgreSQL is not installed.
    async fn start() -> Option<Self> {
        let product = Product::Postgres;
        if !product.is_installed() {
            eprintln!(
                "skipped: {product:?} is not installed: {}",
                product.install()
            );
            return None;
        }

        let connect = async |server: &Server| open(server.port()).await;
        let started = Server::start(product, Data::Disk, &["-c", "fsync=off"], connect).await;
        let (server, admin) = started.expect("the server starts");
        let volumes = "CREATE TABLE volumes (id INT, size BIGINT, fence BIGINT NOT NULL DEFAULT 0);
                       INSERT INTO volumes (id, size) VALUES (42, 0)";
        let tables = [
            POSTGRES.create_table,
            POSTGRES.create_last_write_table,
            POSTGRES.path.create_table,
        ];
        for statements in tables.into_iter().chain(tables).chain([volumes]) {
            admin.batch_execute(statements).await.expect("created");
        }
        Some(Self { server, admin })
    }

    async fn connect(&self) -> Client {
        open(self.server.port()).await.expect("connected")
    }

    /// Runs a whole fenced transaction. Returns `false` if the token is stale.
    async fn write(&self, token: u64) -> bool {
        let mut client = self.connect().await;
        let transaction = client.transaction().await.expect("begun");
        let is_admitted = resize(&transaction, token).await.expect("no conflict");
        transaction.commit().await.expect("committed");
        is_admitted
    }

    /// Returns the volume's size and the lock's mark.
    async fn state(&self) -> (u64, Option<HighWaterMark>) {
        let number = |row: tokio_postgres::Row| row.get::<_, i64>(0).cast_unsigned();
        let size = self.admin.query_one("SELECT size FROM volumes", &[]).await;
        let mark = self.admin.query_opt(POSTGRES.mark, &[&LOCK]).await;
        let mark = mark.expect("a query").map(number).map(mark_of);
        (number(size.expect("a row")), mark)
    }

    /// Waits until a statement waits for another transaction.
    async fn until_blocked(&self) {
        let waiting = "SELECT pid FROM pg_locks WHERE NOT granted";
        while self
            .admin
            .query(waiting, &[])
            .await
            .expect("a query")
            .is_empty()
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

fn mark_of(token: u64) -> HighWaterMark {
    HighWaterMark::stored(token).expect("odd")
}

/// Follows the recipe, without the commit. Returns `false` if the token is stale.
async fn resize(transaction: &Transaction<'_>, token: u64) -> Result<bool, Error> {
    let token = bind(token).expect("a writer's token");
    transaction.execute(POSTGRES.register, &[&LOCK]).await?;
    if transaction
        .execute(POSTGRES.admit_write, &[&LOCK, &token])
        .await?
        == 0
    {
        return Ok(false);
    }
    transaction
        .execute("UPDATE volumes SET size = $1", &[&token])
        .await?;
    Ok(true)
}

#[tokio::test]
async fn only_a_stale_token_is_rejected() {
    let Some(database) = Database::start().await else {
        return;
    };
    for (token, is_admitted) in [(OLD, true), (NEW, true), (NEW, true), (OLD, false)] {
        assert_eq!(database.write(token).await, is_admitted, "{token}");
    }
    assert_eq!(database.state().await, (NEW, Some(mark_of(NEW))));
}

#[tokio::test]
async fn load_of_a_reader_rejects_only_earlier_writers() {
    let Some(database) = Database::start().await else {
        return;
    };

    // The first load creates the row, and the last one must not lower the mark.
    for reader in [OLD - 1, OLD + 1, OLD - 1] {
        let mark = bind_for_load(reader).expect("the token fits");
        let raised = database
            .admin
            .execute(POSTGRES.raise_for_load, &[&LOCK, &mark])
            .await;
        raised.expect("the mark is valid");
    }

    assert!(!database.write(OLD).await);
    assert!(database.write(NEW).await);
}

#[tokio::test]
async fn loads_that_raise_nothing_do_not_wait_for_each_other() {
    let Some(database) = Database::start().await else {
        return;
    };
    assert!(database.write(NEW).await);
    let mark = bind_for_load(NEW - 1).expect("the token fits");
    let load = async |transaction: &Transaction<'_>| {
        let raised = transaction
            .execute(POSTGRES.raise_for_load, &[&LOCK, &mark])
            .await;
        raised.expect("the mark is valid")
    };

    let (mut one, mut other) = (database.connect().await, database.connect().await);
    let open = one.transaction().await.expect("begun");
    load(&open).await;
    let second = other.transaction().await.expect("begun");
    tokio::select! {
        rows = load(&second) => assert_eq!(rows, 0),
        () = database.until_blocked() => panic!("the second load waits"),
    }
}

#[tokio::test]
async fn last_write_is_the_token_that_was_recorded_last() {
    let Some(Database {
        server: _server,
        admin,
    }) = Database::start().await
    else {
        return;
    };
    for token in [OLD, NEW].map(u64::cast_signed) {
        let recorded = admin.execute(POSTGRES.record_write, &[&LOCK, &token]).await;
        recorded.expect("a valid statement");
        let row = admin.query_one(POSTGRES.last_write, &[&LOCK]).await;
        assert_eq!(row.expect("a row").get::<_, i64>(0), token);
    }
}

#[tokio::test]
async fn rollback_leaves_the_mark_unchanged() {
    let Some(database) = Database::start().await else {
        return;
    };
    assert!(database.write(OLD).await);

    let mut client = database.connect().await;
    let transaction = client.transaction().await.expect("begun");
    assert!(resize(&transaction, NEW).await.expect("no conflict"));
    transaction.rollback().await.expect("rolled back");
    assert_eq!(database.state().await, (OLD, Some(mark_of(OLD))));
}

#[tokio::test]
async fn token_of_a_reader_violates_the_constraint() {
    let Some(database) = Database::start().await else {
        return;
    };
    assert!(database.write(OLD).await);

    let even = (OLD + 1).cast_signed();
    let outcome = database
        .admin
        .execute(POSTGRES.admit_write, &[&LOCK, &even])
        .await;
    assert_eq!(
        outcome.expect_err("even").code(),
        Some(&SqlState::CHECK_VIOLATION)
    );
}

#[tokio::test]
async fn stale_write_that_overlaps_a_newer_one_fails_at_every_isolation_level() {
    let Some(database) = Database::start().await else {
        return;
    };
    let (mut newer, mut stale) = (database.connect().await, database.connect().await);
    let levels = [
        IsolationLevel::ReadCommitted,
        IsolationLevel::RepeatableRead,
        IsolationLevel::Serializable,
    ];

    for (level, has_row) in levels
        .into_iter()
        .flat_map(|level| [(level, false), (level, true)])
    {
        let reset = "DELETE FROM rm_fence; UPDATE volumes SET size = 0";
        database.admin.batch_execute(reset).await.expect("reset");
        if has_row {
            assert!(database.write(OLD).await);
        }

        let newer = newer
            .build_transaction()
            .isolation_level(level)
            .start()
            .await
            .expect("begun");
        let stale = stale
            .build_transaction()
            .isolation_level(level)
            .start()
            .await
            .expect("begun");
        assert!(resize(&newer, NEW).await.expect("no conflict"));

        // The stale writer's snapshot predates the commit.
        let commit = async {
            let blocked = tokio::time::timeout(Duration::from_secs(60), database.until_blocked());
            blocked.await.expect("the stale writer waits for the row");
            newer.commit().await.expect("committed");
        };
        match tokio::join!(resize(&stale, OLD), commit).0 {
            Ok(is_admitted) => assert!(!is_admitted, "{level:?}"),
            Err(error) => assert_eq!(error.code(), Some(&SqlState::T_R_SERIALIZATION_FAILURE)),
        }
        stale.rollback().await.expect("rolled back");
        assert_eq!(
            database.state().await,
            (NEW, Some(mark_of(NEW))),
            "{level:?}"
        );
    }
}

#[tokio::test]
async fn statements_for_a_single_row_reject_a_stale_token() {
    const LOAD: &str = "UPDATE volumes SET fence = :mark WHERE id = :id AND fence < :mark";
    const WRITE: &str = "UPDATE volumes SET size = :size, fence = :token WHERE id = :id AND fence <= :token AND :token % 2 = 1";
    let Some(database) = Database::start().await else {
        return;
    };

    for (recipe, token, rows) in [
        (WRITE, bind(OLD), 1),
        (LOAD, bind_for_load(OLD + 1), 1),
        (LOAD, bind_for_load(OLD - 1), 0),
        (WRITE, bind(OLD), 0),
        (WRITE, bind(NEW), 1),
        (WRITE, bind(NEW), 1),
        (WRITE, Ok((NEW + 1).cast_signed()), 0),
    ] {
        assert!(include_str!("../../../docs/guides/fencing.md").contains(recipe));
        let statement = [":size", ":token", ":mark"]
            .iter()
            .fold(recipe.replace(":id", "42"), |sql, name| {
                sql.replace(name, "$1")
            });
        let token = token.expect("the token fits");
        let changed = database.admin.execute(&statement, &[&token]).await;
        assert_eq!(changed.expect("a valid statement"), rows);
    }
}
