//! Support for multi-process examples: starts copies of this program with other arguments and
//! collects their output.

#![allow(dead_code, reason = "each example uses only some of these items")]

use std::io::{self, BufRead as _, BufReader};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

/// How long to wait for a line of output. It is generous to allow for slow machines.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Child processes and their output lines, merged in arrival order.
pub(crate) struct Children {
    children: Vec<(String, Child, Option<ChildStdin>)>,
    said: (Sender<String>, Receiver<String>),
}

impl Children {
    pub(crate) fn new() -> Self {
        Self {
            children: Vec::new(),
            said: channel(),
        }
    }

    /// Starts this program with `arguments`. Its output is available through [`next`](Self::next).
    pub(crate) fn start(&mut self, name: &str, arguments: &[&str]) -> io::Result<()> {
        let mut child = Command::new(std::env::current_exe()?)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let (stdin, stdout) = (child.stdin.take(), child.stdout.take());
        let tell = self.said.0.clone();
        thread::spawn(move || {
            let lines = stdout.map(|it| BufReader::new(it).lines());
            for line in lines.into_iter().flatten().map_while(Result::ok) {
                println!("{line}");
                if tell.send(line).is_err() {
                    return;
                }
            }
        });
        self.children.push((name.into(), child, stdin));
        Ok(())
    }

    /// Returns the next output line that contains `part`, from any child. Other lines are skipped.
    pub(crate) fn next(&self, part: &str) -> Result<String, String> {
        loop {
            let line = self.said.1.recv_timeout(TIMEOUT);
            let line = line.map_err(|_| format!("no process printed '{part}'"))?;
            if line.contains(part) {
                return Ok(line);
            }
        }
    }

    /// Sends a signal to the child called `name`.
    pub(crate) fn signal(&self, name: &str, signal: Signal) -> io::Result<()> {
        let found = self.children.iter().find(|(other, ..)| other == name);
        let id = found.and_then(|(_, child, _)| i32::try_from(child.id()).ok());
        let pid = id.and_then(Pid::from_raw).ok_or(io::ErrorKind::NotFound)?;
        Ok(kill_process(pid, signal)?)
    }

    /// Asks a child to exit gracefully by closing its standard input.
    pub(crate) fn request_exit(&mut self, name: &str) {
        let found = self.children.iter_mut().find(|(other, ..)| other == name);
        if let Some((_, _, stdin)) = found {
            *stdin = None;
        }
    }

    /// Asks all children to exit and waits for them.
    pub(crate) fn join(mut self) -> io::Result<()> {
        for (_, child, stdin) in &mut self.children {
            *stdin = None;
            child.wait()?;
        }
        Ok(())
    }
}

impl Drop for Children {
    fn drop(&mut self) {
        for (_, child, _) in &mut self.children {
            // The child may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Waits until standard input closes, which is the request to exit.
pub(crate) async fn wait_for_exit_request() {
    let mut nothing = tokio::io::stdin();
    // Ignore both the input and any read error.
    let _ = tokio::io::copy(&mut nothing, &mut tokio::io::sink()).await;
}
