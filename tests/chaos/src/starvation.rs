//! Measures how long the machine kept the processes of a run from running.
//!
//! A thread samples the time that each thread of each process has waited for a CPU, which Linux
//! reports in `schedstat`. That figure omits a suspended virtual machine and a busy disk, so the
//! sampler also syncs a file and measures its own delay. The `rmctl` processes of a shell are not
//! sampled. They compete for the CPUs on the same terms as the shell.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::participant::Participant;
use crate::record::{Nanos, now};

/// The pause between two samples.
const INTERVAL: Duration = Duration::from_millis(200);
/// The delay in one sample that does not count. Processes that wake up together wait this long for
/// each other on an idle machine, and little of that time is on the path of a renewal.
const ORDINARY_DELAY: Duration = Duration::from_millis(30);

/// The delays since the previous sample.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sample {
    pub(crate) at: Nanos,
    /// The delay of the sampler, which counts for every process.
    pub(crate) machine: Duration,
    /// The longest wait for a CPU among the threads of each process.
    pub(crate) processes: BTreeMap<Participant, Duration>,
}

/// Returns for how long one of `participants` was delayed, according to the samples from `from` up
/// to the first one after `until`. That last sample reports a wait that had not ended at `until`.
pub(crate) fn delay(
    samples: &[Sample],
    participants: &[Participant],
    from: Nanos,
    until: Nanos,
) -> Duration {
    let first = samples.partition_point(|sample| sample.at < from);
    let count = samples.partition_point(|sample| sample.at <= until) + 1;
    let excess = |sample: &Sample| {
        let waits = participants
            .iter()
            .filter_map(|one| sample.processes.get(one));
        let longest = waits.copied().fold(sample.machine, Duration::max);
        longest.saturating_sub(ORDINARY_DELAY)
    };
    samples.iter().take(count).skip(first).map(excess).sum()
}

/// The thread that takes the samples. It ends when this handle is dropped.
#[derive(Debug)]
pub(crate) struct Sampler {
    started: Sender<(Participant, u32)>,
    thread: JoinHandle<Vec<Sample>>,
}

impl Sampler {
    /// Starts sampling. `dir` must be on the disk that the servers use.
    pub(crate) fn start(dir: &Path) -> Result<Self, String> {
        let path = dir.join("sync-probe");
        let file = File::create(&path);
        let file = file.map_err(|error| format!("cannot create {}: {error}", path.display()))?;
        let (started, news) = mpsc::channel();
        let thread = thread::spawn(move || take_samples(&file, &news));
        Ok(Self { started, thread })
    }

    /// Samples the process `id` from now on, in place of the participant's previous process.
    pub(crate) fn follow(&self, participant: Participant, id: u32) {
        let sent = self.started.send((participant, id));
        sent.expect("the sampler is running");
    }

    /// Stops sampling, and returns the samples in chronological order.
    pub(crate) fn finish(self) -> Vec<Sample> {
        drop(self.started);
        self.thread.join().expect("the sampler does not panic")
    }
}

fn take_samples(file: &File, news: &Receiver<(Participant, u32)>) -> Vec<Sample> {
    let (mut ids, mut totals, mut samples) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    let mut previous = Instant::now();
    loop {
        thread::sleep(INTERVAL);
        let synced = file.write_all_at(b"x", 0).and_then(|()| file.sync_data());
        synced.expect("the run's directory is writable");
        loop {
            match news.try_recv() {
                Ok((participant, id)) => drop(ids.insert(participant, id)),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => return samples,
            }
        }

        let wait = |(&participant, &id)| (participant, longest_wait(id, &mut totals));
        let processes = ids.iter().map(wait).collect();
        let elapsed = std::mem::replace(&mut previous, Instant::now()).elapsed();
        samples.push(Sample {
            at: now(),
            machine: elapsed.saturating_sub(INTERVAL),
            processes,
        });
    }
}

/// Returns the longest time that a thread of process `id` has waited for a CPU since the previous
/// call, or zero if the process has exited. `totals` has each thread's total at that call.
fn longest_wait(id: u32, totals: &mut BTreeMap<PathBuf, Nanos>) -> Duration {
    let Ok(threads) = fs::read_dir(format!("/proc/{id}/task")) else {
        return Duration::ZERO;
    };
    let waits = threads.flatten().filter_map(|thread| {
        let path = thread.path().join("schedstat");
        // The fields are the time on a CPU, the time in the run queue, and a count.
        let total: Nanos = fs::read_to_string(&path)
            .ok()?
            .split(' ')
            .nth(1)?
            .parse()
            .ok()?;
        Some(total.saturating_sub(totals.insert(path, total).unwrap_or_default()))
    });
    Duration::from_nanos(waits.max().unwrap_or_default())
}
