//! Compiles and runs the documentation examples that depend on third-party crates.

/// The example of the `tower` layer in an `axum` router.
#[cfg(doctest)]
#[doc = include_str!("../../../rm-net/node/src/tower_example.md")]
struct Tower;

/// The example of fencing in SQL, using SQLite.
#[cfg(doctest)]
#[doc = include_str!("../../../rm-rwlock/src/fencing/sql_example.md")]
struct Sql;

/// The observability guide.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/observability.md")]
struct Observability;

/// The README.
#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct Readme;

/// The tutorial on locks in a Rust service.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/tutorial/rust-service.md")]
struct RustService;

/// The guide to using locks.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/using-locks.md")]
struct UsingLocks;

/// The recipes.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/recipes.md")]
struct Recipes;

/// The guide to deadlocks.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/deadlocks.md")]
struct Deadlocks;

/// The guide to objects and transactions.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/transactions.md")]
struct Transactions;

/// The guide to porting from other lock libraries.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/porting.md")]
struct Porting;
