//! Reads a snapshot of the database as chunks of rows, which make up a backup.
//!
//! Every table is copied by column name, so a backup stays readable when a later version adds
//! tables or columns.

use bytes::Bytes;
use prost::Message as _;
use rusqlite::Connection;
use rusqlite::types::{ToSqlOutput, ValueRef};

use super::{DatabaseFiles, part_of};

/// A chunk is complete once it has reached this many bytes. Rows are never split.
const CHUNK_BYTES: usize = 256 << 10;

/// Consecutive rows of one table. Backup files store this message, so its fields never change.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct TableRows {
    #[prost(string, tag = "1")]
    pub(super) table: String,
    #[prost(string, repeated, tag = "2")]
    pub(super) columns: Vec<String>,
    /// The cells of all rows, row by row.
    #[prost(message, repeated, tag = "3")]
    pub(super) cells: Vec<TableCell>,
}

/// One column value. At most one field is set. If no field is set, the value is `NULL`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct TableCell {
    #[prost(sint64, optional, tag = "1")]
    pub(super) integer: Option<i64>,
    #[prost(bytes = "vec", optional, tag = "2")]
    blob: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "3")]
    text: Option<Vec<u8>>,
    #[prost(double, optional, tag = "4")]
    real: Option<f64>,
}

impl From<ValueRef<'_>> for TableCell {
    fn from(value: ValueRef<'_>) -> Self {
        let mut cell = Self::default();
        match value {
            ValueRef::Null => {}
            ValueRef::Integer(integer) => cell.integer = Some(integer),
            ValueRef::Blob(blob) => cell.blob = Some(blob.into()),
            ValueRef::Text(text) => cell.text = Some(text.into()),
            ValueRef::Real(real) => cell.real = Some(real),
        }
        cell
    }
}

impl rusqlite::ToSql for TableCell {
    fn to_sql(&self) -> rusqlite::Result<ToSqlOutput<'_>> {
        let value = (self.integer.map(ValueRef::Integer))
            .or_else(|| self.blob.as_deref().map(ValueRef::Blob))
            .or_else(|| self.text.as_deref().map(ValueRef::Text))
            .or_else(|| self.real.map(ValueRef::Real));
        Ok(ToSqlOutput::Borrowed(value.unwrap_or(ValueRef::Null)))
    }
}

/// Quotes the name of a table or column for use in SQL.
pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// A consistent view of the database, backed by an open read transaction. The write-ahead log
/// cannot shrink while the snapshot exists.
pub(crate) struct DatabaseSnapshot {
    database: Connection,
    tables: Vec<String>,
}

impl DatabaseSnapshot {
    /// Opens a snapshot of all currently committed data.
    pub(crate) fn open(files: &DatabaseFiles) -> rusqlite::Result<Self> {
        let database = files.connect_reader()?;
        database.execute_batch("BEGIN")?;
        let sql =
            "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT GLOB 'sqlite_*'";
        let mut names = database.prepare(sql)?;
        let tables = names.query_map([], |row| row.get(0))?;
        let tables = tables.collect::<rusqlite::Result<_>>()?;
        drop(names);
        Ok(Self { database, tables })
    }

    /// Returns the number of objects.
    pub(crate) fn count(&self) -> rusqlite::Result<u64> {
        let sql = "SELECT count(*) FROM objects WHERE value IS NOT NULL";
        self.database.query_row(sql, [], |row| row.get(0))
    }

    /// Returns the keys of the first `limit` objects.
    pub(crate) fn keys(&self, limit: u32) -> rusqlite::Result<Vec<Vec<u8>>> {
        let sql = "SELECT key FROM objects WHERE value IS NOT NULL ORDER BY key LIMIT ?";
        let mut keys = self.database.prepare(sql)?;
        keys.query_map([limit], |row| row.get(0))?.collect()
    }

    /// Passes all rows to `emit`, in chunks. Before a chunk is emitted, `authorize` is called with
    /// the key of each object in that chunk.
    pub(crate) fn dump<E: From<rusqlite::Error>>(
        &self,
        authorize: impl Fn(&[u8]) -> Result<(), E>,
        mut emit: impl FnMut(Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        for table in &self.tables {
            let sql = format!("SELECT * FROM {}", quoted(table));
            let mut statement = self.database.prepare(&sql)?;
            let columns = statement.column_names().into_iter().map(String::from);
            let mut chunk = TableRows {
                table: table.clone(),
                columns: columns.collect(),
                cells: Vec::new(),
            };
            let (mut rows, mut bytes) = (statement.query([])?, 0);
            while let Some(row) = rows.next()? {
                for key in keys_in(table, row)? {
                    authorize(&key)?;
                }
                for column in 0..chunk.columns.len() {
                    let cell = TableCell::from(row.get_ref(column)?);
                    bytes += cell.encoded_len() + 2;
                    chunk.cells.push(cell);
                }
                if bytes >= CHUNK_BYTES {
                    emit(chunk.encode_to_vec().into())?;
                    chunk.cells.clear();
                    bytes = 0;
                }
            }
            if bytes > 0 {
                emit(chunk.encode_to_vec().into())?;
            }
        }
        Ok(())
    }
}

/// Returns the keys of all objects that have data in `row`. This includes objects with uncommitted
/// changes in a prepared transaction.
fn keys_in(table: &str, row: &rusqlite::Row<'_>) -> rusqlite::Result<Vec<Vec<u8>>> {
    let blob = |column: &str| row.get::<_, Option<Vec<u8>>>(column);
    Ok(match table {
        "objects" => blob("key")?.into_iter().collect(),
        "parts" => {
            let part = blob("part")?.map(|part| part_of(&part)).transpose()?;
            let steps = part.iter().flat_map(|part| &part.steps);
            steps.map(|step| step.key.as_bytes().to_vec()).collect()
        }
        _ => Vec::new(),
    })
}
