//! The SQL statements that apply [`PathMarks`](crate::fencing::path::PathMarks).
//!
//! Each of a path's two marks has its own row. An access raises one of the two rows, and a write
//! also checks the other under a shared row lock. A mark that is high enough is not updated, so on
//! PostgreSQL the writers of unrelated paths share the rows of their ancestors. The steps lock the
//! rows from the root down, and `mark` before `below`, so transactions with one guard each cannot
//! deadlock on them.

use super::{BindError, signed};
use crate::fencing::path::{PathFence, require_writer};

/// The statements for path locks in one SQL dialect. They use the table `rm_path_fence`, whose rows
/// you must never delete.
///
/// Run the steps in order, at the start of a transaction. On PostgreSQL, writers of unrelated paths
/// wait for each other only while one of them raises the mark of a common ancestor. On MySQL and
/// SQLite, the transactions run one at a time.
///
/// Use the isolation level `READ COMMITTED`. At a stronger level, PostgreSQL's snapshot could miss a
/// write for which a step has waited, so a step that would raise a mark fails. If you need such a
/// level, first commit [`raise_for_load`](Self::raise_for_load) at `READ COMMITTED`.
///
/// # Examples
///
#[cfg_attr(not(doctest), doc = include_str!("path_example.md"))]
#[derive(Clone, Copy, Debug)]
pub struct PathStatements {
    /// Creates the table `rm_path_fence` if it does not exist. It has no parameters.
    pub create_table: &'static str,
    /// Creates both rows of a path with the given value, unless they exist.
    register: &'static str,
    mark: RowStatements,
    below: RowStatements,
}

/// The statements for one of the two rows of a path.
#[derive(Clone, Copy, Debug)]
struct RowStatements {
    /// Raises the row to the token.
    raise: &'static str,
    /// Counts and locks the row, unless it exceeds the token.
    check: &'static str,
}

/// A statement with its two parameters, which are `path` and `token` in every dialect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PathStep<'a> {
    /// The statement. On PostgreSQL it can be a `SELECT`, whose result is only counted.
    pub sql: &'static str,
    /// The first parameter.
    pub path: &'a [u8],
    /// The second parameter.
    pub token: i64,
    /// Whether the statement must count one row. If it counts none, the guard is stale, and you
    /// must roll back.
    pub is_check: bool,
}

impl PathStatements {
    /// Returns the steps that check a write guard's tokens and raise the marks.
    ///
    /// # Errors
    ///
    /// Returns [`BindError::Refused`] for a read guard, and [`BindError::TooLarge`] if a token does
    /// not fit in an `i64`.
    pub fn admit_write<'a>(&self, fences: &'a [PathFence]) -> Result<Vec<PathStep<'a>>, BindError> {
        let mut steps = Vec::new();
        for fence in fences {
            require_writer(fence).map_err(BindError::Refused)?;
            let [register, raise] = self.raise(fence)?;
            let check = |row: RowStatements| PathStep {
                sql: row.check,
                is_check: true,
                ..raise
            };

            if fence.is_ancestor {
                steps.extend([register, check(self.mark), raise]);
            } else {
                steps.extend([register, raise, check(self.mark), check(self.below)]);
            }
        }
        Ok(steps)
    }

    /// Returns the steps that raise the marks before a read that feeds a write or a cache. None of
    /// them is a check. Commit them before you use the data.
    ///
    /// # Errors
    ///
    /// Returns [`BindError::TooLarge`] if a token does not fit in an `i64`.
    pub fn raise_for_load<'a>(
        &self,
        fences: &'a [PathFence],
    ) -> Result<Vec<PathStep<'a>>, BindError> {
        let mut steps = Vec::new();
        for fence in fences {
            steps.extend(self.raise(fence)?);
        }
        Ok(steps)
    }

    /// Returns the steps that create the rows of one level, and raise the row of `fence`.
    fn raise<'a>(&self, fence: &'a PathFence) -> Result<[PathStep<'a>; 2], BindError> {
        let step = |sql, token| PathStep {
            sql,
            path: &fence.path,
            token,
            is_check: false,
        };
        let row = if fence.is_ancestor {
            self.below
        } else {
            self.mark
        };
        Ok([
            step(self.register, 0),
            step(row.raise, signed(fence.token)?),
        ])
    }
}

pub(super) const SQLITE: PathStatements = PathStatements {
    create_table: "CREATE TABLE IF NOT EXISTS rm_path_fence (
        path BLOB NOT NULL,
        kind TEXT NOT NULL,
        token INTEGER NOT NULL,
        PRIMARY KEY (path, kind)
    ) STRICT, WITHOUT ROWID",
    register: "INSERT INTO rm_path_fence (path, kind, token)
        VALUES (?1, 'mark', ?2), (?1, 'below', ?2) ON CONFLICT DO NOTHING",
    mark: RowStatements {
        raise: "UPDATE rm_path_fence SET token = ?2
            WHERE path = ?1 AND kind = 'mark' AND token < ?2",
        check: "UPDATE rm_path_fence SET token = token
            WHERE path = ?1 AND kind = 'mark' AND token <= ?2",
    },
    below: RowStatements {
        raise: "UPDATE rm_path_fence SET token = ?2
            WHERE path = ?1 AND kind = 'below' AND token < ?2",
        check: "UPDATE rm_path_fence SET token = token
            WHERE path = ?1 AND kind = 'below' AND token <= ?2",
    },
};

/// Returns the statement that raises the row `$kind`. Plain SQL cannot raise an error, so the
/// statement casts its message to a number.
macro_rules! postgres_raise {
    ($kind:literal) => {
        concat!(
            "UPDATE rm_path_fence SET token = CASE
                WHEN current_setting('transaction_isolation') LIKE 'read %' THEN $2
                ELSE ('raise the marks of a path at READ COMMITTED, not at '
                    || current_setting('transaction_isolation'))::BIGINT
            END WHERE path = $1 AND kind = '",
            $kind,
            "' AND token < $2"
        )
    };
}

pub(super) const POSTGRES: PathStatements = PathStatements {
    create_table: "CREATE TABLE IF NOT EXISTS rm_path_fence (
        path BYTEA NOT NULL,
        kind TEXT NOT NULL,
        token BIGINT NOT NULL,
        PRIMARY KEY (path, kind)
    )",
    register: "INSERT INTO rm_path_fence (path, kind, token)
        VALUES ($1, 'mark', $2), ($1, 'below', $2) ON CONFLICT DO NOTHING",
    mark: RowStatements {
        raise: postgres_raise!("mark"),
        check: "SELECT 1 FROM rm_path_fence
            WHERE path = $1 AND kind = 'mark' AND token <= $2 FOR SHARE",
    },
    below: RowStatements {
        raise: postgres_raise!("below"),
        check: "SELECT 1 FROM rm_path_fence
            WHERE path = $1 AND kind = 'below' AND token <= $2 FOR SHARE",
    },
};

// MySQL counts only changed rows, so a check increments the column `checks`.
pub(super) const MYSQL: PathStatements = PathStatements {
    create_table: "CREATE TABLE IF NOT EXISTS rm_path_fence (
        path VARBINARY(255) NOT NULL,
        kind VARCHAR(5) NOT NULL,
        token BIGINT NOT NULL,
        checks BIGINT NOT NULL DEFAULT 0,
        PRIMARY KEY (path, kind)
    ) ENGINE = InnoDB",
    register: "INSERT INTO rm_path_fence (path, kind, token)
        SELECT ?, name, ? FROM (SELECT 'mark' AS name UNION ALL SELECT 'below') AS kinds
        ON DUPLICATE KEY UPDATE token = token",
    mark: RowStatements {
        raise: "INSERT INTO rm_path_fence (path, kind, token)
            SELECT name, 'mark', raised
            FROM (SELECT CAST(? AS BINARY) AS name, CAST(? AS SIGNED) AS raised) AS given
            ON DUPLICATE KEY UPDATE token = GREATEST(token, raised)",
        check: "UPDATE rm_path_fence SET checks = checks + 1
            WHERE path = ? AND kind = 'mark' AND token <= ?",
    },
    below: RowStatements {
        raise: "INSERT INTO rm_path_fence (path, kind, token)
            SELECT name, 'below', raised
            FROM (SELECT CAST(? AS BINARY) AS name, CAST(? AS SIGNED) AS raised) AS given
            ON DUPLICATE KEY UPDATE token = GREATEST(token, raised)",
        check: "UPDATE rm_path_fence SET checks = checks + 1
            WHERE path = ? AND kind = 'below' AND token <= ?",
    },
};
