//! Starts, signals and stops the processes of a run. Each has its own log file.
//!
//! Each process is started through `rm-chaos tied PROGRAM ..`, which asks the kernel to kill it
//! when its parent dies and then executes the program. No process therefore outlives the run,
//! however the run ends.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fmt::Display;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{
    Pid, Signal, kill_process, kill_process_group, set_parent_process_death_signal,
};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::watch;
use tokio::time::timeout;

/// A running process.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    /// The process's standard input. A client process runs until this pipe is closed.
    stdin: Option<ChildStdin>,
    /// The output line that signaled readiness, or `None` until then.
    ready: watch::Receiver<Option<String>>,
}

impl Process {
    /// Starts `command` and appends its output to the file `log`. The process is ready once it
    /// prints a line that contains `ready`.
    pub(crate) fn start(
        mut command: Command,
        log: &Path,
        ready: &'static str,
    ) -> Result<Self, String> {
        let program = format!("{:?}", command.as_std());
        let failed = |error| format!("cannot start {program}: {error}");
        let mut file = OpenOptions::new();
        let mut file = file.create(true).append(true).open(log).map_err(failed)?;
        writeln!(file, "$ {program}").map_err(failed)?;
        let stderr = file.try_clone().map_err(failed)?;
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(stderr)
            .process_group(0)
            .kill_on_drop(true);
        let mut child = command.spawn().map_err(failed)?;
        let stdin = child.stdin.take();
        let stdout = child.stdout.take().expect("piped just above");
        let (tx, rx) = watch::channel(None);
        tokio::spawn(keep_output(stdout, file, ready, tx));
        Ok(Self {
            child,
            stdin,
            ready: rx,
        })
    }

    /// Waits for the readiness line and returns it.
    pub(crate) async fn ready(&self, within: Duration) -> Result<String, String> {
        let mut ready = self.ready.clone();
        let line = timeout(within, ready.wait_for(Option::is_some)).await;
        match line {
            Ok(Ok(line)) => Ok(line.clone().expect("the wait ensures a value")),
            Ok(Err(_)) => Err("the process exited before it was ready".into()),
            Err(_) => Err(format!("the process was not ready within {within:?}")),
        }
    }

    /// Returns the process ID, or `None` once the process has been reaped.
    pub(crate) fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Returns a receiver for the readiness line.
    pub(crate) fn watch_ready(&self) -> watch::Receiver<Option<String>> {
        self.ready.clone()
    }

    /// Sends a signal to the whole process group. For a shell client, the group includes every
    /// `rmctl` that it started.
    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(group) = id_of(&self.child) {
            // The process may have just ended.
            let _ = kill_process_group(group, signal);
        }
    }

    /// Closes the process's standard input, which makes a client stop.
    pub(crate) fn close_stdin(&mut self) {
        self.stdin = None;
    }

    /// Kills the process and waits for it to exit.
    pub(crate) async fn kill(mut self) {
        // This fails if the process has already exited.
        let _ = self.child.kill().await;
    }

    /// Waits for the process to exit. Kills it and returns `None` if it is still running after
    /// `within`.
    pub(crate) async fn ended(mut self, within: Duration) -> Option<ExitStatus> {
        match timeout(within, self.child.wait()).await {
            Ok(status) => status.ok(),
            Err(_) => {
                self.kill().await;
                None
            }
        }
    }

    /// Returns the exit status if the process has exited.
    pub(crate) fn has_ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }
}

/// Returns the path of the running program.
pub(crate) fn this_program() -> Result<PathBuf, String> {
    std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))
}

/// Compiles the C code `text` into the shared library `name` in `dir`, and returns its path.
pub(crate) async fn compile_library(dir: &Path, name: &str, text: &str) -> Result<PathBuf, String> {
    let (source, library) = (
        dir.join(format!("{name}.c")),
        dir.join(format!("{name}.so")),
    );
    let failed = |cause: &dyn Display| format!("cannot compile {}: {cause}", source.display());
    fs::write(&source, text).map_err(|error| failed(&error))?;
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-o"]);
    cc.args([&library, &source]).arg("-ldl");
    let output = cc.output().await;
    let output = output.map_err(|error| failed(&format!("cannot run cc: {error}")))?;
    if !output.status.success() {
        return Err(failed(&String::from_utf8_lossy(&output.stderr)));
    }
    Ok(library)
}

/// Adds `library` to the libraries that `command` preloads.
pub(crate) fn preload(command: &mut Command, library: &Path) {
    let mut all = library.as_os_str().to_owned();
    let earlier = command
        .as_std()
        .get_envs()
        .find(|(name, _)| *name == "LD_PRELOAD");
    if let Some((_, Some(earlier))) = earlier {
        all.push(":");
        all.push(earlier);
    }
    command.env("LD_PRELOAD", all);
}

/// Sends a signal to `child` alone.
pub(crate) fn send(child: &Child, signal: Signal) {
    if let Some(id) = id_of(child) {
        // The process may have just ended.
        let _ = kill_process(id, signal);
    }
}

/// Returns the process ID of `child`, or `None` once it has been reaped. The ID cannot be reused
/// before that.
fn id_of(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.cast_signed())
}

/// Copies a process's output to its log, and publishes the readiness line.
async fn keep_output(
    stdout: ChildStdout,
    mut log: fs::File,
    ready: &str,
    tx: watch::Sender<Option<String>>,
) {
    let mut lines = BufReader::new(stdout).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        // A log write error should not stop the run.
        let _ = writeln!(log, "{line}");
        if tx.borrow().is_none() && line.contains(ready) {
            tx.send_replace(Some(line));
        }
    }
}

/// Executes the command `words`, arranging for it to be killed when the parent dies. Returns only
/// on failure.
pub(crate) fn tied(words: &[OsString]) -> Result<Infallible, String> {
    let [program, arguments @ ..] = words else {
        return Err("no program specified".into());
    };
    let killed = set_parent_process_death_signal(Some(Signal::KILL));
    killed.map_err(|error| format!("cannot set the parent-death signal: {error}"))?;
    let error = std::process::Command::new(program).args(arguments).exec();
    let program = Path::new(program).display();
    Err(format!("cannot run {program}: {error}"))
}
