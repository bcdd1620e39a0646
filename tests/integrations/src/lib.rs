//! Compiles and runs the documentation examples that depend on third-party crates.

/// The example of the `tower` layer in an `axum` router.
#[cfg(doctest)]
#[doc = include_str!("../../../rm-net/node/src/tower_example.md")]
struct Tower;

/// The example of fencing in SQL, using SQLite.
#[cfg(doctest)]
#[doc = include_str!("../../../rm-rwlock/src/fencing/sql_example.md")]
struct Sql;

/// The example of fencing path locks in SQL, using SQLite.
#[cfg(doctest)]
#[doc = include_str!("../../../rm-rwlock/src/fencing/sql/path_example.md")]
struct SqlPaths;

/// The observability guide.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/observability.md")]
struct Observability;
