//! Runs the current program under valgrind's callgrind, and reads the counts.

use std::env;
use std::process::{Command, Stdio};

use tempfile::NamedTempFile;

/// One run under callgrind, with the file that receives its counts.
#[derive(Debug)]
pub struct Run(NamedTempFile);

/// The counts of a whole run.
#[derive(Debug, PartialEq, Eq)]
pub struct Counts {
    /// The number of machine instructions.
    pub instructions: u64,
    /// The number of instructions that are atomic exchanges.
    pub exchanges: u64,
}

impl Run {
    /// Returns a run and the command that starts it. If `within` is set, the run counts only inside
    /// the functions that match it.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be created, or the current program cannot be found.
    pub fn new(within: Option<&str>) -> Result<(Self, Command), String> {
        let file = NamedTempFile::new()
            .map_err(|error| format!("cannot create a temporary file: {error}"))?;
        let program = env::current_exe()
            .map_err(|error| format!("cannot find the current executable: {error}"))?;

        let mut command = Command::new("valgrind");
        command
            .args(["--quiet", "--tool=callgrind", "--collect-bus=yes"])
            .arg(format!("--callgrind-out-file={}", file.path().display()))
            .args(within.map(|name| format!("--toggle-collect={name}")))
            .arg(program);
        Ok((Self(file), command))
    }

    /// Returns the counts after the command has exited.
    ///
    /// # Errors
    ///
    /// Fails if callgrind has written no counts.
    pub fn counts(self) -> Result<Counts, String> {
        let text = std::fs::read_to_string(self.0.path())
            .map_err(|error| format!("cannot read callgrind's output: {error}"))?;
        Counts::parse(&text)
            .ok_or("callgrind's output contains no instruction and exchange counts".into())
    }
}

impl Counts {
    /// Parses a callgrind output file. The `events:` line names the columns of the `summary:` line.
    fn parse(file: &str) -> Option<Self> {
        let line = |key| file.lines().find_map(|line| line.strip_prefix(key));
        let (names, counts) = (line("events: ")?, line("summary: ")?);
        let column = |wanted| {
            let named = names.split(' ').zip(counts.split(' '));
            named
                .filter(|(name, _)| *name == wanted)
                .find_map(|(_, count)| count.parse().ok())
        };
        Some(Self {
            instructions: column("Ir")?,
            exchanges: column("Ge")?,
        })
    }
}

/// Runs the current program with `args` until it exits, as a [`Run`] with `within`.
///
/// # Errors
///
/// Fails if valgrind is missing, or the program fails.
pub fn count(args: &[&str], within: Option<&str>) -> Result<Counts, String> {
    let (run, mut command) = Run::new(within)?;
    let output = command.args(args).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot start valgrind ({error}); install it"))?;

    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("valgrind failed: {}\n{errors}", output.status));
    }
    run.counts()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_parsed_by_column_name() {
        let counts = |text| Counts::parse(text);
        let expected = Counts {
            instructions: 131_026,
            exchanges: 3_020,
        };
        assert_eq!(
            counts("version: 1\nevents: Ir Ge\nsummary: 131026 3020\n"),
            Some(expected)
        );
        assert_eq!(counts("events: Ir\nsummary: 131026\n"), None);
        assert_eq!(counts(""), None);
    }
}
