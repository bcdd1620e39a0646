//! The light client, which runs in a process of its own.
//!
//! It holds some locks under a short lease, and takes a free lock ten times a second. For each line
//! of input, it prints the figures since the previous line.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use rm_test_support::process::{ChildGuard, Lines};

use crate::{LEASE, Outcome};

/// The first argument of the light client's process.
pub(crate) const COMMAND: &str = "light-client";

/// Interval between two acquisitions.
const INTERVAL: Duration = Duration::from_millis(100);

/// The figures of the light client for one period.
pub(super) struct Figures {
    pub(super) acquires: usize,
    pub(super) slowest: Duration,
    pub(super) lost: usize,
}

/// A handle to the light client's process.
pub(super) struct LightClient {
    child: ChildGuard,
    lines: Lines,
}

impl LightClient {
    /// Starts the process, and waits until it holds the locks `names`.
    pub(super) fn start(address: &str, names: impl Iterator<Item = String>) -> Outcome<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args([COMMAND, address]).args(names);
        let mut child = ChildGuard::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let lines = child.stdout_lines();
        let mut light = Self { child, lines };
        light.next_period()?;
        Ok(light)
    }

    /// Returns the figures of the current period, and starts the next one.
    pub(super) fn next_period(&mut self) -> Outcome<Figures> {
        writeln!(self.child.stdin.as_mut().ok_or("no pipe")?)?;
        let line = self.lines.next().ok_or("the light client has failed")?;
        let mut words = line.split(' ');
        let mut next = || words.next().unwrap_or_default();
        Ok(Figures {
            acquires: next().parse()?,
            slowest: Duration::from_micros(next().parse()?),
            lost: next().parse()?,
        })
    }
}

/// Runs the light client until its input is closed.
pub(crate) async fn run(address: &str, names: impl Iterator<Item = String>) -> Outcome {
    let builder = rm_bench::client::builder(address).lease(LEASE);
    let client = builder.cache_for(Duration::ZERO).connect().await?;
    let mut guards = Vec::new();
    for name in names {
        guards.push(client.rw_lock(name).write_owned().await?);
    }
    let (sender, input) = mpsc::channel();
    std::thread::spawn(move || std::io::stdin().lines().try_for_each(|_| sender.send(())));
    let (mut acquires, mut slowest) = (0, Duration::ZERO);
    for number in 0_u64.. {
        // No other task runs on this thread, so it may block.
        match input.recv_timeout(INTERVAL) {
            Ok(()) => {
                let lost = guards.extract_if(.., |guard| !guard.is_valid()).count();
                println!("{acquires} {} {lost}", slowest.as_micros());
                (acquires, slowest) = (0, Duration::ZERO);
            }
            Err(RecvTimeoutError::Timeout) => {
                let start = Instant::now();
                drop(client.rw_lock(format!("free/{number}")).write().await?);
                slowest = slowest.max(start.elapsed());
                acquires += 1;
            }
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    Ok(())
}
