//! Runs cargo and the programs that it builds. Each command is printed first and runs in the
//! workspace root.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use cargo_metadata::Message;

use crate::report::Report;
use crate::workspace::Workspace;

/// A command that is ready to run. It invokes either cargo or another program.
#[derive(Debug)]
pub(crate) struct Cargo {
    command: Command,
    /// The command line for display.
    line: String,
}

impl Cargo {
    /// Creates the command `cargo ARGS` in the root of `workspace`.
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

    /// Creates the command `cargo ARGS` in `folder`.
    pub(crate) fn in_folder<A: AsRef<OsStr>>(
        folder: &Path,
        args: impl IntoIterator<Item = A>,
    ) -> Self {
        // `cargo run` sets `CARGO`, so subcommands use the same toolchain.
        let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        Self::started_in(folder, &cargo, "cargo", args)
    }

    /// Runs `cargo build SELECTION`, and returns a command that runs the built program `name` with
    /// `args` in the root of `workspace`. Other selected programs are built into the same
    /// directory.
    ///
    /// # Errors
    ///
    /// Fails if the build fails or does not produce the program.
    pub(crate) fn program<A: AsRef<OsStr>>(
        workspace: &Workspace,
        selection: &[&str],
        name: &str,
        args: impl IntoIterator<Item = A>,
    ) -> Result<Self, String> {
        let path = Self::build(workspace, selection, name)?;
        Ok(Self::installed(workspace, &path, args))
    }

    /// Runs `cargo build SELECTION`, and returns the path of the built program `name`.
    ///
    /// # Errors
    ///
    /// Fails if the build fails or does not produce the program.
    pub(crate) fn build(
        workspace: &Workspace,
        selection: &[&str],
        name: &str,
    ) -> Result<String, String> {
        let build = ["build", "--message-format=json-render-diagnostics"];
        let build = Self::new(workspace, [&build, selection].concat());
        eprintln!("$ {}", build.line);

        for message in Message::parse_stream(build.output()?.as_bytes()) {
            if let Ok(Message::CompilerArtifact(artifact)) = message
                && let Some(path) = artifact.executable
                && artifact.target.name == name
            {
                return Ok(path.into_string());
            }
        }
        Err(format!("cargo did not build a program named `{name}`"))
    }

    /// Creates a command that runs a script in the workspace.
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

    fn started_in<A: AsRef<OsStr>>(
        folder: &Path,
        program: &OsStr,
        name: &str,
        args: impl IntoIterator<Item = A>,
    ) -> Self {
        let mut command = Command::new(program);
        command.current_dir(folder).stdin(Stdio::null());
        // `cargo run` sets these variables for xtask itself. Passing them on would rerun every
        // build script that reads them.
        let of_package = |name: &str| {
            ["CARGO_MANIFEST_", "CARGO_PKG_"]
                .iter()
                .any(|start| name.starts_with(start))
        };
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(of_package)) {
            command.env_remove(name);
        }
        // `.cargo/config.toml` sets this variable for the compiler. It would also change the memory
        // use of Redis in the benchmarks.
        command.env_remove("MALLOC_CONF");

        let mut line = String::from(name);
        for arg in args {
            line = format!("{line} {}", arg.as_ref().display());
            command.arg(arg);
        }
        Self { command, line }
    }

    /// Creates the command `cargo ARGS` with the nightly toolchain, in the root of `workspace`.
    pub(crate) fn nightly<A: AsRef<OsStr>>(
        workspace: &Workspace,
        args: impl IntoIterator<Item = A>,
    ) -> Self {
        // The environment selects the toolchain that started xtask, so select nightly by name
        // through rustup.
        let nightly = ["run", "nightly", "cargo"].map(OsString::from);
        let args = args.into_iter().map(|arg| arg.as_ref().to_owned());
        Self::installed(workspace, "rustup", nightly.into_iter().chain(args))
    }

    /// Sets an environment variable for this command.
    pub(crate) fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.line = format!("{name}='{}' {}", value.as_ref().display(), self.line);
        self.command.env(name, value);
        self
    }

    /// Appends compiler flags to the inherited `RUSTFLAGS` and builds in the directory `target`.
    /// Changing the flags rebuilds everything, so such a build must not use the normal build
    /// directory.
    pub(crate) fn flags(mut self, flags: &str, target: &Path) -> Self {
        // The encoded variable would take precedence over `RUSTFLAGS`.
        self.command.env_remove("CARGO_ENCODED_RUSTFLAGS");
        let inherited = env::var("RUSTFLAGS").unwrap_or_default();
        self.env("RUSTFLAGS", format!("{inherited} {flags}").trim())
            .env("CARGO_TARGET_DIR", target)
    }

    /// Returns the command line for display.
    pub(crate) fn line(&self) -> &str {
        &self.line
    }

    /// Runs the command with its output on the terminal, and records its duration in `report`.
    ///
    /// # Errors
    ///
    /// Fails if the command cannot be started or exits unsuccessfully.
    pub(crate) fn run(mut self, report: &mut Report) -> Result<(), String> {
        let started = Instant::now();
        let child = self.spawn()?;
        let result = self.wait(child);
        report.ran(&self.line, started.elapsed());
        result
    }

    /// Runs a `cargo test` command, and fails if no test ran. A misspelled filter would otherwise
    /// select nothing and pass.
    pub(crate) fn run_tests(mut self, report: &mut Report) -> Result<(), String> {
        let started = Instant::now();
        self.command.stdout(Stdio::piped());
        let mut child = self.spawn()?;

        let output = BufReader::new(child.stdout.take().expect("the output is piped"));
        let mut has_tests = false;
        for line in output.split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line);
            has_tests |= reports_passed_tests(&line);
            println!("{line}");
        }

        report.ran(&self.line, started.elapsed());
        self.wait(child)?;
        match has_tests {
            true => Ok(()),
            false => Err(format!("`{}` ran no tests; check the name", self.line)),
        }
    }

    fn spawn(&mut self) -> Result<Child, String> {
        eprintln!("$ {}", self.line);
        let child = self.command.spawn();
        child.map_err(|error| format!("cannot start `{}`: {error}", self.line))
    }

    fn wait(&self, mut child: Child) -> Result<(), String> {
        match child.wait() {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(format!("`{}` failed: {status}", self.line)),
            Err(error) => Err(format!("cannot wait for `{}`: {error}", self.line)),
        }
    }

    /// Runs the command and returns its standard output. Standard error goes to the terminal.
    ///
    /// # Errors
    ///
    /// Fails if the command cannot be started, exits unsuccessfully, or prints invalid UTF-8.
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
            .map_err(|error| format!("`{}` printed invalid UTF-8: {error}", self.line))
    }

    /// Returns `true` if the command succeeds, discarding its output. Use it to check whether a
    /// tool is installed.
    pub(crate) fn succeeds(mut self) -> bool {
        let status = self
            .command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
        status.is_ok_and(|status| status.success())
    }

    /// Runs the command with all output redirected to `log`. Returns whether it succeeded.
    ///
    /// # Errors
    ///
    /// Fails if the command cannot be started or the log cannot be accessed. An unsuccessful exit
    /// is not an error.
    pub(crate) fn logged(mut self, log: &Path) -> Result<bool, String> {
        let unusable =
            |error: io::Error| format!("cannot use the log file {}: {error}", log.display());
        let mut file = File::create(log).map_err(unusable)?;
        writeln!(file, "$ {}", self.line).map_err(unusable)?;
        let status = self
            .command
            .stdout(file.try_clone().map_err(unusable)?)
            .stderr(file)
            .status()
            .map_err(|error| format!("cannot start `{}`: {error}", self.line))?;
        Ok(status.success())
    }
}

/// Returns `true` if `line` is the summary of a test binary that ran tests, and all of them passed.
pub(crate) fn reports_passed_tests(line: &str) -> bool {
    let counts = line.strip_prefix("test result: ok. ");
    counts.is_some_and(|counts| !counts.starts_with("0 "))
}
