//! A register: a file that is guarded by a lock and rejects stale fencing tokens.
//!
//! The file is also the register's history. Each accepted writer step is a fixed-length line, so
//! the last line holds the current state and the checker can replay all of them. Each step is
//! validated and written under `flock`.
//!
//! **A writer** first *opens* the register: it presents its token and reads the count. The token
//! becomes the high-water mark, and older tokens are rejected from then on. Later the writer
//! *writes* the count plus one. If the mark rose only at the write, an older holder could resume
//! between the newer holder's read and write, and its update would be accepted and then lost.
//!
//! **A reader** presents its token but does not raise the high-water mark, because concurrent
//! readers may have different tokens.

use std::fmt::{self, Display, Formatter};
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use rustix::fs::{FlockOperation, flock};

/// Length of a line in bytes, including the newline. A writer's name is truncated to fit.
const LINE_BYTES: usize = 96;

/// A counter file that is guarded by a lock and rejects stale fencing tokens.
#[derive(Clone, Debug)]
pub(crate) struct Register {
    path: PathBuf,
}

/// The result of a register access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The access was accepted, and the register now holds this count.
    Count(u64),
    /// The access was rejected, because the register has seen the newer token `mark`.
    Refused { mark: u64 },
}

/// One line of a register, which records an accepted access by a writer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) token: u64,
    pub(crate) count: u64,
    pub(crate) step: Step,
    /// The writer's process name and request number.
    pub(crate) writer: String,
}

/// The kind of access that a writer makes to a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Opened,
    Wrote,
}

impl Register {
    /// Returns the register that `lock` guards. The file need not exist yet.
    pub(crate) fn of(dir: &Path, lock: &str) -> Self {
        let path = dir.join(format!("{lock}.register"));
        Self { path }
    }

    /// Presents a writer's token and reads the count.
    pub(crate) fn open(&self, token: u64, writer: &str) -> io::Result<Answer> {
        self.step(token, writer, Step::Opened, |count| count)
    }

    /// Presents a writer's token and stores `count`.
    pub(crate) fn write(&self, token: u64, writer: &str, count: u64) -> io::Result<Answer> {
        self.step(token, writer, Step::Wrote, |_| count)
    }

    /// Presents a reader's token and reads the count.
    pub(crate) fn read(&self, token: u64) -> io::Result<Answer> {
        let mut file = self.locked(FlockOperation::LockShared)?;
        Ok(match last(&mut file)? {
            Some(entry) if entry.token > token => Answer::Refused { mark: entry.token },
            Some(entry) => Answer::Count(entry.count),
            None => Answer::Count(0),
        })
    }

    /// Returns all accepted accesses by writers, in order. The register must no longer be in use.
    pub(crate) fn history(&self) -> Result<Vec<Entry>, String> {
        let text = match std::fs::read_to_string(&self.path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(format!("cannot read {}: {error}", self.path.display())),
        };
        let whole = text.len() - text.len() % LINE_BYTES;
        let lines = text.get(..whole).unwrap_or_default().lines();
        lines.map(str::parse).collect()
    }

    fn step(
        &self,
        token: u64,
        writer: &str,
        step: Step,
        next: impl FnOnce(u64) -> u64,
    ) -> io::Result<Answer> {
        let mut file = self.locked(FlockOperation::LockExclusive)?;
        let (mark, count) = last(&mut file)?.map_or((0, 0), |entry| (entry.token, entry.count));
        if token < mark {
            return Ok(Answer::Refused { mark });
        }
        let count = next(count);
        let entry = Entry {
            token,
            count,
            step,
            writer: writer.to_owned(),
        };
        // Discard any partial line left by a killed process.
        let length = file.metadata()?.len();
        let whole = length - length % LINE_BYTES as u64;
        file.set_len(whole)?;
        file.seek(SeekFrom::Start(whole))?;
        file.write_all(entry.to_string().as_bytes())?;
        Ok(Answer::Count(count))
    }

    /// Opens the file and locks it until it is closed.
    fn locked(&self, how: FlockOperation) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let file = options.open(&self.path)?;
        flock(&file, how)?;
        Ok(file)
    }
}

/// Reads the last complete line.
fn last(file: &mut File) -> io::Result<Option<Entry>> {
    let lines = file.metadata()?.len() / LINE_BYTES as u64;
    let Some(before) = lines.checked_sub(1) else {
        return Ok(None);
    };
    let mut line = [0; LINE_BYTES];
    file.seek(SeekFrom::Start(before * LINE_BYTES as u64))?;
    file.read_exact(&mut line)?;
    let entry = String::from_utf8_lossy(&line).parse();
    entry.map(Some).map_err(io::Error::other)
}

impl Display for Entry {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let step = match self.step {
            Step::Opened => "opened",
            Step::Wrote => "wrote",
        };
        let (token, count, writer) = (self.token, self.count, &self.writer);
        let line = format!("{token} {count} {step} {writer}");
        let width = LINE_BYTES - 1;
        writeln!(f, "{line:<width$.width$}")
    }
}

impl FromStr for Entry {
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        let wrong = || format!("`{}` is not a valid register line", line.trim_end());
        let words: Vec<&str> = line.split_whitespace().collect();
        let [token, count, step, writer] = words[..] else {
            return Err(wrong());
        };
        Ok(Self {
            token: token.parse().map_err(|_| wrong())?,
            count: count.parse().map_err(|_| wrong())?,
            step: match step {
                "opened" => Step::Opened,
                "wrote" => Step::Wrote,
                _ => return Err(wrong()),
            },
            writer: writer.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn register() -> (tempfile::TempDir, Register) {
        let dir = tempfile::tempdir().expect("a directory");
        let register = Register::of(dir.path(), "volume-1");
        (dir, register)
    }

    #[test]
    fn each_writer_increments_the_previous_count() {
        let (_dir, register) = register();
        for (token, count) in [(1, 0), (3, 1), (5, 2)] {
            assert_eq!(register.open(token, "w").unwrap(), Answer::Count(count));
            let written = register.write(token, "w", count + 1).unwrap();
            assert_eq!(written, Answer::Count(count + 1));
        }
        assert_eq!(register.read(6).unwrap(), Answer::Count(3));
        assert_eq!(register.history().unwrap().len(), 6);
    }

    #[test]
    fn older_writer_is_rejected_once_a_newer_one_has_opened() {
        let (_dir, register) = register();
        register.open(3, "old").unwrap();
        register.open(5, "new").unwrap();
        let late = register.write(3, "old", 1).unwrap();
        assert_eq!(late, Answer::Refused { mark: 5 });
        assert_eq!(register.write(5, "new", 1).unwrap(), Answer::Count(1));
    }

    #[test]
    fn older_reader_is_rejected_and_readers_do_not_raise_the_mark() {
        let (_dir, register) = register();
        register.open(3, "w").unwrap();
        assert_eq!(register.read(2).unwrap(), Answer::Refused { mark: 3 });
        assert_eq!(register.read(100).unwrap(), Answer::Count(0));
        assert_eq!(register.write(3, "w", 1).unwrap(), Answer::Count(1));
    }

    #[test]
    fn partial_line_of_a_killed_writer_is_ignored() {
        let (_dir, register) = register();
        register.open(3, "w").unwrap();
        let mut file = OpenOptions::new()
            .append(true)
            .open(&register.path)
            .unwrap();
        file.write_all(b"5 1 wro").unwrap();
        assert_eq!(register.read(4).unwrap(), Answer::Count(0));
        assert_eq!(register.open(7, "w").unwrap(), Answer::Count(0));
        let tokens: Vec<_> = register
            .history()
            .unwrap()
            .iter()
            .map(|e| e.token)
            .collect();
        assert_eq!(tokens, [3, 7]);
    }
}
