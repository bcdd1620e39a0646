//! A runner for cargo, and for what it has built: one command at a time, printed first, in the root of the workspace.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::report::{LineCounter, Report, Tally};
use crate::workspace::Workspace;

/// A command that has not run yet: cargo's, or a program that cargo has built.
#[derive(Debug)]
pub(crate) struct Cargo {
    command: Command,
    /// The command as one would type it.
    line: String,
}

impl Cargo {
    /// `cargo ARGS`, in the root of `workspace`.
    pub(crate) fn new<A: AsRef<OsStr>>(
        workspace: &Workspace,
        args: impl IntoIterator<Item = A>,
    ) -> Self {
        let cargo = Self::in_folder(workspace.root(), args);
        if workspace.is_incremental || env::var_os("CARGO_INCREMENTAL").is_some() {
            cargo
        } else {
            cargo.env("CARGO_INCREMENTAL", "0")
        }
    }

    /// `cargo ARGS`, in another tree.
    pub(crate) fn in_folder<A: AsRef<OsStr>>(
        folder: &Path,
        args: impl IntoIterator<Item = A>,
    ) -> Self {
        // `cargo run` names the cargo that started us: the same toolchain does the rest.
        let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        Self::started_in(folder, &cargo, "cargo", args)
    }

    /// The program `name` with `args`, in the root of `workspace`, after `cargo build SELECTION` has built it. What else
    /// that names is built in the same go, and lies beside it.
    ///
    /// # Errors
    ///
    /// When the build fails or has no such program.
    pub(crate) fn program<A: AsRef<OsStr>>(
        workspace: &Workspace,
        selection: &[&str],
        name: &str,
        args: impl IntoIterator<Item = A>,
    ) -> Result<Self, String> {
        let programs = Self::new(workspace, [&["build"], selection].concat()).programs()?;
        let program = programs.get(name);
        let program = program.ok_or_else(|| format!("cargo has built no program `{name}`"))?;
        let line = program.display().to_string();
        Ok(Self::started_in(
            workspace.root(),
            program.as_os_str(),
            &line,
            args,
        ))
    }

    /// A script of the workspace.
    pub(crate) fn script<A: AsRef<OsStr>>(
        workspace: &Workspace,
        path: &str,
        args: impl IntoIterator<Item = A>,
    ) -> Self {
        let program = workspace.root().join(path);
        Self::started_in(workspace.root(), program.as_os_str(), path, args)
    }

    /// Creates a command that runs a program from `PATH` in the root of `workspace`.
    pub(crate) fn installed<A: AsRef<OsStr>>(
        workspace: &Workspace,
        name: &str,
        args: impl IntoIterator<Item = A>,
    ) -> Self {
        Self::started_in(workspace.root(), name.as_ref(), name, args)
    }

    /// A test program, as cargo starts it: in the folder of its package.
    pub(crate) fn test_program(folder: &Path, program: &Path) -> Self {
        let name = program.display().to_string();
        Self::started_in(folder, program.as_os_str(), &name, [""; 0])
            .env("CARGO_MANIFEST_DIR", folder)
    }

    fn started_in<A: AsRef<OsStr>>(
        folder: &Path,
        program: &OsStr,
        name: &str,
        args: impl IntoIterator<Item = A>,
    ) -> Self {
        let mut command = Command::new(program);
        command.current_dir(folder).stdin(Stdio::null());
        // `cargo run` describes our own package in these, and build scripts that read them would run again each time.
        let of_package = |name: &str| {
            ["CARGO_MANIFEST_", "CARGO_PKG_"]
                .iter()
                .any(|start| name.starts_with(start))
        };
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(of_package)) {
            command.env_remove(name);
        }
        let mut line = String::from(name);
        for arg in args {
            line = format!("{line} {}", arg.as_ref().display());
            command.arg(arg);
        }
        Self { command, line }
    }

    /// `cargo ARGS` of the nightly toolchain, in the root of `workspace`.
    pub(crate) fn nightly<A: AsRef<OsStr>>(
        workspace: &Workspace,
        args: impl IntoIterator<Item = A>,
    ) -> Self {
        // The toolchain that started us would hand itself on by its environment; rustup goes by the name.
        let mut cargo = Self::new(workspace, args);
        let mut command = Command::new("rustup");
        command.current_dir(workspace.root()).stdin(Stdio::null());
        command.args(["run", "nightly", "cargo"]);
        command.args(cargo.command.get_args());
        cargo.line = format!("rustup run nightly {}", cargo.line);
        cargo.command = command;
        cargo
    }

    /// Sets an environment variable for this command.
    pub(crate) fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.line = format!("{name}='{}' {}", value.as_ref().display(), self.line);
        self.command.env(name, value);
        self
    }

    /// Adds compiler flags to those that the caller's environment asks for, kept in a build folder of their own:
    /// changed flags rebuild everything, and must not do so to the normal build.
    pub(crate) fn flags(mut self, flags: &str, target: &Path) -> Self {
        // The encoded form would win over `RUSTFLAGS`.
        self.command.env_remove("CARGO_ENCODED_RUSTFLAGS");
        let inherited = env::var("RUSTFLAGS").unwrap_or_default();
        self.env("RUSTFLAGS", format!("{inherited} {flags}").trim())
            .env("CARGO_TARGET_DIR", target)
    }

    /// The command as one would type it.
    pub(crate) fn line(&self) -> &str {
        &self.line
    }

    /// Starts the command on processors that have nothing else to do. What it prints goes into `log`, or nowhere.
    ///
    /// # Errors
    ///
    /// When it cannot be started: also where there is no program `nice`.
    pub(crate) fn idly(self, log: Option<File>) -> io::Result<Child> {
        // Linux has a class of its own for what never keeps others waiting.
        let has_class = Command::new("chrt").arg("--version").output().is_ok();
        let mut command = Command::new(if has_class { "chrt" } else { "nice" });
        if has_class {
            command.args(["--idle", "0", "nice"]);
        }
        command.args(["-n", "19"]).arg(self.command.get_program());
        command.args(self.command.get_args());
        for (name, value) in self.command.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        if let Some(folder) = self.command.get_current_dir() {
            command.current_dir(folder);
        }
        command.stdin(Stdio::null());
        match log {
            Some(log) => command.stdout(log.try_clone()?).stderr(log),
            None => command.stdout(Stdio::null()).stderr(Stdio::null()),
        };
        command.spawn()
    }

    /// Runs the command, lets its output stream to the terminal, and adds the tests it ran to `report`.
    ///
    /// # Errors
    ///
    /// When it cannot be started or does not succeed.
    pub(crate) fn run(mut self, report: &mut Report) -> Result<(), String> {
        eprintln!("$ {}", self.line);
        self.command.stdout(Stdio::piped());
        let mut child = self
            .command
            .spawn()
            .map_err(|error| format!("cannot start `{}`: {error}", self.line))?;
        let output = child
            .stdout
            .take()
            .expect("the output was piped just above");
        let copied = copy_and_count(output, &mut io::stdout().lock(), &mut report.tally);
        let status = child
            .wait()
            .map_err(|error| format!("cannot wait for `{}`: {error}", self.line))?;
        copied.map_err(|error| format!("cannot pass on the output of `{}`: {error}", self.line))?;
        if status.success() {
            Ok(())
        } else {
            Err(format!("`{}` failed: {status}", self.line))
        }
    }

    /// Like [`Cargo::run`], for a command that must run at least one test: a misspelt name selects none, and a run of
    /// none would pass.
    pub(crate) fn run_tests(self, report: &mut Report) -> Result<(), String> {
        let line = self.line.clone();
        let mut own = Report::default();
        let result = self.run(&mut own);
        report.tally += own.tally;
        result?;
        match own.tally.passed {
            0 => Err(format!("`{line}` ran no test: is the name right?")),
            _ => Ok(()),
        }
    }

    /// Runs a command that builds, and hands back what cargo says of each thing that it has built.
    pub(crate) fn messages(mut self) -> Result<Vec<Value>, String> {
        eprintln!("$ {}", self.line);
        self.command.arg("--message-format=json-render-diagnostics");
        let messages = self.output()?;
        Ok(messages
            .lines()
            .filter_map(|line| line.parse().ok())
            .collect())
    }

    /// Runs a command that builds, and says where each program is, by its name.
    fn programs(self) -> Result<BTreeMap<String, PathBuf>, String> {
        let messages = self.messages()?.into_iter();
        let program = |message: Value| {
            let path = message["executable"].as_str()?;
            let name = message["target"]["name"].as_str()?;
            Some((name.to_owned(), path.into()))
        };
        Ok(messages.filter_map(program).collect())
    }

    /// Runs the command and hands back what it printed; its complaints go to the terminal.
    ///
    /// # Errors
    ///
    /// When it cannot be started, does not succeed, or prints something else than text.
    pub(crate) fn output(mut self) -> Result<String, String> {
        let output = self
            .command
            .stderr(Stdio::inherit())
            .output()
            .map_err(|error| format!("cannot start `{}`: {error}", self.line))?;
        if !output.status.success() {
            return Err(format!("`{}` failed: {}", self.line, output.status));
        }
        String::from_utf8(output.stdout)
            .map_err(|error| format!("`{}` printed no text: {error}", self.line))
    }

    /// Returns whether the command succeeds; nothing is printed. For asking what is installed.
    pub(crate) fn succeeds(mut self) -> bool {
        let status = self
            .command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
        status.is_ok_and(|status| status.success())
    }

    /// Runs the command with all output kept in the file `log`, and says whether it succeeded and what it counted.
    ///
    /// # Errors
    ///
    /// When it cannot be started or the file cannot be used. That the command fails is an answer, not an error.
    pub(crate) fn logged(mut self, log: &Path) -> Result<(bool, Tally), String> {
        let unusable =
            |error: io::Error| format!("cannot keep a log in {}: {error}", log.display());
        let mut file = File::create(log).map_err(unusable)?;
        writeln!(file, "$ {}", self.line).map_err(unusable)?;
        let status = self
            .command
            .stdout(file.try_clone().map_err(unusable)?)
            .stderr(file)
            .status()
            .map_err(|error| format!("cannot start `{}`: {error}", self.line))?;
        let output = std::fs::read(log).map_err(unusable)?;
        Ok((
            status.success(),
            Tally::of_output(&String::from_utf8_lossy(&output)),
        ))
    }
}

/// Copies all of `from` to `to` as it comes, not line by line: a test's name appears when the test starts.
fn copy_and_count(mut from: impl Read, to: &mut impl Write, tally: &mut Tally) -> io::Result<()> {
    let mut counter = LineCounter::default();
    let mut piece = [0; 8192];
    loop {
        match from.read(&mut piece) {
            Ok(0) => break,
            Ok(length) => {
                counter.feed(&piece[..length]);
                to.write_all(&piece[..length])?;
                to.flush()?;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    *tally += counter.finish();
    Ok(())
}
