//! The examples of documents that use crates of others, compiled and run.

/// The layer for `tower`, in a router of `axum`.
#[cfg(doctest)]
#[doc = include_str!("../../../rm-net/node/src/tower_example.md")]
struct Tower;

/// Fencing in SQL, with SQLite.
#[cfg(doctest)]
#[doc = include_str!("../../../rm-rwlock/src/fencing/sql_example.md")]
struct Sql;

/// The page on observability.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/observability.md")]
struct Observability;

/// README.
#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct Readme;

/// The tutorial on locks in a Rust service.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/tutorial/rust-service.md")]
struct RustService;

/// The page on using locks.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/using-locks.md")]
struct UsingLocks;

/// The page on deadlocks.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/deadlocks.md")]
struct Deadlocks;

/// The page on objects and transactions.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/transactions.md")]
struct Transactions;

/// The page for those who come from other locks.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/porting.md")]
struct Porting;
