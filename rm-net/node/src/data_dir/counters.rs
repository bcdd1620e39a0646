//! The list of counter names in the data directory.
//!
//! Counters are kept in memory, so a crash loses their values. A server syncs a counter's name to
//! this list before it first lends the counter. After a crash, an unlisted counter is therefore
//! known to be new. The list is a text file, and each change appends a line with a checksum:
//!
//! ```text
//! counters 1 1835 1798441200000000000    format, inode and creation time of the file
//! + 6a6f6273 5d1c08a3                    the counter `jobs` may have a value
//! - 6a6f6273 0b7e9f42                    the counter was deleted or never written
//! ```
//!
//! The list is valid only while `state.json` marks it as complete.
//!
//! A list from a backup may lack names. A restored file that replaces the list does not match its
//! first line. The file is named `counters-N`, and `N` rises with each change, so a restored file
//! cannot overwrite a newer list either. A directory with two lists has no valid one.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use rm_core::handover::history::MissingValues;
use rm_core::id::{ResourceKey, TypeId};
use rm_protocol::cluster::SavedLedgers;
use xxhash_rust::xxh3::xxh3_64;

use crate::sys::durable::{create_private, publish, staged};
use crate::sys::inode::created;
use crate::sys::os::file::inode;

/// The resource type of counters, whose crate is optional.
pub(crate) const COUNTER_TYPE: TypeId = TypeId(8);
#[cfg(feature = "dlm")]
const _: () =
    assert!(COUNTER_TYPE.0 == <rm_dlm::CounterType as rm_core::resource::ResourceType>::ID.0);

const PREFIX: &str = "counters-";

/// Maximum number of names that a starting server takes over. A longer list counts as incomplete.
const NAMES_MAX: usize = 1 << 24;

/// The file is rewritten once it has at least this many lines, and at least four lines per name.
const LINES_MIN: usize = 1_024;

/// A change to the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NameChange {
    Add(ResourceKey),
    Remove(ResourceKey),
}

/// The list of counter names and the file that stores it.
#[derive(Debug)]
pub(super) struct CounterList {
    dir: PathBuf,
    /// The number in the file's name.
    version: u64,
    names: BTreeSet<ResourceKey>,
    /// The file, if it is synced and matches `names`.
    file: Option<File>,
    lines: usize,
}

impl CounterList {
    /// Reads the names in the directory `dir`. Returns `None` unless the list is known to be intact.
    pub(super) fn read(dir: &Path) -> Option<BTreeSet<ResourceKey>> {
        let [version] = versions(dir).ok()?[..] else {
            return None;
        };
        let path = path_of(dir, version);
        let (bytes, header) = (fs::read(&path).ok()?, header(&fs::metadata(&path).ok()?));
        let mut names = BTreeSet::new();
        let lines = bytes.strip_prefix(header.as_bytes())?;
        // Ignore an unterminated line. Its sync never completed, so the server did not act on it.
        let lines = lines.split_inclusive(|&byte| byte == b'\n');
        for text in lines.filter(|line| line.ends_with(b"\n")) {
            match parse(str::from_utf8(text).ok()?)? {
                NameChange::Add(name) => names.insert(name),
                NameChange::Remove(name) => names.remove(&name),
            };
        }
        (names.len() <= NAMES_MAX).then_some(names)
    }

    /// Returns the names of the counters in `saved`, unless a counter may be missing from it.
    pub(super) fn of_ledgers(saved: &SavedLedgers) -> Option<BTreeSet<ResourceKey>> {
        let is_complete = match &saved.missing {
            MissingValues::Doubted(types) => !types.contains(&COUNTER_TYPE),
            MissingValues::AllDoubted | MissingValues::MayBeLent => false,
        };
        let counters = (saved.books.iter()).filter(|it| it.type_id == COUNTER_TYPE);
        is_complete.then(|| counters.map(|it| it.key.clone()).collect())
    }

    /// Writes and syncs a new list. An existing file is never reused, because its last lines may not
    /// have been synced.
    pub(super) fn create(dir: &Path, names: BTreeSet<ResourceKey>) -> io::Result<Self> {
        let mut versions = versions(dir)?;
        let version = versions.pop().unwrap_or(0);
        for stale in versions {
            fs::remove_file(path_of(dir, stale))?;
        }
        let mut list = Self {
            dir: dir.into(),
            version,
            names,
            file: None,
            lines: 0,
        };
        list.rewrite().map(|()| list)
    }

    pub(super) const fn names(&self) -> &BTreeSet<ResourceKey> {
        &self.names
    }

    /// Applies and syncs `changes`. After an error, the next successful call also syncs them.
    pub(super) fn apply(&mut self, changes: &[NameChange]) -> io::Result<()> {
        for change in changes {
            match change {
                NameChange::Add(name) => self.names.insert(name.clone()),
                NameChange::Remove(name) => self.names.remove(name),
            };
        }

        // Take the file before writing, so that an error forces a rewrite. The next append could
        // otherwise follow a partial line.
        self.lines += changes.len();
        let is_short = self.lines < LINES_MIN.max(4 * self.names.len());
        match self.file.take().filter(|_| is_short) {
            Some(mut file) => {
                file.write_all(changes.iter().map(line).collect::<String>().as_bytes())?;
                file.sync_data()?;
                self.file = Some(file);
            }
            None => self.rewrite()?,
        }

        // The list is valid under either name, so the rename needs no sync.
        let version = self.version.wrapping_add(1);
        fs::rename(self.path(), path_of(&self.dir, version)).inspect_err(|_| self.file = None)?;
        self.version = version;
        Ok(())
    }

    fn rewrite(&mut self) -> io::Result<()> {
        let mut file = create_private(&staged(&self.path()))?;
        let mut text = header(&file.metadata()?);
        text.extend((self.names.iter()).map(|name| line(&NameChange::Add(name.clone()))));
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        publish(&self.path())?;
        (self.file, self.lines) = (Some(file), self.names.len());
        Ok(())
    }

    fn path(&self) -> PathBuf {
        path_of(&self.dir, self.version)
    }
}

fn path_of(dir: &Path, version: u64) -> PathBuf {
    dir.join(format!("{PREFIX}{version}"))
}

/// Returns the versions of all lists in `dir`, in ascending order.
fn versions(dir: &Path) -> io::Result<Vec<u64>> {
    let mut versions = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(PREFIX));
        versions.extend(number.and_then(|number| number.parse::<u64>().ok()));
    }
    versions.sort_unstable();
    Ok(versions)
}

/// Returns the first line of the list that is stored in `file`.
fn header(file: &fs::Metadata) -> String {
    let created = created(file).unwrap_or_default().as_nanos();
    format!("counters 1 {} {created}\n", inode(file).number)
}

fn line(change: &NameChange) -> String {
    let (mut line, name) = match change {
        NameChange::Add(name) => ("+ ".to_owned(), name),
        NameChange::Remove(name) => ("- ".to_owned(), name),
    };
    for byte in name.as_bytes() {
        // Writing to a `String` cannot fail.
        let _ = write!(line, "{byte:02x}");
    }
    let checksum = xxh3_64(line.as_bytes()) >> 32;
    format!("{line} {checksum:08x}\n")
}

fn parse(text: &str) -> Option<NameChange> {
    let digits = text.split(' ').nth(1)?;
    let byte = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let name: Option<Vec<u8>> = (0..digits.len()).step_by(2).map(byte).collect();
    let name = ResourceKey::new(&name?).ok()?;
    let change = if text.starts_with('+') {
        NameChange::Add(name)
    } else {
        NameChange::Remove(name)
    };
    (line(&change) == text).then_some(change)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> ResourceKey {
        ResourceKey::new(text.as_bytes()).expect("a name")
    }

    fn list_with_jobs(dir: &Path) -> CounterList {
        CounterList::create(dir, [name("jobs")].into()).expect("written")
    }

    #[test]
    fn next_process_reads_the_names_that_were_not_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        let odd = ResourceKey::new(b"a b\n\xff").expect("a name");
        let changes = [
            NameChange::Add(odd.clone()),
            NameChange::Remove(name("jobs")),
        ];
        list_with_jobs(dir.path()).apply(&changes).expect("written");
        assert_eq!(CounterList::read(dir.path()), Some([odd].into()));
    }

    #[test]
    fn torn_last_line_is_ignored() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut file = list_with_jobs(dir.path()).file.expect("open");
        file.write_all(b"+ 6a\0\0\xff").expect("written");
        assert_eq!(CounterList::read(dir.path()), Some([name("jobs")].into()));
    }

    #[test]
    fn changed_name_invalidates_the_list() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = list_with_jobs(dir.path()).path();
        let text = fs::read_to_string(&path).expect("readable");
        fs::write(&path, text.replace("6a6f", "6a6e")).expect("written");
        assert_eq!(CounterList::read(dir.path()), None);
    }

    #[test]
    fn older_list_that_is_copied_into_the_directory_invalidates_the_list() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut list = list_with_jobs(dir.path());
        let (path, backup) = (list.path(), fs::read(list.path()).expect("readable"));
        list.apply(&[NameChange::Add(name("a"))]).expect("written");
        fs::write(path, backup).expect("written");
        assert_eq!(CounterList::read(dir.path()), None);
    }

    #[test]
    fn copy_that_replaces_the_list_is_invalid() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = list_with_jobs(dir.path()).path();
        fs::copy(&path, staged(&path)).expect("copied");
        publish(&path).expect("renamed");
        assert_eq!(CounterList::read(dir.path()), None);
    }

    #[test]
    fn names_of_a_failed_write_are_synced_by_the_next_one() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut list = list_with_jobs(dir.path());
        list.file = Some(File::open(list.path()).expect("read-only"));
        fs::create_dir(staged(&list.path())).expect("created");
        assert!(list.apply(&[NameChange::Add(name("a"))]).is_err());
        assert!(list.apply(&[]).is_err());
        fs::remove_dir(staged(&list.path())).expect("removed");
        list.apply(&[]).expect("written");
        let names = [name("a"), name("jobs")];
        assert_eq!(CounterList::read(dir.path()), Some(names.into()));
    }

    #[test]
    fn short_lived_counters_do_not_grow_the_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut list = list_with_jobs(dir.path());
        let pair = [NameChange::Add(name("a")), NameChange::Remove(name("a"))];
        let changes: Vec<_> = pair.iter().cycle().take(LINES_MIN).cloned().collect();
        list.apply(&changes).expect("written");
        let text = fs::read_to_string(list.path()).expect("readable");
        assert_eq!(text.lines().count(), 2);
    }
}
