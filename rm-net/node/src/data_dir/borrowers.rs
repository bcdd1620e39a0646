//! The list of borrowers in the data directory. It identifies the client processes that may hold
//! loans from this server.
//!
//! After a restart, the server reads the list and waits only until these borrowers have reported
//! their loans (see [`Borrowers`]). The list is a text file, and each change appends a line:
//!
//! ```text
//! borrowers 1 3651234 0b1e…              format, server epoch, boot ID of the machine
//! + 9f86d081884c7d65 1b4f0e9851971998    an incarnation opened its first session
//! - 9f86d081884c7d65 1b4f0e9851971998    the incarnation no longer holds any loans
//! ```
//!
//! The list is not synced, so it survives a process crash but not a reboot. It is valid only if the
//! immediately preceding process created it during the current boot. Without a valid list, the next
//! process waits a full lease.
//!
//! A file system that fails and is mounted again can also lose lines. The file therefore has a
//! [mark](os::file::mark_in_memory) that lasts only while the kernel has it in memory. The mount's
//! ID would not do, because it changes with each restart of a service or container.
//!
//! If the list cannot be written, the file is removed or emptied. If that fails too, the next
//! process might trust the outdated list, so no new borrower is admitted until one of these
//! operations succeeds.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use rm_core::id::{Boot, Incarnation, NodeId};
use rm_protocol::cluster::Borrowers;

use super::borrower_names::BorrowerNames;
use crate::sys::durable::{create_private, found, staged};
use crate::sys::os;

const LOG_TARGET: &str = "rm_net::store::borrowers";

const LIST: &str = "borrowers";

/// The file is rewritten once it has at least this many lines, and at least four lines per current
/// borrower.
const LINES_MIN: usize = 1_024;

/// The list of borrowers and the file that stores it.
#[derive(Debug)]
pub(super) struct BorrowerList {
    dir: PathBuf,
    /// The boot ID of the machine, if the operating system provides one.
    machine: Option<String>,
    epoch: u32,
    borrowers: Borrowers,
    pub(super) names: BorrowerNames,
    file: ListFile,
    lines: usize,
}

/// The state of the list on disk.
#[derive(Debug)]
enum ListFile {
    /// The file is complete and open for appending.
    Open(File),
    /// There is no file, or an empty one.
    Absent,
    /// An outdated file may exist, and attempts to update or remove it have failed.
    Stale,
}

impl BorrowerList {
    /// Reads the list that was written by the server process that ran in `epoch`. Returns `None`
    /// unless the list is known to be complete.
    pub(super) fn read(
        dir: &Path,
        machine: Option<&str>,
        epoch: u32,
    ) -> Option<BTreeSet<Incarnation>> {
        let mut file = File::open(dir.join(LIST)).ok()?;
        // The kernel may have dropped lines that it failed to write to disk. Syncing reports any
        // such failure.
        file.sync_data().ok()?;
        let mut text = String::new();
        file.read_to_string(&mut text).ok()?;

        let mut lines = text.split_inclusive('\n');
        (lines.next()? == head(epoch, machine?)).then_some(())?;

        let mut listed = BTreeSet::new();
        // Ignore an unterminated line. Its write never completed, so the server did not act on it.
        for line in lines.filter_map(|line| line.strip_suffix('\n')) {
            let (change, incarnation) = line.split_once(' ')?;
            let (node, boot) = incarnation.split_once(' ')?;
            let number = |text| u64::from_str_radix(text, 16).ok();
            let incarnation = Incarnation {
                node: NodeId(number(node)?),
                boot: Boot(number(boot)?),
            };
            match change {
                "+" => listed.insert(incarnation),
                "-" => listed.remove(&incarnation),
                _ => return None,
            };
        }

        Some(listed)
    }

    /// Returns `true` unless the kernel may have lost lines of a list that was marked. Call this
    /// after reading the list.
    pub(super) fn has_stayed_in_memory(dir: &Path) -> bool {
        File::open(dir.join(LIST)).is_ok_and(|file| !os::file::lacks_memory_mark(&file))
    }

    /// Creates the list for a newly started server.
    pub(super) fn begin(
        dir: &Path,
        machine: Option<String>,
        epoch: u32,
        former: Option<BTreeSet<Incarnation>>,
    ) -> Self {
        let mut list = Self {
            dir: dir.into(),
            machine,
            epoch,
            names: BorrowerNames::open(dir, former.as_ref().unwrap_or(&BTreeSet::new())),
            borrowers: Borrowers::after(former),
            file: ListFile::Stale,
            lines: 0,
        };
        list.refresh();
        list
    }

    /// Returns `true` if no client may hold a loan.
    pub(super) fn is_empty(&self) -> bool {
        self.borrowers.is_empty()
    }

    /// Records that the server has entered `epoch`.
    pub(super) fn on_epoch(&mut self, epoch: u32) {
        self.epoch = epoch;
        self.refresh();
    }

    /// Records the start of a session with `incarnation`. If this fails, the list may lack
    /// `incarnation`, so nothing may be lent over that session.
    pub(super) fn add(&mut self, incarnation: Incarnation) -> io::Result<()> {
        if !self.borrowers.add(incarnation) {
            return Ok(());
        }
        // After an error the session does not begin. Forget the borrower, so that its next session
        // tries to add it to the list again.
        self.append('+', incarnation).inspect_err(|_| {
            self.borrowers.remove(incarnation);
        })
    }

    /// Records the name of a borrower that was added.
    pub(super) fn add_name(&mut self, name: &str) {
        self.names.add(name, || self.borrowers.list());
    }

    /// Records that a session with `incarnation` has ended and that its loans have been returned.
    pub(super) fn remove(&mut self, incarnation: Incarnation) {
        if self.borrowers.remove(incarnation) {
            // A stale entry is safe. It only makes the next process wait longer than necessary.
            let _ = self.append('-', incarnation);
        }
    }

    /// Records that the client `incarnation` has reported all of the loans that it still holds from
    /// the previous server process.
    pub(super) fn on_claims_said(&mut self, incarnation: Incarnation) {
        self.borrowers.on_claims_said(incarnation);
    }

    /// Records that the grace period has ended, so no client holds a loan from the previous
    /// process.
    pub(super) fn on_grace_over(&mut self) {
        let is_missing = !matches!(self.file, ListFile::Open(_)) && self.machine.is_some();
        if self.borrowers.on_grace_over() || is_missing {
            self.refresh();
        }
    }

    /// Appends a change to the file. On success, the disk holds either a list that includes the
    /// change or no list at all.
    fn append(&mut self, change: char, incarnation: Incarnation) -> io::Result<()> {
        let file = match &mut self.file {
            ListFile::Open(file) => file,
            ListFile::Absent => return Ok(()),
            ListFile::Stale => return self.rewrite(),
        };
        self.lines += 1;
        let is_written = file.write_all(line(change, incarnation).as_bytes()).is_ok();
        let entries = || self.borrowers.list().map_or(0, |list| list.len());
        if !is_written || (self.lines >= LINES_MIN && self.lines >= 4 * entries()) {
            return self.rewrite();
        }
        Ok(())
    }

    /// Rewrites the file and only logs a failure. Used when no new session depends on the write.
    fn refresh(&mut self) {
        let was_stale = matches!(self.file, ListFile::Stale);
        if let Err(error) = self.rewrite()
            && !was_stale
        {
            tracing::warn!(target: LOG_TARGET, %error, "cannot remove the list of borrowers");
        }
    }

    /// Replaces the file with a complete list, or else removes or empties it.
    fn rewrite(&mut self) -> io::Result<()> {
        self.file = ListFile::Stale;
        if let (Some(list), Some(machine)) = (self.borrowers.list(), &self.machine) {
            let mut text = head(self.epoch, machine);
            text.extend(list.iter().map(|&incarnation| line('+', incarnation)));
            if let Ok(file) = self.replace(&text) {
                self.lines = list.len();
                self.file = ListFile::Open(file);
                return Ok(());
            }
        }
        let path = self.dir.join(LIST);
        if found(fs::remove_file(&path)).is_err() {
            // Truncation needs neither free space nor permission to change the directory.
            OpenOptions::new().write(true).open(path)?.set_len(0)?;
        }
        self.file = ListFile::Absent;
        Ok(())
    }

    fn replace(&self, text: &str) -> io::Result<File> {
        let path = self.dir.join(LIST);
        let fresh = staged(&path);
        create_private(&fresh)?.write_all(text.as_bytes())?;
        let file = OpenOptions::new().append(true).open(&fresh)?;
        os::file::mark_in_memory(&file);
        fs::rename(&fresh, path)?;
        Ok(file)
    }
}

fn head(epoch: u32, machine: &str) -> String {
    format!("borrowers 1 {epoch} {machine}\n")
}

fn line(change: char, incarnation: Incarnation) -> String {
    let mut line = String::with_capacity(36);
    let Incarnation { node, boot } = incarnation;
    // Writing to a `String` cannot fail.
    let _ = writeln!(line, "{change} {:016x} {:016x}", node.0, boot.0);
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: &str = "a-boot";

    fn incarnation(boot: u64) -> Incarnation {
        Incarnation {
            node: NodeId::of_name(b"web-1"),
            boot: Boot(boot),
        }
    }

    fn begin(dir: &Path, epoch: u32, former: Option<BTreeSet<Incarnation>>) -> BorrowerList {
        BorrowerList::begin(dir, Some(MACHINE.into()), epoch, former)
    }

    fn read(dir: &Path, epoch: u32) -> Option<Vec<Incarnation>> {
        BorrowerList::read(dir, Some(MACHINE), epoch).map(Vec::from_iter)
    }

    #[test]
    fn next_process_reads_borrowers_with_open_sessions() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut list = begin(dir.path(), 7, Some(BTreeSet::new()));
        for boot in 1..=3 {
            list.add(incarnation(boot)).expect("written");
        }
        list.remove(incarnation(2));
        assert_eq!(
            read(dir.path(), 7),
            Some(vec![incarnation(1), incarnation(3)])
        );
    }

    #[test]
    fn list_is_valid_only_for_previous_epoch_and_same_boot() {
        let dir = tempfile::tempdir().expect("a directory");
        drop(begin(dir.path(), 7, Some(BTreeSet::new())));
        assert_eq!(read(dir.path(), 7), Some(vec![]));
        assert_eq!(read(dir.path(), 8), None);
        assert_eq!(BorrowerList::read(dir.path(), Some("another"), 7), None);
        assert_eq!(BorrowerList::read(dir.path(), None, 7), None);
    }

    #[test]
    fn incomplete_list_is_unreadable_until_grace_period_ends() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut list = begin(dir.path(), 7, None);
        list.add(incarnation(1)).expect("nothing to write");
        assert_eq!(read(dir.path(), 7), None);
        list.on_grace_over();
        assert_eq!(read(dir.path(), 7), Some(vec![incarnation(1)]));
    }

    #[test]
    fn unterminated_line_is_ignored_and_malformed_line_invalidates_list() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join(LIST);
        let whole = head(7, MACHINE) + &line('+', incarnation(1));
        fs::write(&path, whole.clone() + "+ 00").expect("written");
        assert_eq!(read(dir.path(), 7), Some(vec![incarnation(1)]));
        fs::write(&path, whole + "what?\n").expect("written");
        assert_eq!(read(dir.path(), 7), None);
    }

    #[test]
    fn file_stays_small_under_borrower_churn() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut list = begin(dir.path(), 7, Some(BTreeSet::new()));
        for boot in 0..10_000 {
            list.add(incarnation(boot)).expect("written");
            list.remove(incarnation(boot));
        }
        let length = fs::metadata(dir.path().join(LIST))
            .expect("the file exists")
            .len();
        assert!(length <= 40 * LINES_MIN as u64, "{length}");
        assert_eq!(read(dir.path(), 7), Some(vec![]));
    }

    #[test]
    fn a_list_that_cannot_be_written_is_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut list = begin(dir.path(), 7, Some(BTreeSet::new()));
        list.file = ListFile::Open(File::open(dir.path().join(LIST)).expect("open read-only"));
        fs::create_dir(staged(&dir.path().join(LIST)))
            .expect("create a directory that blocks the rewrite");
        list.add(incarnation(1))
            .expect("the list is removed instead");
        assert_eq!(read(dir.path(), 7), None);
        assert!(!dir.path().join(LIST).exists());
    }

    #[test]
    fn no_borrower_is_added_while_the_list_can_be_neither_written_nor_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut list = begin(dir.path(), 7, Some(BTreeSet::new()));
        // Every operation on a path below a regular file fails.
        list.dir = dir.path().join(LIST);
        list.on_epoch(7);
        for boot in [1, 1, 2] {
            list.add(incarnation(boot))
                .expect_err("the list would lack the borrower");
        }
        list.dir = dir.path().into();
        list.add(incarnation(1)).expect("written");
        assert_eq!(read(dir.path(), 7), Some(vec![incarnation(1)]));
    }
}
