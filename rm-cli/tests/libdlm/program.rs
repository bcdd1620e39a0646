//! A wrapper for `c/commands.c`, a `libdlm` program that a test controls by sending it one command
//! per line.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::Output;
use std::sync::LazyLock;

use rm_dlm::Mode;
use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::library::{Library, run_at};
use rm_test_support::cli::objects;
use rm_test_support::process::Running;
use tempfile::TempDir;

pub(crate) const NOQUEUE: u32 = 0x1;
pub(crate) const CONVERT: u32 = 0x4;
pub(crate) const PERSISTENT: u32 = 0x80;
pub(crate) const WAIT: u32 = 0x8000_0000;

static WITH_THREADS: LazyLock<(PathBuf, TempDir)> = LazyLock::new(|| compile(Library::Threads));
static WITHOUT_THREADS: LazyLock<(PathBuf, TempDir)> =
    LazyLock::new(|| compile(Library::NoThreads));

fn compile(library: Library) -> (PathBuf, TempDir) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    (library.compile_file("commands.c", dir.path()), dir)
}

/// Builds the libraries and programs in advance, so that the build does not run during a short
/// lease.
pub(crate) fn prepare() {
    LazyLock::force(&WITH_THREADS);
    LazyLock::force(&WITHOUT_THREADS);
}

/// A running program. It uses the lockspace `default`.
pub(crate) struct Program(pub(crate) Running);

impl Program {
    /// Starts a program that has not joined the lockspace.
    pub(crate) fn start(host: &Agent, library: Library) -> Self {
        let (path, _) = match library {
            Library::Threads => &*WITH_THREADS,
            Library::NoThreads => &*WITHOUT_THREADS,
        };
        Self(Running::start(run_at(host, path, &[])))
    }

    pub(crate) fn join_with(host: &Agent, library: Library) -> Self {
        let mut program = Self::start(host, library);
        program.ok("join");
        program
    }

    pub(crate) fn join(host: &Agent) -> Self {
        Self::join_with(host, Library::Threads)
    }

    /// Starts a program that holds EX on the lock `disk`.
    pub(crate) fn holding(host: &Agent, flags: u32) -> Self {
        let mut program = Self::join(host);
        assert_eq!(program.lock(0, WAIT | flags, Mode::Ex), "granted");
        program
    }

    pub(crate) fn send(&mut self, command: &str) {
        let stdin = self.0.child.stdin.as_mut().expect("piped");
        let line = format!("{command}\n");
        stdin.write_all(line.as_bytes()).expect("the program runs");
    }

    pub(crate) fn ask(&mut self, command: &str) -> String {
        self.send(command);
        self.0.lines.next().expect("the program answers")
    }

    #[track_caller]
    pub(crate) fn ok(&mut self, command: &str) {
        assert_eq!(self.ask(command), "ok", "{command}");
    }

    /// Calls `function` with the status block `block`. If the function takes a lock name, the name
    /// is `disk`.
    pub(crate) fn call(&mut self, function: &str, block: u8, flags: u32, mode: Mode) -> String {
        self.ask(&format!("{function} {block} {flags:x} {} disk", mode as u8))
    }

    pub(crate) fn lock(&mut self, block: u8, flags: u32, mode: Mode) -> String {
        self.call("dlm_ls_lockx", block, flags, mode)
    }

    /// Tries to take EX on the lock `disk`.
    pub(crate) fn try_lock(&mut self) -> String {
        self.lock(7, WAIT | NOQUEUE, Mode::Ex)
    }
}

/// Runs `rmctl --json dlm` with `args` on a host.
pub(crate) fn rmctl_dlm(host: &Agent, args: &[&str]) -> Output {
    let socket = host.runtime_dir.path().join("rm/dlm.sock");
    let socket = socket.display().to_string();
    host.run(&[&["--json", "dlm", "--socket", &socket], args].concat())
}

/// Returns the total number of locks that `rmctl dlm ls` lists.
pub(crate) fn listed_locks(host: &Agent) -> u64 {
    let spaces = objects(&rmctl_dlm(host, &["ls"]));
    let counts = spaces.iter().map(|space| space["locks"].as_u64());
    counts.map(|count| count.expect("a number")).sum()
}
