//! The worker processes, and the state that their events describe.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

use rm_bench::line_socket::Measured;
use rm_test_support::process::ChildGuard;

const PROCESSES: usize = 4;
/// A state counts as settled if no event follows for this long.
pub(crate) const QUIET_TIME: Duration = Duration::from_secs(1);
/// Maximum duration of one wait.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A line of output, and the time at which it was read.
pub(crate) type Event = (Instant, String);

/// Starts `command`, and sends the lines of its output to `events`.
pub(crate) fn spawn(command: &mut Command, events: &Sender<Event>) -> Measured<ChildGuard> {
    let mut child = ChildGuard::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
    let (output, events) = (child.stdout.take().ok_or("no pipe")?, events.clone());
    thread::spawn(move || {
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        lines.try_for_each(|line| events.send((Instant::now(), line)))
    });
    Ok(child)
}

pub(crate) struct Workers {
    processes: Vec<ChildGuard>,
    events: Receiver<Event>,
    /// The process of each running client.
    placement: BTreeMap<String, usize>,
    started: usize,
    /// The pairs of an owner and a shard.
    pub(crate) owned: BTreeSet<(String, String)>,
    /// The latest state that each watcher has reported.
    pub(crate) seen: BTreeMap<String, String>,
    /// The time of each acquisition of a shard or role.
    pub(crate) acquisitions: Vec<Instant>,
}

impl Workers {
    pub(crate) fn start() -> Measured<Self> {
        let (sender, events) = mpsc::channel();
        let program = std::env::current_exe()?;
        let start = |_| spawn(Command::new(&program).arg("--worker"), &sender);
        Ok(Self {
            processes: (0..PROCESSES).map(start).collect::<Result<_, _>>()?,
            events,
            placement: BTreeMap::new(),
            started: 0,
            owned: BTreeSet::new(),
            seen: BTreeMap::new(),
            acquisitions: Vec::new(),
        })
    }

    /// Starts the client `name` in the next process.
    pub(crate) fn add(&mut self, verb: &str, name: &str, arguments: &str) -> Measured<()> {
        let process = self.started % PROCESSES;
        self.started += 1;
        self.placement.insert(name.into(), process);
        self.send(process, &format!("{verb} {name} {arguments}\n"))
    }

    /// Shuts down the client `name` gracefully.
    pub(crate) fn stop(&mut self, name: &str) -> Measured<()> {
        let process = self.placement.remove(name).ok_or("unknown client")?;
        self.seen.remove(name);
        self.send(process, &format!("stop {name}\n"))
    }

    fn send(&mut self, process: usize, line: &str) -> Measured<()> {
        let input = self.processes[process].stdin.as_mut().ok_or("no pipe")?;
        Ok(input.write_all(line.as_bytes())?)
    }

    /// Returns `true` if exactly `count` watchers have reported, and all of them see `state`.
    pub(crate) fn all_see(&self, count: usize, state: &str) -> bool {
        self.seen.len() == count && self.seen.values().all(|seen| seen == state)
    }

    /// Waits until `is_right` accepts a settled state. Returns the time from `start` to the last
    /// event.
    pub(crate) fn settle(
        &mut self,
        start: Instant,
        is_right: impl Fn(&Self) -> bool,
    ) -> Measured<Duration> {
        let mut last = start;
        while start.elapsed() < TIMEOUT {
            match self.events.recv_timeout(QUIET_TIME) {
                Ok((time, line)) => {
                    self.apply(time, &line)?;
                    last = last.max(time);
                }
                Err(_) if is_right(self) => return Ok(last - start),
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(format!("the clients did not settle within {TIMEOUT:?}").into())
    }

    fn apply(&mut self, time: Instant, line: &str) -> Measured<()> {
        match Vec::from_iter(line.split(' '))[..] {
            ["owns", name, shard] => {
                self.owned.insert((name.into(), shard.into()));
                self.acquisitions.push(time);
            }
            ["drops", name, shard] => drop(self.owned.remove(&(name.into(), shard.into()))),
            ["sees", name, _] if !self.placement.contains_key(name) => {}
            ["sees", name, state] => drop(self.seen.insert(name.into(), state.into())),
            _ => return Err(format!("a worker printed {line:?}").into()),
        }
        Ok(())
    }
}
