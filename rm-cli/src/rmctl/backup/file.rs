//! The format of a backup file.
//!
//! A file consists of [`MAGIC`] followed by records. Each record is a four-byte big-endian length
//! and a protobuf message. The records are one [`BackupManifest`], any number of [`BackupRecord`]s,
//! and an empty record. The last 16 bytes are the XXH3 checksum of all preceding bytes, which
//! detects truncation and corruption.

use std::io::{self, Write};

use bytes::Bytes;
use prost::Message;
use xxhash_rust::xxh3::Xxh3;

/// The signature at the start of a backup file, including the format version.
pub(super) const MAGIC: &[u8; 16] = b"rmctl backup v1\n";

/// The first record of a backup, which lists the servers that it contains.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct BackupManifest {
    /// The time of the backup, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub(super) taken_ms: u64,
    #[prost(message, repeated, tag = "2")]
    pub(super) servers: Vec<BackedUpServer>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct BackedUpServer {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    /// The unique ID of the server's object database.
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) home: Bytes,
}

/// One chunk of a server's database.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct BackupRecord {
    /// The server's index in the manifest.
    #[prost(uint32, tag = "1")]
    pub(super) server: u32,
    /// The encoded rows. Never empty.
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) rows: Bytes,
}

/// Writes a backup file.
pub(super) struct BackupWriter<W> {
    file: W,
    checksum: Xxh3,
}

impl<W: Write> BackupWriter<W> {
    pub(super) fn new(file: W, manifest: &BackupManifest) -> io::Result<Self> {
        let checksum = Xxh3::new();
        let mut writer = Self { file, checksum };
        writer.write(MAGIC)?;
        writer.append(manifest)?;
        Ok(writer)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum.update(bytes);
        self.file.write_all(bytes)
    }

    pub(super) fn append(&mut self, record: &impl Message) -> io::Result<()> {
        let bytes = record.encode_to_vec();
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        self.write(&length.to_be_bytes())?;
        self.write(&bytes)
    }

    /// Marks the file as complete.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.append(&())?;
        let checksum = self.checksum.digest128();
        self.file.write_all(&checksum.to_be_bytes())
    }
}

/// Reads a backup file, after its [`MAGIC`].
#[cfg(feature = "objects")]
pub(super) struct BackupReader<R> {
    file: R,
    checksum: Xxh3,
}

#[cfg(feature = "objects")]
impl<R: io::Read> BackupReader<R> {
    /// Maximum size of a record. A chunk has at most about 1 MiB.
    const RECORD_BYTES_MAX: u32 = 16 << 20;

    pub(super) fn new(file: R) -> Self {
        let mut checksum = Xxh3::new();
        checksum.update(MAGIC);
        Self { file, checksum }
    }

    fn fill(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        match self.file.read_exact(bytes) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(damaged()),
            result => result.inspect(|()| self.checksum.update(bytes)),
        }
    }

    /// Returns the next record, or `None` after the last record if the checksum matches.
    pub(super) fn next<M: Message + Default>(&mut self) -> io::Result<Option<M>> {
        let mut length = [0; 4];
        self.fill(&mut length)?;
        let length = u32::from_be_bytes(length);
        if length == 0 {
            let (expected, mut found) = (self.checksum.digest128(), [0; 16]);
            self.fill(&mut found)?;
            let is_intact = u128::from_be_bytes(found) == expected;
            return is_intact.then_some(None).ok_or_else(damaged);
        }
        if length > Self::RECORD_BYTES_MAX {
            return Err(damaged());
        }
        let mut bytes = vec![0; length as usize];
        self.fill(&mut bytes)?;
        let record = M::decode(Bytes::from(bytes)).map_err(|_| damaged())?;
        Ok(Some(record))
    }
}

#[cfg(feature = "objects")]
pub(super) fn damaged() -> io::Error {
    io::Error::other("the backup is incomplete or damaged")
}
