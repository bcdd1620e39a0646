//! Helper processes, which are further instances of this program.
//!
//! A helper gets its [`Role`] as an argument and reports in lines of JSON. It exits when its
//! standard input is closed, so it cannot outlive the benchmark.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::Ipv4Addr;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;
use std::{hint, thread};

use rm_bench::delay::delayed;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::contest::Recipe;
use crate::peer::failed;
use crate::semaphore::Crowd;
use crate::workload::processes::Writer;

/// The task of a helper process.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Role {
    /// Keeps one CPU busy.
    BusyLoop,
    /// Connects, waits for [`Helper::resume`], uses a full semaphore and reports the result.
    Crowd(Crowd),
    /// Forwards connections to a loopback port with a delay, and reports its own port.
    Proxy { port: u16, each_way: Duration },
    /// Connects, waits for [`Helper::resume`], competes for a write lock and reports the result.
    Writer {
        recipe: Recipe,
        port: u16,
        writer: Writer,
    },
}

/// A running helper process, which is killed on drop.
#[derive(Debug)]
pub(crate) struct Helper {
    child: Child,
    reports: BufReader<ChildStdout>,
}

impl Helper {
    /// Starts a helper, and waits for its first report.
    pub(crate) fn start<T: DeserializeOwned>(role: &Role) -> Result<(Self, T), String> {
        let role = serde_json::to_string(role).map_err(failed("cannot encode a helper's role"))?;
        let mut child = Command::new("/proc/self/exe")
            .args(["--helper", &role])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(failed("cannot start a helper process"))?;
        let reports = BufReader::new(child.stdout.take().expect("piped"));
        let mut helper = Self { child, reports };
        let first = helper.receive()?;
        Ok((helper, first))
    }

    /// Blocks until the helper's next report arrives.
    pub(crate) fn receive<T: DeserializeOwned>(&mut self) -> Result<T, String> {
        let mut line = String::new();
        let read = self.reports.read_line(&mut line);
        if read.map_err(failed("cannot read a helper's report"))? == 0 {
            return Err("a helper process exited without a report".into());
        }
        serde_json::from_str(&line).map_err(failed("invalid report from a helper"))
    }

    /// Lets the helper continue after a report.
    pub(crate) fn resume(&mut self) -> Result<(), String> {
        let input = self.child.stdin.as_mut().expect("piped");
        writeln!(input).map_err(failed("cannot resume a helper"))
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs this process as a helper.
pub(crate) async fn run(role: &str) -> Result<(), String> {
    match serde_json::from_str(role).map_err(failed("invalid --helper"))? {
        Role::BusyLoop => {
            // A spin-loop hint would let a hypervisor deschedule the CPU.
            thread::spawn(|| {
                loop {
                    hint::black_box(());
                }
            });
            report_and_wait(());
        }
        Role::Crowd(crowd) => {
            let tasks = crowd.connect().await?;
            report_and_wait(());
            report_and_wait(crowd.run(&tasks).await?);
        }
        Role::Proxy { port, each_way } => {
            let proxy = delayed((Ipv4Addr::LOCALHOST, port).into(), each_way);
            report_and_wait(proxy.map_err(failed("cannot start the proxy"))?.port());
        }
        Role::Writer {
            recipe,
            port,
            writer,
        } => {
            let client = recipe.connect(port, 1).await?;
            report_and_wait(());
            // The client stays connected, because the other writer may need its cached credit.
            report_and_wait(client.write_in_turn(writer).await?);
        }
    }
    Ok(())
}

/// Sends a report, and blocks until the benchmark resumes this process or exits.
fn report_and_wait(report: impl Serialize) {
    // Both calls fail only if the benchmark has exited.
    let _ = writeln!(io::stdout(), "{}", json!(report));
    drop(io::stdin().lines().next());
}
