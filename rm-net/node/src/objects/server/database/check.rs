//! The conditions under which a server refuses its database. The start checks them, and
//! `--check-config` checks them without changing the database.

use std::fs;
use std::path::{Path, PathBuf};

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use rusqlite::ffi::{SQLITE_CANTOPEN, SQLITE_CORRUPT};
use rusqlite::types::FromSql;
use rusqlite::{Connection, OpenFlags, OptionalExtension as _};

use super::files::NEEDS_LOG;
use super::{FILE, FORMAT, failure};

/// The name under which a server opens its database.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerName<'a> {
    pub(crate) name: &'a str,
    /// Whether the name defaulted to the host name, which may change when a container restarts.
    pub(crate) is_default: bool,
    /// The previous name, if the operator has renamed the server.
    pub(crate) renamed_from: Option<&'a str>,
}

/// Reads an entry of the `meta` table.
pub(super) fn meta<T: FromSql>(database: &Connection, name: &str) -> rusqlite::Result<Option<T>> {
    let mut statement = database.prepare_cached("SELECT value FROM meta WHERE name = ?")?;
    statement.query_row([name], |row| row.get(0)).optional()
}

/// Fails if the database has a later format, or if it needs a write-ahead log that is missing.
pub(super) fn check_usable(database: &Connection, has_log: bool) -> rusqlite::Result<()> {
    if let Some(later) = meta::<i64>(database, "format")?.filter(|format| *format > FORMAT) {
        let text = format!(
            "it has format {later}, which belongs to a later version of rmd: start that version \
             instead"
        );
        return Err(failure(SQLITE_CANTOPEN, text));
    }
    let marker = meta::<i64>(database, NEEDS_LOG)?;
    if !has_log && marker.is_some() && marker == meta(database, "run")? {
        let text = "its write-ahead log objects.db-wal is missing, so it may lack recent \
                    transactions (it was copied while in use, or the log was deleted)";
        return Err(failure(SQLITE_CORRUPT, text));
    }
    Ok(())
}

/// Returns the name of the database's owner if the database belongs to a different server.
/// Returns `None` if `server` owns the database or is the renamed owner.
pub(super) fn other_owner(
    database: &Connection,
    server: ServerName<'_>,
) -> rusqlite::Result<Option<String>> {
    let follows_host = server.is_default && meta(database, "node_is_default")? == Some(true);
    Ok(meta::<String>(database, "node")?.filter(|owner| {
        owner != server.name && !follows_host && server.renamed_from != Some(owner)
    }))
}

/// Runs [`check_usable`] and [`other_owner`] on the database in `dir`, if there is one.
pub(crate) fn inspect(dir: &Path, server: ServerName<'_>) -> rusqlite::Result<Option<String>> {
    let path = dir.join(FILE);
    if !path.exists() {
        return Ok(None);
    }
    let has_log = log_path(&path).exists();
    let database = open_read_only(&path)?;
    // A server that stopped during its first start can leave a database without tables.
    if !database.table_exists(None, "meta")? {
        return Ok(None);
    }
    check_usable(&database, has_log)?;
    other_owner(&database, server)
}

/// Opens a database for reading. Avoids creating a write-ahead log, because a new log would hide
/// the fact that the original log is missing.
pub(super) fn open_read_only(path: &Path) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY;
    if log_path(path).exists() {
        return Connection::open_with_flags(path, flags);
    }
    let escaped = percent_encode(path.as_os_str().as_encoded_bytes(), NON_ALPHANUMERIC);
    let uri = format!("file:{escaped}?immutable=1");
    Connection::open_with_flags(uri, flags | OpenFlags::SQLITE_OPEN_URI)
}

/// Returns the path of a database's write-ahead log, which is next to the target of any link.
fn log_path(database: &Path) -> PathBuf {
    let target = fs::canonicalize(database).unwrap_or_else(|_| database.into());
    let mut path = target.into_os_string();
    path.push("-wal");
    path.into()
}
