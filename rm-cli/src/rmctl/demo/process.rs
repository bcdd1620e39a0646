//! Handles to the demo's child processes.
//!
//! The children run this program's executable and write JSON lines to standard output. They exit
//! when their standard input closes, so they never outlive this process. Dropping a handle kills
//! its children.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Stdio;

use rm_node::internal::task;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::tally::{ClientLine, DemoCounts};
use super::{ServerReady, TIMEOUT};
use crate::args::DemoArgs;
use crate::io::exit::{Exit, Failure};

/// Maximum number of buffered client reports. When the buffer is full, reading from the clients
/// pauses.
const LINES_MAX: usize = 64;

/// The server process.
#[derive(Debug)]
pub(super) struct ServerProcess {
    pub(super) address: String,
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl ServerProcess {
    /// Starts the server and waits until it is listening.
    pub(super) async fn start(dir: &Path) -> Result<Self, Failure> {
        let (child, mut lines) = start("__demo-server", ["--dir".as_ref(), dir.as_os_str()])?;
        let ready: ServerReady = next_line(&mut lines, "the server").await?;
        Ok(Self {
            address: ready.address,
            child,
            lines,
        })
    }

    /// Shuts the server down gracefully and waits for it to exit.
    pub(super) async fn stop(&mut self) -> Result<(), Failure> {
        drop(self.child.stdin.take());
        let ended = timeout(TIMEOUT, async {
            while let Ok(Some(_)) = self.lines.next_line().await {}
            self.child.wait().await
        });
        match ended.await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(Ok(status)) => Err(failed(&format!("the server exited with {status}"))),
            Ok(Err(error)) => Err(Failure::system("cannot wait for the server", &error)),
            Err(_) => Err(failed(&format!(
                "the server did not stop within {TIMEOUT:?}"
            ))),
        }
    }
}

/// The client processes and their latest counters.
#[derive(Debug)]
pub(super) struct ClientProcesses {
    // Keeps the children's standard input open. They exit when it closes.
    _children: Vec<Child>,
    lines: mpsc::Receiver<(usize, Result<ClientLine, Failure>)>,
    latest: Vec<ClientLine>,
}

impl ClientProcesses {
    pub(super) fn start(args: &DemoArgs, address: &str, dir: &Path) -> Result<Self, Failure> {
        let (line, lines) = mpsc::channel(LINES_MAX);
        let mut children = Vec::new();
        for index in 0..args.clients {
            let (index_text, seconds) = (index.to_string(), args.seconds.as_secs_f64().to_string());
            let mut arguments: Vec<&OsStr> = vec!["--endpoint".as_ref(), address.as_ref()];
            arguments.extend([OsStr::new("--dir"), dir.as_os_str()]);
            arguments.extend(["--index", &index_text, "--seconds", &seconds].map(OsStr::new));
            if args.sabotage {
                arguments.push("--sabotage".as_ref());
            }
            let (child, own_lines) = start("__demo-client", arguments)?;
            children.push(child);
            task::spawn(forward(index as usize, own_lines, line.clone()));
        }
        Ok(Self {
            latest: vec![ClientLine::default(); children.len()],
            _children: children,
            lines,
        })
    }

    /// Receives the next report from any client. Returns `true` if all clients have finished. This
    /// method is cancel safe.
    pub(super) async fn next(&mut self) -> Result<bool, Failure> {
        let gone = || failed("the clients exited unexpectedly");
        let (index, line) = self.lines.recv().await.ok_or_else(gone)?;
        self.latest[index] = line?;
        Ok(self.latest.iter().all(|line| line.is_finished))
    }

    /// Returns the sum of all clients' counters.
    pub(super) fn counts(&self) -> DemoCounts {
        let mut sum = DemoCounts::default();
        for line in &self.latest {
            sum.add(&line.counts);
        }
        sum
    }
}

/// Forwards one client's reports until its final report or an error.
async fn forward(
    index: usize,
    mut lines: Lines<BufReader<ChildStdout>>,
    to: mpsc::Sender<(usize, Result<ClientLine, Failure>)>,
) {
    loop {
        let line = next_line::<ClientLine>(&mut lines, "a client").await;
        let is_last = line.as_ref().map_or(true, |line| line.is_finished);
        if to.send((index, line)).await.is_err() || is_last {
            return;
        }
    }
}

/// Reads and parses the next line from a child process. Fails on a timeout, at end of file, or if
/// the line is malformed.
async fn next_line<T: DeserializeOwned>(
    lines: &mut Lines<BufReader<ChildStdout>>,
    who: &str,
) -> Result<T, Failure> {
    let line = timeout(TIMEOUT, lines.next_line()).await;
    let line = line.map_err(|_| failed(&format!("{who} produced no output for {TIMEOUT:?}")))?;
    let line = line.ok().flatten();
    let line = line.ok_or_else(|| failed(&format!("{who} exited early; see its output above")))?;
    serde_json::from_str(&line)
        .map_err(|error| failed(&format!("{who} printed the invalid line '{line}': {error}")))
}

fn start<'a>(
    command: &str,
    arguments: impl IntoIterator<Item = &'a OsStr>,
) -> Result<(Child, Lines<BufReader<ChildStdout>>), Failure> {
    let own = std::env::current_exe();
    let own =
        own.map_err(|error| Failure::system("cannot find this program's executable", &error))?;
    let child = Command::new(own)
        .arg(command)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        // Keep Ctrl-C from reaching the children. The parent handles it and stops them.
        .process_group(0)
        .kill_on_drop(true)
        .spawn();
    let mut child = child.map_err(|error| Failure::system("cannot start a process", &error))?;
    let stdout = child
        .stdout
        .take()
        .expect("stdout is piped and not yet taken");
    Ok((child, BufReader::new(stdout).lines()))
}

fn failed(what: &str) -> Failure {
    Failure::new(Exit::SYSTEM, what)
}
