//! The list of the borrowers in the data directory: which runs of nodes may have something of this server.
//!
//! The next life of the server reads it, and waits only until these have claimed what they have ([`Borrowers`]). It is a text, to
//! whose end each change is written:
//!
//! ```text
//! borrowers 1 3651234 0b1e…          format, epoch of the server, boot of the machine
//! + 9f86d081884c7d65 1b4f0e9851971998    a run has its first session
//! - 9f86d081884c7d65 1b4f0e9851971998    and nothing any more
//! ```
//!
//! The list is not synced, so it survives the process but not the machine. It counts only if the
//! immediately preceding process began it during the current boot. Without a list, the next process
//! waits a full lease.
//!
//! A list that cannot be written is removed or emptied. If that fails too, the next process may
//! still trust the list, so no new borrower is admitted until one of these operations succeeds.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use rm_core::cluster::Borrowers;
use rm_core::id::{Boot, NodeId, Party};

use crate::sys::durable::{create_private, found, staged};

const LOG_TARGET: &str = "rm_net::store::borrowers";

const LIST: &str = "borrowers";

/// A list is written anew when it has so many lines, and four times as many as entries.
const LINES_MIN: usize = 1_024;

/// The list, and the file that has it.
#[derive(Debug)]
pub(super) struct BorrowerList {
    dir: PathBuf,
    /// Since when the machine is up, where it says so.
    machine: Option<String>,
    epoch: u32,
    borrowers: Borrowers,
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
    /// A file may exist that can be neither updated nor removed.
    Stale,
}

impl BorrowerList {
    /// Reads the list of the life of that epoch; `None` where it is not known to be complete.
    pub(super) fn read(dir: &Path, machine: Option<&str>, epoch: u32) -> Option<BTreeSet<Party>> {
        let mut file = File::open(dir.join(LIST)).ok()?;
        // The kernel may have dropped lines that it failed to write back. A sync reports that.
        file.sync_data().ok()?;
        let mut text = String::new();
        file.read_to_string(&mut text).ok()?;
        let mut lines = text.split_inclusive('\n');
        (lines.next()? == head(epoch, machine?)).then_some(())?;
        let mut listed = BTreeSet::new();
        // A line without an end was not finished, so nothing followed from it.
        for line in lines.filter_map(|line| line.strip_suffix('\n')) {
            let (change, party) = line.split_once(' ')?;
            let (node, boot) = party.split_once(' ')?;
            let number = |text| u64::from_str_radix(text, 16).ok();
            let party = Party {
                node: NodeId(number(node)?),
                boot: Boot(number(boot)?),
            };
            match change {
                "+" => listed.insert(party),
                "-" => listed.remove(&party),
                _ => return None,
            };
        }
        Some(listed)
    }

    /// The list of a new life.
    pub(super) fn begin(
        dir: &Path,
        machine: Option<String>,
        epoch: u32,
        former: Option<BTreeSet<Party>>,
    ) -> Self {
        let mut list = Self {
            dir: dir.into(),
            machine,
            epoch,
            borrowers: Borrowers::after(former),
            file: ListFile::Stale,
            lines: 0,
        };
        list.refresh();
        list
    }

    /// The server enters that epoch.
    pub(super) fn on_epoch(&mut self, epoch: u32) {
        self.epoch = epoch;
        self.refresh();
    }

    /// A session with that run begins. On an error the list may miss it: nothing may be lent over the session.
    pub(super) fn add(&mut self, party: Party) -> io::Result<()> {
        if !self.borrowers.add(party) {
            return Ok(());
        }
        // After an error the session does not begin, and the next one must be listed again.
        self.append('+', party).inspect_err(|_| {
            self.borrowers.remove(party);
        })
    }

    /// Such a session is over, and what was lent over it is back.
    pub(super) fn remove(&mut self, party: Party) {
        if self.borrowers.remove(party) {
            // If it stays on the list, the next life waits for it in vain: that is safe.
            let _ = self.append('-', party);
        }
    }

    /// Notes that a run has claimed what it had of the former life.
    pub(super) fn on_claims_said(&mut self, party: Party) {
        self.borrowers.on_claims_said(party);
    }

    /// Nobody has anything of the former life.
    pub(super) fn on_grace_over(&mut self) {
        let is_missing = !matches!(self.file, ListFile::Open(_)) && self.machine.is_some();
        if self.borrowers.on_grace_over() || is_missing {
            self.refresh();
        }
    }

    /// Records a change. On success, the disk has either a list with that change or no list.
    fn append(&mut self, change: char, party: Party) -> io::Result<()> {
        let file = match &mut self.file {
            ListFile::Open(file) => file,
            ListFile::Absent => return Ok(()),
            ListFile::Stale => return self.rewrite(),
        };
        self.lines += 1;
        let is_written = file.write_all(line(change, party).as_bytes()).is_ok();
        let entries = || self.borrowers.list().map_or(0, |list| list.len());
        if !is_written || (self.lines >= LINES_MIN && self.lines >= 4 * entries()) {
            return self.rewrite();
        }
        Ok(())
    }

    /// Rewrites the file when no session depends on the result.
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
            text.extend(list.iter().map(|&party| line('+', party)));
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
        fs::rename(&fresh, path)?;
        Ok(file)
    }
}

fn head(epoch: u32, machine: &str) -> String {
    format!("borrowers 1 {epoch} {machine}\n")
}

fn line(change: char, party: Party) -> String {
    let mut line = String::with_capacity(36);
    let Party { node, boot } = party;
    // Text takes all that is written.
    let _ = writeln!(line, "{change} {:016x} {:016x}", node.0, boot.0);
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: &str = "a-boot";

    fn party(boot: u64) -> Party {
        Party {
            node: NodeId::of_name(b"web-1"),
            boot: Boot(boot),
        }
    }

    fn begin(dir: &Path, epoch: u32, former: Option<BTreeSet<Party>>) -> BorrowerList {
        BorrowerList::begin(dir, Some(MACHINE.into()), epoch, former)
    }

    fn read(dir: &Path, epoch: u32) -> Option<Vec<Party>> {
        BorrowerList::read(dir, Some(MACHINE), epoch).map(Vec::from_iter)
    }

    #[test]
    fn the_next_life_reads_who_has_a_session() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut list = begin(dir.path(), 7, Some(BTreeSet::new()));
        for boot in 1..=3 {
            list.add(party(boot)).expect("written");
        }
        list.remove(party(2));
        assert_eq!(read(dir.path(), 7), Some(vec![party(1), party(3)]));
    }

    #[test]
    fn a_list_counts_for_the_life_just_before_and_while_the_machine_is_up() {
        let dir = tempfile::tempdir().expect("a directory");
        drop(begin(dir.path(), 7, Some(BTreeSet::new())));
        assert_eq!(read(dir.path(), 7), Some(vec![]));
        assert_eq!(read(dir.path(), 8), None);
        assert_eq!(BorrowerList::read(dir.path(), Some("another"), 7), None);
        assert_eq!(BorrowerList::read(dir.path(), None, 7), None);
    }

    #[test]
    fn an_incomplete_list_is_none_until_the_grace_is_over() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut list = begin(dir.path(), 7, None);
        list.add(party(1)).expect("nothing to write");
        assert_eq!(read(dir.path(), 7), None);
        list.on_grace_over();
        assert_eq!(read(dir.path(), 7), Some(vec![party(1)]));
    }

    #[test]
    fn a_line_that_was_not_finished_counts_for_nothing_and_one_that_says_nothing_spoils_the_list() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join(LIST);
        let whole = head(7, MACHINE) + &line('+', party(1));
        fs::write(&path, whole.clone() + "+ 00").expect("written");
        assert_eq!(read(dir.path(), 7), Some(vec![party(1)]));
        fs::write(&path, whole + "what?\n").expect("written");
        assert_eq!(read(dir.path(), 7), None);
    }

    #[test]
    fn however_many_come_and_go_the_file_stays_small() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut list = begin(dir.path(), 7, Some(BTreeSet::new()));
        for boot in 0..10_000 {
            list.add(party(boot)).expect("written");
            list.remove(party(boot));
        }
        let length = fs::metadata(dir.path().join(LIST))
            .expect("it is there")
            .len();
        assert!(length <= 40 * LINES_MIN as u64, "{length}");
        assert_eq!(read(dir.path(), 7), Some(vec![]));
    }

    #[test]
    fn a_list_that_cannot_be_written_is_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut list = begin(dir.path(), 7, Some(BTreeSet::new()));
        list.file = ListFile::Open(File::open(dir.path().join(LIST)).expect("to read only"));
        fs::create_dir(staged(&dir.path().join(LIST))).expect("it blocks a rewrite");
        list.add(party(1)).expect("removed instead");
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
            list.add(party(boot)).expect_err("the list would miss it");
        }
        list.dir = dir.path().into();
        list.add(party(1)).expect("written");
        assert_eq!(read(dir.path(), 7), Some(vec![party(1)]));
    }
}
