//! Tests the SQL statements in [`rm_rwlock::fencing::sql`] against a real SQLite database, with one
//! connection per lock holder.

use std::time::Duration;

use rm_rwlock::RwLock;
use rm_rwlock::doc::{block_on, domain};
use rm_rwlock::fencing::sql::{BindError, MYSQL, SQLITE, bind, bind_for_load};
use rm_rwlock::fencing::{HighWaterMark, LastWrite, Refused};
use rusqlite::{Connection, ErrorCode, OptionalExtension as _, params};
use tempfile::TempDir;

const LOCK: &[u8] = b"volumes/42";

/// SQLite's journal mode. It determines how uncommitted changes are stored, and therefore which
/// connections block each other.
#[derive(Clone, Copy, Debug)]
enum Journal {
    Rollback,
    WriteAhead,
}

/// A database in a file, opened once for each holder.
struct Database {
    dir: TempDir,
    first: Connection,
}

impl Database {
    fn new() -> Self {
        Self::with(Journal::Rollback)
    }

    fn with(journal: Journal) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let first = connect(&dir);
        let mode = match journal {
            Journal::Rollback => "DELETE",
            Journal::WriteAhead => "WAL",
        };
        first
            .pragma_update(None, "journal_mode", mode)
            .expect("set");
        let tables = "CREATE TABLE volumes (id INTEGER PRIMARY KEY, size INTEGER NOT NULL);
                      INSERT INTO volumes VALUES (42, 0)";
        first.execute_batch(tables).expect("made");
        for table in [SQLITE.create_table, SQLITE.create_last_write_table] {
            first.execute(table, []).expect("made");
        }
        first.execute(SQLITE.register, params![LOCK]).expect("made");
        Self { dir, first }
    }

    fn holder(&self, fence: u64) -> Holder {
        Holder {
            db: connect(&self.dir),
            fence,
        }
    }

    fn size(&self) -> u64 {
        let query = "SELECT size FROM volumes WHERE id = 42";
        self.first
            .query_row(query, [], |row| row.get(0))
            .expect("there")
    }

    fn mark(&self) -> HighWaterMark {
        let found = self.first.query_row(SQLITE.mark, [LOCK], |row| row.get(0));
        HighWaterMark::stored(found.expect("registered")).expect("odd")
    }

    fn raise_for_load(&self, token: u64) {
        let mark = bind_for_load(token).expect("small");
        let raised = self
            .first
            .execute(SQLITE.raise_for_load, params![LOCK, mark]);
        raised.expect("a valid mark");
    }

    fn last_write(&self) -> LastWrite {
        let found = self
            .first
            .query_row(SQLITE.last_write, [LOCK], |row| row.get(0));
        LastWrite(found.optional().expect("a query").unwrap_or(0))
    }
}

fn connect(dir: &TempDir) -> Connection {
    let db = Connection::open(dir.path().join("db")).expect("opened");
    // The connection that blocks this one always belongs to the same thread, so waiting cannot
    // help.
    db.busy_timeout(Duration::ZERO).expect("set");
    // These tests do not need durability across power loss.
    db.pragma_update(None, "synchronous", "OFF").expect("set");
    db
}

/// A process that believes it holds the lock. It writes its own token as the volume's size.
struct Holder {
    db: Connection,
    fence: u64,
}

/// A statement in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Statement {
    Begin,
    Admit,
    Write,
    Commit,
}

const TRANSACTION: [Statement; 4] = [
    Statement::Begin,
    Statement::Admit,
    Statement::Write,
    Statement::Commit,
];

/// The outcome of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ran {
    Done,
    /// The fencing check updated no row, so the transaction was rolled back.
    Refused,
    /// Another transaction is open, so the statement must be retried.
    Busy,
}

impl Holder {
    fn run(&self, statement: Statement) -> Ran {
        let token = bind(self.fence).expect("a writer's token");
        let ran = match statement {
            Statement::Begin => self.db.execute("BEGIN", []),
            Statement::Admit => self.db.execute(SQLITE.admit_write, params![LOCK, token]),
            Statement::Write => {
                let write = "UPDATE volumes SET size = ? WHERE id = 42";
                self.db.execute(write, params![token])
            }
            Statement::Commit => self.db.execute("COMMIT", []),
        };
        match ran {
            Ok(0) if statement == Statement::Admit => {
                self.db.execute("ROLLBACK", []).expect("rolled back");
                Ran::Refused
            }
            Ok(_) => Ran::Done,
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy) => Ran::Busy,
            Err(error) => panic!("{statement:?} under {token}: {error}"),
        }
    }

    /// Runs a whole transaction.
    fn write(&self) -> Ran {
        for statement in TRANSACTION {
            match self.run(statement) {
                Ran::Done => {}
                ended @ (Ran::Refused | Ran::Busy) => return ended,
            }
        }
        Ran::Done
    }
}

#[test]
fn a_writer_that_wakes_late_is_refused() {
    let database = Database::new();
    let domain = domain();
    let lock = RwLock::new(&domain, LOCK);
    // Take two consecutive holds. The first holder writes after its hold has ended, as if it had
    // lost its lease while suspended.
    let sleeper = block_on(lock.write().into_future()).expect("free").fence();
    let next = block_on(lock.write().into_future()).expect("free").fence();
    assert_eq!(database.holder(next).write(), Ran::Done);
    assert_eq!(database.holder(sleeper).write(), Ran::Refused);
    assert_eq!(database.size(), next);
}

/// Interleaves the statements of two transactions. Each bit of `order` selects the holder that runs
/// next. A busy statement is retried.
fn interleave(database: &Database, holders: &[Holder; 2], order: u32) -> [Ran; 2] {
    let mut at = [0; 2];
    let mut ended = [None; 2];
    // Follow the bits first, then alternate until both finish, because a busy holder must wait for
    // the other.
    let turns = (0..8).map(|turn| (order >> turn & 1) as usize);
    for who in turns.chain([0, 1].into_iter().cycle().take(16)) {
        if ended[who].is_some() {
            continue;
        }
        match holders[who].run(TRANSACTION[at[who]]) {
            Ran::Done => at[who] += 1,
            Ran::Refused => ended[who] = Some(Ran::Refused),
            Ran::Busy => {}
        }
        if at[who] == TRANSACTION.len() {
            ended[who] = Some(Ran::Done);
            assert_eq!(database.mark().highest(), holders[who].fence);
        }
    }
    ended.map(|ended| ended.expect("both transactions finish"))
}

fn every_order(journal: Journal) {
    let database = Database::with(journal);
    let (mut refused, mut admitted) = (0, 0);
    for order in 0..1_u32 << 8 {
        let older = 1_001 + 10 * u64::from(order);
        let newer = older + 2;
        let holders = [database.holder(older), database.holder(newer)];
        let [first, second] = interleave(&database, &holders, order);
        let what = format!("{journal:?}, order {order:08b}");
        assert_eq!(second, Ran::Done, "{what}");
        assert_eq!(database.size(), newer, "{what}");
        assert_eq!(database.mark().highest(), newer, "{what}");
        refused += u32::from(first == Ran::Refused);
        admitted += u32::from(first == Ran::Done);
    }
    assert!(refused > 0 && admitted > 0, "both outcomes occur");
}

#[test]
fn later_hold_wins_in_every_interleaving_of_two_writers() {
    every_order(Journal::Rollback);
}

#[test]
fn later_hold_wins_in_every_interleaving_with_a_write_ahead_log() {
    every_order(Journal::WriteAhead);
}

#[test]
fn the_same_hold_writes_twice() {
    let database = Database::new();
    let holder = database.holder(105);
    assert_eq!(holder.write(), Ran::Done);
    assert_eq!(holder.write(), Ran::Done);
}

#[test]
fn high_water_mark_rises_only_on_commit() {
    let database = Database::new();
    let holder = database.holder(105);
    for statement in &TRANSACTION[..3] {
        assert_eq!(holder.run(*statement), Ran::Done);
    }
    drop(holder); // the process dies
    assert_eq!((database.mark().highest(), database.size()), (1, 0));
    assert_eq!(database.holder(103).write(), Ran::Done);
}

#[test]
fn a_load_rejects_only_earlier_writers() {
    let database = Database::new();
    for reader in [104, 102] {
        database.raise_for_load(reader);
    }

    assert_eq!(database.holder(103).write(), Ran::Refused);
    assert_eq!(database.holder(105).write(), Ran::Done);
}

#[test]
fn a_load_registers_the_lock() {
    let database = Database::new();
    let emptied = database.first.execute("DELETE FROM rm_fence", []);
    emptied.expect("deleted");

    database.raise_for_load(104);
    assert_eq!(database.mark().highest(), 105);
}

#[test]
fn only_a_recorded_write_rejects_a_reader() {
    let database = Database::new();
    database.raise_for_load(103);
    assert_eq!(database.last_write().check_read(102), Ok(()));

    for token in [103, 105] {
        let recorded = database
            .first
            .execute(SQLITE.record_write, params![LOCK, token]);
        recorded.expect("a valid statement");
    }
    assert!(database.last_write().check_read(104).is_err());
    assert_eq!(database.last_write().check_read(106), Ok(()));
}

#[test]
fn the_table_refuses_the_token_of_a_reader() {
    let database = Database::new();
    let raised = database
        .first
        .execute(SQLITE.admit_write, params![LOCK, 104]);
    let error = raised.expect_err("even").to_string();
    assert!(error.contains("CHECK"), "{error}");
    assert_eq!(database.mark().highest(), 1);
}

#[test]
fn a_lock_that_is_not_registered_is_refused() {
    let database = Database::new();
    let name = b"volumes/43".as_slice();
    let changed = database
        .first
        .execute(SQLITE.admit_write, params![name, 105]);
    assert_eq!(changed, Ok(0));
}

#[test]
fn registering_again_keeps_the_mark() {
    let database = Database::new();
    assert_eq!(database.holder(105).write(), Ran::Done);
    database
        .first
        .execute(SQLITE.register, params![LOCK])
        .expect("there");
    assert_eq!(database.mark().highest(), 105);
}

#[test]
fn high_water_mark_stored_in_the_row_rejects_a_late_writer() {
    let db = Connection::open_in_memory().expect("opened");
    let table = "CREATE TABLE volumes (id INTEGER PRIMARY KEY, size INTEGER, fence BIGINT NOT NULL DEFAULT 0);
                 INSERT INTO volumes (id, size) VALUES (42, 0)";
    db.execute_batch(table).expect("made");
    let write = |size: i64, token: u64| {
        let update = "UPDATE volumes SET size = ?1, fence = ?2 WHERE id = 42 AND fence <= ?2";
        db.execute(
            update,
            params![size, bind(token).expect("a writer's token")],
        )
    };
    assert_eq!(write(10, 105), Ok(1));
    assert_eq!(write(20, 105), Ok(1));
    assert_eq!(write(30, 101), Ok(0));
}

#[test]
fn bind_rejects_reader_tokens_and_oversized_tokens() {
    assert_eq!(bind(105), Ok(105));
    let shared = Refused::NotExclusive { token: 104 };
    assert_eq!(bind(104), Err(BindError::Refused(shared)));
    let token = u64::MAX;
    assert_eq!(bind(token), Err(BindError::TooLarge { token }));
}

/// The tests run no MySQL server, so this only checks that the statements have the documented number
/// of parameters. `bench/peers/src/postgres_fencing.rs` tests PostgreSQL.
#[test]
fn mysql_statements_take_the_documented_parameters() {
    let questions = |statement: &str| statement.matches('?').count();
    assert_eq!(questions(MYSQL.register), 1);
    assert_eq!(questions(MYSQL.admit_write), 3);
    assert_eq!(questions(MYSQL.raise_for_load), 2);
    assert_eq!(questions(MYSQL.mark), 1);
    assert_eq!(questions(MYSQL.record_write), 2);
    assert_eq!(questions(MYSQL.last_write), 1);
}
