//! A client's record: a per-process file with one unbuffered line per event.
//!
//! ```text
//! at op word ..        lease clock in nanoseconds; turn number; event
//! 81234567 17 asked volume-2 write
//! 81239000 17 granted 4294967297
//! 81239100 17 valid 2938000000
//! ```
//!
//! Each line is a single write, so a killed process leaves at most one torn line at the end, which
//! readers skip. All processes on a machine share the clock, so times from different files are
//! comparable.
//!
//! **Timestamps** are taken conservatively. The clock is read after a grant, and before a validity
//! check or a release, so the holder certainly had the lock at the recorded time. The clock is read
//! after a register access, so a holder that is valid later was also valid during the access.

use std::fmt::{self, Display, Formatter};
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;
use std::str::FromStr;
use std::sync::Mutex;

use rm_node::clock::BootClock;

/// A reading of the lease clock, in nanoseconds.
pub(crate) type Nanos = u64;

/// Returns the current time.
pub(crate) fn now() -> Nanos {
    BootClock::new().now().as_nanos()
}

/// The mode in which a lock is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Read,
    Write,
}

/// The way in which a holder learns what happens to its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interface {
    /// The holder polls `is_valid()` and `valid_for()`.
    Polling,
    /// The holder only awaits `Guard::lost()`.
    Lost,
    /// The holder only awaits `Guard::wanted()`, which also reports a loss.
    Wanted,
    /// The holder reads the output and the exit code of `rmctl hold`.
    RmctlHold,
    /// The holder relies on the signals that `rmctl lock` sends to its command, and on its exit
    /// code.
    RmctlLock,
}

impl Interface {
    const ALL: [Self; 5] = [
        Self::Polling,
        Self::Lost,
        Self::Wanted,
        Self::RmctlHold,
        Self::RmctlLock,
    ];

    /// Returns the name used for this interface in reports.
    pub(crate) const fn describe(self) -> &'static str {
        match self {
            Self::Polling => "is_valid()",
            Self::Lost => "lost()",
            Self::Wanted => "wanted()",
            Self::RmctlHold => "rmctl hold",
            Self::RmctlLock => "rmctl lock",
        }
    }

    /// Returns the name used for this interface in record files.
    const fn word(self) -> &'static str {
        match self {
            Self::Polling => "polling",
            Self::Lost => "lost",
            Self::Wanted => "wanted",
            Self::RmctlHold => "rmctl-hold",
            Self::RmctlLock => "rmctl-lock",
        }
    }
}

/// One line of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    pub(crate) at: Nanos,
    /// The number of the turn (one acquire, hold and release) that the event belongs to, or 0 for
    /// none.
    pub(crate) op: u64,
    pub(crate) event: Event,
}

/// An event that occurs while a lock is requested, held or released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The lock was requested.
    Asked { lock: String, mode: Mode },
    /// The holder learns of a loss through this interface. If this event is absent, the holder
    /// polls.
    Uses { interface: Interface },
    /// The lock was granted with this fencing token.
    Granted { token: u64 },
    /// The request failed. `cause` names the error.
    Failed { cause: String },
    /// The guard reported that it is valid for `left` more nanoseconds, unless its lease is
    /// renewed.
    Valid { left: Nanos },
    /// A writer presented its token to the register and read the count.
    Opened { count: u64 },
    /// A writer wrote the count to the register.
    Wrote { count: u64 },
    /// A reader read the count from the register.
    Read { count: u64 },
    /// The register rejected the token, because it had seen the newer token `mark`.
    Refused { mark: u64 },
    /// The guard was released while still valid.
    Released,
    /// The lock was lost. `cause` names the reason.
    Lost { cause: String },
    /// `wanted()` reported a waiting request.
    Wanted,
    /// The command under `rmctl lock` is running.
    Running,
    /// The command under `rmctl lock` has received SIGTERM, and ignores it.
    Signaled,
    /// The command under `rmctl lock` has run to completion, or the shell has closed the input of
    /// `rmctl hold`.
    Finished,
    /// `rmctl` exited with this code. A negative code is the negated number of the signal that
    /// killed it.
    Exited { code: i32 },
}

/// A recorder that writes the lines of one process.
#[derive(Debug)]
pub(crate) struct Recorder {
    file: Mutex<File>,
}

impl Recorder {
    /// Creates a record. Fails if the file exists.
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        File::create_new(path)?;
        Self::open(path)
    }

    /// Opens an existing record, to which other processes may append too.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = Mutex::new(OpenOptions::new().append(true).open(path)?);
        Ok(Self { file })
    }

    /// Writes one line. Panics on failure, because an incomplete record would produce wrong
    /// verdicts.
    pub(crate) fn write(&self, at: Nanos, op: u64, event: Event) {
        let line = format!("{}\n", Line { at, op, event });
        let mut file = self.file.lock().expect("no writer panics");
        file.write_all(line.as_bytes())
            .expect("the record can be written");
    }
}

/// Reads all complete lines of a record.
///
/// # Errors
///
/// Fails if the file cannot be read or a complete line is malformed.
pub(crate) fn read(path: &Path) -> Result<Vec<Line>, String> {
    let text = std::fs::read_to_string(path);
    let text = text.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    let parse = |(number, line): (usize, &str)| {
        let line = line.parse();
        line.map_err(|what: String| format!("{}:{}: {what}", path.display(), number + 1))
    };
    whole.lines().enumerate().map(parse).collect()
}

/// Returns the name of an enum variant without its payload, for reports and counting.
pub(crate) fn variant(value: &impl fmt::Debug) -> String {
    let text = format!("{value:?}");
    let end = text.find(|c: char| !c.is_ascii_alphanumeric());
    text[..end.unwrap_or(text.len())].to_owned()
}

impl Display for Mode {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
        })
    }
}

impl Display for Line {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} ", self.at, self.op)?;
        match &self.event {
            Event::Asked { lock, mode } => write!(f, "asked {lock} {mode}"),
            Event::Granted { token } => write!(f, "granted {token}"),
            Event::Failed { cause } => write!(f, "failed {cause}"),
            Event::Valid { left } => write!(f, "valid {left}"),
            Event::Opened { count } => write!(f, "opened {count}"),
            Event::Wrote { count } => write!(f, "wrote {count}"),
            Event::Read { count } => write!(f, "read {count}"),
            Event::Refused { mark } => write!(f, "refused {mark}"),
            Event::Released => f.write_str("released"),
            Event::Lost { cause } => write!(f, "lost {cause}"),
            Event::Uses { interface } => write!(f, "uses {}", interface.word()),
            Event::Wanted => f.write_str("wanted"),
            Event::Running => f.write_str("running"),
            Event::Signaled => f.write_str("signaled"),
            Event::Finished => f.write_str("finished"),
            Event::Exited { code } => write!(f, "exited {code}"),
        }
    }
}

impl FromStr for Line {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("`{text}` is not a valid record line");
        let number = |word: &str| word.parse::<u64>().map_err(|_| wrong());
        let words: Vec<&str> = text.split(' ').collect();
        let [at, op, rest @ ..] = &words[..] else {
            return Err(wrong());
        };
        let event = match *rest {
            ["asked", lock, mode] => Event::Asked {
                lock: lock.to_owned(),
                mode: match mode {
                    "read" => Mode::Read,
                    "write" => Mode::Write,
                    _ => return Err(wrong()),
                },
            },
            ["granted", token] => Event::Granted {
                token: number(token)?,
            },
            ["failed", cause] => Event::Failed {
                cause: cause.to_owned(),
            },
            ["valid", left] => Event::Valid {
                left: number(left)?,
            },
            ["opened", count] => Event::Opened {
                count: number(count)?,
            },
            ["wrote", count] => Event::Wrote {
                count: number(count)?,
            },
            ["read", count] => Event::Read {
                count: number(count)?,
            },
            ["refused", mark] => Event::Refused {
                mark: number(mark)?,
            },
            ["released"] => Event::Released,
            ["lost", cause] => Event::Lost {
                cause: cause.to_owned(),
            },
            ["uses", word] => {
                let interface = Interface::ALL.into_iter().find(|one| one.word() == word);
                let interface = interface.ok_or_else(wrong)?;
                Event::Uses { interface }
            }
            ["wanted"] => Event::Wanted,
            ["running"] => Event::Running,
            ["signaled"] => Event::Signaled,
            ["finished"] => Event::Finished,
            ["exited", code] => Event::Exited {
                code: code.parse().map_err(|_| wrong())?,
            },
            _ => return Err(wrong()),
        };
        let (at, op) = (number(at)?, number(op)?);
        Ok(Self { at, op, event })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events() -> Vec<Event> {
        vec![
            Event::Asked {
                lock: "volume-1".into(),
                mode: Mode::Write,
            },
            Event::Granted { token: 5 },
            Event::Failed {
                cause: "Timeout".into(),
            },
            Event::Valid { left: 7 },
            Event::Opened { count: 8 },
            Event::Wrote { count: 9 },
            Event::Read { count: 10 },
            Event::Refused { mark: 11 },
            Event::Released,
            Event::Lost {
                cause: "LeaseExpired".into(),
            },
            Event::Uses {
                interface: Interface::RmctlHold,
            },
            Event::Wanted,
            Event::Running,
            Event::Signaled,
            Event::Finished,
            Event::Exited { code: -9 },
        ]
    }

    #[test]
    fn record_round_trips_and_skips_a_torn_last_line() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("record");
        let recorder = Recorder::create(&path).expect("created");
        for (at, event) in (1..).zip(events()) {
            recorder.write(at, 3, event);
        }
        write!(recorder.file.lock().unwrap(), "99 3 gran").expect("written");
        let lines = read(&path).expect("sound");
        assert!(lines.iter().map(|line| line.at).eq(1..=16));
        assert!(lines.into_iter().map(|line| line.event).eq(events()));
    }

    #[test]
    fn malformed_line_error_includes_its_location() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("record");
        std::fs::write(&path, "1 1 released\n2 1 bogus\n").expect("written");
        let error = read(&path).expect_err("no such event");
        assert!(error.contains(":2: `2 1 bogus`"), "{error}");
    }

    #[test]
    fn causes_are_named_by_their_variant() {
        assert_eq!(variant(&Some(3)), "Some");
        assert_eq!(
            variant(&rm_rwlock::LostReason::LeaseExpired),
            "LeaseExpired"
        );
    }
}
