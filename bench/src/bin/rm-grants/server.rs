//! Runs the server as a separate process on a dedicated CPU.
//!
//! The server prints its address, and then prints its CPU time for each input line. It exits
//! immediately at end of input, so the cost of client disconnects is not measured.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use rm_bench::baseline::process_cpu_time;
use rm_net::Node;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// The argument that makes this program run as the server.
pub(crate) const ARGUMENT: &str = "server";

/// A running server, which is stopped on drop.
pub(crate) struct Server {
    process: Child,
    input: Option<ChildStdin>,
    output: Lines<BufReader<ChildStdout>>,
    /// The server's listen address.
    pub(crate) address: String,
}

impl Server {
    /// Starts a server.
    ///
    /// # Errors
    ///
    /// Fails if the server does not start.
    pub(crate) fn start() -> Result<Self, String> {
        Self::start_with(Command::new("/proc/self/exe"))
    }

    /// Starts a server with `command`, which must run this program.
    ///
    /// # Errors
    ///
    /// Fails if the server does not start.
    pub(crate) fn start_with(mut command: Command) -> Result<Self, String> {
        let command = command
            .arg(ARGUMENT)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let started = command.spawn();
        let mut process = started.map_err(|error| format!("cannot start the server: {error}"))?;
        let output = process.stdout.take().expect("piped");
        let mut server = Self {
            input: process.stdin.take(),
            output: BufReader::new(output).lines(),
            process,
            address: String::new(),
        };
        server.address = server.line()?;
        Ok(server)
    }

    /// Stops the server and waits for it to exit.
    pub(crate) fn end(&mut self) {
        self.input = None;
        let _ = self.process.wait();
    }

    /// Returns the server's cumulative CPU time.
    ///
    /// # Errors
    ///
    /// Fails if the server has died.
    pub(crate) fn cpu_time(&mut self) -> Result<Duration, String> {
        let input = self.input.as_mut().expect("the server's input is open");
        writeln!(input).map_err(|error| format!("cannot write to the server: {error}"))?;
        let line = self.line()?;
        let spent = line.parse().map(Duration::from_nanos);
        spent.map_err(|_| format!("unexpected server output: {line}"))
    }

    fn line(&mut self) -> Result<String, String> {
        let line = self.output.next().ok_or("the server has died")?;
        line.map_err(|error| format!("cannot read from the server: {error}"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.end();
    }
}

/// Runs the server until end of input.
///
/// # Errors
///
/// Fails if the server cannot start or its input cannot be read.
pub(crate) fn serve() -> Result<(), String> {
    pin_to_cpus(Side::Server)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .map_err(|error| format!("cannot start the runtime: {error}"))?;
    let dir = tempfile::tempdir()
        .map_err(|error| format!("cannot create a temporary directory: {error}"))?;
    let start = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
    let node = runtime.block_on(start.start());
    let node = node.map_err(|error| format!("cannot start the server: {error}"))?;
    println!("{}", node.local_addr().expect("the server is listening"));
    for line in std::io::stdin().lines() {
        line.map_err(|error| format!("cannot read standard input: {error}"))?;
        println!("{}", process_cpu_time().as_nanos());
    }
    drop(dir);
    std::process::exit(0)
}

/// A side of the benchmark, client or server. Each side runs on its own CPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// The clients use all CPUs except the server's.
    Clients,
    /// The server uses the last CPU.
    Server,
}

/// Pins this thread and the threads that it spawns to the CPUs of `side`. With only one CPU, both
/// sides share it.
///
/// # Errors
///
/// Fails if the CPU affinity cannot be read or set.
pub(crate) fn pin_to_cpus(side: Side) -> Result<(), String> {
    let failed = |error| format!("cannot set the CPU affinity: {error}");
    let all = sched_getaffinity(None).map_err(failed)?;
    let numbers: Vec<usize> = (0..CpuSet::MAX_CPU)
        .filter(|&cpu| all.is_set(cpu))
        .collect();
    let Some((&last, others @ [_, ..])) = numbers.split_last() else {
        return Ok(());
    };
    let mut mine = CpuSet::new();
    match side {
        Side::Clients => others.iter().for_each(|&cpu| mine.set(cpu)),
        Side::Server => mine.set(last),
    }
    sched_setaffinity(None, &mine).map_err(failed)
}
