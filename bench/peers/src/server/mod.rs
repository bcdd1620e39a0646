//! Finds and starts real servers on loopback, and describes their settings.
//!
//! Each server gets its own directory and a free port. It uses default settings, except as reported
//! by [`Server::settings`]. Dropping the [`Server`] kills the process and removes the directory.

mod process;

use std::env;
use std::ffi::OsString;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use tempfile::TempDir;

use self::process::{Ending, NOBODY, Process, User, command};
use crate::peer::failed;

/// Timeout for server startup.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between readiness checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Number of ports to try, in case another process takes a port before the server binds it.
const ATTEMPTS: u32 = 3;
/// A memory-backed directory.
const MEMORY: &str = "/dev/shm";

/// A lock service.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Product {
    /// This project's server (always included)
    Rmd,
    /// The lock recipes of etcd's Go client library
    Etcd,
    /// Redisson-style scripts, SET NX PX, and the read-write lock of distkit
    Redis,
    /// Advisory locks
    Postgres,
}

/// Where a server stores its files.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Data {
    Disk,
    Memory,
}

impl Data {
    fn directory(self) -> Result<TempDir, String> {
        let directory = match self {
            Self::Disk => tempfile::tempdir(),
            Self::Memory => tempfile::tempdir_in(MEMORY),
        };
        directory.map_err(failed("cannot create the server's directory"))
    }
}

impl Product {
    /// Returns installation instructions.
    pub(crate) const fn install(self) -> &'static str {
        match self {
            Self::Rmd => "cargo build --release --package rm-cli --bin rmd",
            Self::Etcd => "apt-get install etcd-server, or set RM_ETCD to the path of the program",
            Self::Redis => "apt-get install redis-server",
            Self::Postgres => "apt-get install postgresql",
        }
    }

    /// Returns `true` if the product is installed.
    pub(crate) fn is_installed(self) -> bool {
        self.program().is_some()
    }

    fn program(self) -> Option<PathBuf> {
        match self {
            Self::Rmd => {
                let sibling = env::current_exe().ok()?.with_file_name("rmd");
                let program = env::var_os("RM_RMD").map_or(sibling, PathBuf::from);
                program.is_file().then_some(program)
            }
            Self::Etcd => {
                env::var_os("RM_ETCD").map_or_else(|| on_path("etcd"), |it| Some(it.into()))
            }
            Self::Redis => on_path("redis-server"),
            Self::Postgres => on_path("postgres").or_else(newest_postgres),
        }
    }

    fn arguments(self, dir: &Path, port: u16) -> Vec<OsString> {
        let path = |name: &str| dir.join(name).into_os_string();
        let words = |words: &[&str]| words.iter().map(OsString::from).collect::<Vec<_>>();
        let number = port.to_string();
        match self {
            Self::Rmd => {
                let mut all = words(&["--log", "off", "--name", &name(port), "--listen"]);
                all.extend([address(port).into(), "--data-dir".into(), path("data")]);
                all.push("--wait-if-empty=false".into());
                all
            }
            Self::Etcd => etcd(dir, port),
            Self::Redis => {
                let mut all = words(&["--bind", "127.0.0.1", "--port", &number, "--dir"]);
                all.push(dir.into());
                all
            }
            Self::Postgres => {
                let mut all = words(&["-h", "127.0.0.1", "-p", &number]);
                all.extend(words(&["-c", "unix_socket_directories=", "-D"]));
                all.push(path("data"));
                // Make the lock table large enough for 100,000 locks. The default holds about
                // 6,400.
                all.extend(words(&["-c", "max_locks_per_transaction=2048"]));
                all
            }
        }
    }

    /// Creates the files that the server needs at startup.
    fn prepare(self, dir: &Path) -> Result<(), String> {
        match self {
            Self::Postgres => make_cluster(dir),
            Self::Rmd | Self::Etcd | Self::Redis => Ok(()),
        }
    }

    const fn user(self) -> User {
        match self {
            Self::Postgres => User::NotRoot,
            _ => User::Own,
        }
    }

    const fn ending(self) -> Ending {
        match self {
            Self::Postgres => Ending::Interrupted,
            _ => Ending::Killed,
        }
    }
}

/// A running server.
#[derive(Debug)]
pub(crate) struct Server {
    // Declared before `dir`, so that the process exits before its directory is removed.
    process: Process,
    dir: TempDir,
    product: Product,
    data: Data,
    port: u16,
}

impl Server {
    /// Starts a server with the extra arguments `more`, and waits until `connect` succeeds.
    ///
    /// # Errors
    ///
    /// Fails if the server does not start. The error includes the last lines of its log.
    pub(crate) async fn start<C>(
        product: Product,
        data: Data,
        more: &[&str],
        connect: impl AsyncFn(&Self) -> Result<C, String>,
    ) -> Result<(Self, C), String> {
        let mut failure = String::new();
        for _ in 0..ATTEMPTS {
            let mut server = Self::spawn(product, data, more)?;
            match server.ready(&connect).await {
                Ok(client) => return Ok((server, client)),
                Err(why) => failure = why,
            }
        }
        Err(failure)
    }

    fn spawn(product: Product, data: Data, more: &[&str]) -> Result<Self, String> {
        let port = free_port()?;
        Self::spawn_with(product, data, port, |dir| {
            let mut arguments = product.arguments(dir, port);
            arguments.extend(more.iter().map(OsString::from));
            arguments
        })
    }

    /// Starts a server without waiting for it. `arguments` gets the server's directory.
    pub(crate) fn spawn_with(
        product: Product,
        data: Data,
        port: u16,
        arguments: impl FnOnce(&Path) -> Vec<OsString>,
    ) -> Result<Self, String> {
        let program = product.program();
        let program = program.ok_or_else(|| format!("not installed: {}", product.install()))?;
        let dir = data.directory()?;
        product.prepare(dir.path())?;

        let arguments = arguments(dir.path());
        let ending = product.ending();
        let command = command(program, arguments, product.user(), ending);
        Ok(Self {
            process: Process::start(command, &dir.path().join("log"), ending)?,
            dir,
            product,
            data,
            port,
        })
    }

    async fn ready<C>(
        &mut self,
        connect: &impl AsyncFn(&Self) -> Result<C, String>,
    ) -> Result<C, String> {
        let began = Instant::now();
        loop {
            // Check that the port accepts connections first, because some clients retry forever.
            let why = match TcpStream::connect(self.address()) {
                Ok(_) => match connect(self).await {
                    Ok(client) => return Ok(client),
                    Err(why) => why,
                },
                Err(error) => error.to_string(),
            };
            if !self.process.runs() || began.elapsed() >= TIMEOUT {
                let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
                let said: Vec<_> = log.lines().rev().take(10).collect();
                let said = said.into_iter().rev().collect::<Vec<_>>().join("\n");
                return Err(format!("{:?} failed to start: {why}\n{said}", self.product));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) const fn port(&self) -> u16 {
        self.port
    }

    pub(crate) fn address(&self) -> String {
        address(self.port)
    }

    /// Returns the server's memory use in bytes.
    pub(crate) fn memory(&self) -> Result<u64, String> {
        self.process.memory()
    }

    /// Returns the CPU time that the server has used.
    pub(crate) fn cpu_time(&self) -> Duration {
        self.process.cpu_time()
    }

    /// Returns the server's version number.
    pub(crate) fn version(&self) -> Result<String, String> {
        let program = self.product.program();
        let program = program.ok_or("the server program is no longer installed")?;
        let output = Command::new(program).arg("--version").output();
        let output = output.map_err(failed("cannot query the version"))?;

        let text = String::from_utf8_lossy(&output.stdout);
        let line = text.lines().next().unwrap_or_default();
        let number = |word: &&str| {
            let word = word.trim_start_matches("v=");
            word.starts_with(|first: char| first.is_ascii_digit())
        };
        let word = line.split_whitespace().find(number).unwrap_or(line);
        Ok(word.trim_start_matches("v=").to_owned())
    }

    /// Describes the settings that affect the results.
    pub(crate) fn settings(&self) -> String {
        let place = match self.data {
            Data::Disk => "files on disk",
            Data::Memory => "files in memory",
        };
        match self.product {
            Product::Rmd => {
                "lease 15 s; locks in memory; the epoch on disk, synchronized at the start".into()
            }
            Product::Etcd => format!("{place}; one member; every change synchronized before the answer; lease 60 s"),
            Product::Redis => format!("{place}; snapshots as by default; no append-only file, so nothing is synchronized"),
            Product::Postgres => {
                "locks in shared memory: nothing is written; max_locks_per_transaction = 2048 (by default 64); TCP".into()
            }
        }
    }
}

fn etcd(dir: &Path, port: u16) -> Vec<OsString> {
    let client = format!("http://127.0.0.1:{port}");
    // etcd requires a peer address even if it has no peers.
    let peer = "http://127.0.0.1:0";
    let mut all: Vec<OsString> = vec!["--data-dir".into(), dir.join("data").into()];
    let words = [
        ("--name", "peers"),
        ("--listen-client-urls", &client),
        ("--advertise-client-urls", &client),
        ("--listen-peer-urls", peer),
        ("--initial-advertise-peer-urls", peer),
        ("--initial-cluster", &format!("peers={peer}")),
        ("--logger", "zap"),
        ("--log-level", "error"),
    ];
    for (name, value) in words {
        all.extend([name.into(), value.into()]);
    }
    all
}

/// Creates PostgreSQL's data directory. PostgreSQL refuses to run as root, so if this program runs
/// as root, the directory is given to the user [`NOBODY`].
fn make_cluster(dir: &Path) -> Result<(), String> {
    let user = User::NotRoot;
    if user.changes() {
        let owner = Some(NOBODY);
        std::os::unix::fs::chown(dir, owner, owner).map_err(failed("postgres"))?;
    }
    let program = Product::Postgres.program();
    let folder = program.and_then(|it| Some(it.canonicalize().ok()?.parent()?.to_owned()));
    let sibling = folder.map(|folder| folder.join("initdb"));
    let initdb = sibling
        .filter(|it| it.is_file())
        .or_else(|| on_path("initdb"));
    let initdb = initdb.ok_or(
        "initdb was not found in postgres's directory or on PATH; run apt-get install postgresql",
    )?;
    let mut args: Vec<OsString> = vec!["-D".into(), dir.join("data").into()];
    args.extend(["-U", "postgres", "-A", "trust", "--locale=C", "--no-sync"].map(OsString::from));
    let output = command(initdb, args, user, Ending::Killed).output();
    let output = output.map_err(failed("postgres: cannot run initdb"))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(format!("postgres: initdb failed: {}", said.trim()))
}

/// Finds the newest PostgreSQL server. Debian installs each version in its own directory outside
/// `PATH`.
fn newest_postgres() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    let programs = versions.filter_map(|version| {
        let number: u32 = version.file_name().to_str()?.parse().ok()?;
        let program = version.path().join("bin/postgres");
        program.is_file().then_some((number, program))
    });
    programs.max().map(|(_, program)| program)
}

fn on_path(program: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    let found = env::split_paths(&path).map(|dir| dir.join(program));
    found.into_iter().find(|program| program.is_file())
}

pub(crate) fn free_port() -> Result<u16, String> {
    let listener = TcpListener::bind("127.0.0.1:0").map_err(failed("cannot find a free port"))?;
    let address = listener
        .local_addr()
        .map_err(failed("cannot find a free port"))?;
    Ok(address.port())
}

fn name(port: u16) -> String {
    format!("peer-{port}")
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}
