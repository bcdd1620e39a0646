//! Drives a whole run, from network setup to the report.
//!
//! ```text
//! start     start the servers and the listeners, and wait one lease without faults
//! single    inject faults one at a time, printing each with its time
//! faults    start the workers and the shells, and inject overlapping faults
//! healing   end all active faults; every client must then be served
//! checks    check the records, registers, processes and logs
//! ```
//!
//! If there are violations, the directory with the records and logs is kept. The report prints its
//! path and the command that repeats the schedule.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use tokio::signal::ctrl_c;
use tokio::time::{Instant, sleep_until};

use crate::client::RECORD;
use crate::cluster::{Cluster, Settings, log_path};
use crate::faults::Fault;
use crate::heartbeat::Heartbeats;
use crate::history::{self, Phases, Turn};
use crate::network::{Network, NetworkChoice};
use crate::participant::{Coordinator, Group, Layout};
use crate::process::this_program;
use crate::record::{self, now};
use crate::register::Register;
use crate::report::{Judgment, Report};
use crate::schedule::Schedule;
use crate::single_faults::SingleFaults;
use crate::survival::{Injected, Survival};
use crate::{disk, notifications, register_checks};

/// Interval between process status checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How late a step of the schedule may be before the rest of the schedule is postponed.
const LATENESS_MAX: Duration = Duration::from_millis(300);
/// Length of the healed phase, which follows the faults, in lease periods. It lets every client get
/// a grant even after the longest allowed wait.
const HEALED_LEASES: u32 = 9;
/// Maximum total number of client and server processes.
const PROCESSES_MAX: usize = 100;

/// The options of a run.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RunArgs {
    /// Duration of the run in minutes, including the healed phase
    #[arg(long, default_value_t = 1.0, value_name = "N")]
    minutes: f64,
    /// Seed for the fault schedule [default: random, and printed]
    #[arg(long)]
    seed: Option<u64>,
    /// How the servers agree on cluster membership
    #[arg(long, value_enum, default_value_t = Coordinator::Etcd)]
    coordinator: Coordinator,
    /// Start the members with --member-promises, and give each a data directory
    #[arg(long)]
    member_promises: bool,
    /// Number of servers [default: 1 standalone, 3 with etcd]
    #[arg(long)]
    servers: Option<usize>,
    /// Number of workers; two listeners, two shells and an agent are added
    #[arg(long, default_value_t = 10)]
    clients: usize,
    /// How packets are dropped
    #[arg(long, value_enum, default_value_t = NetworkChoice::Auto)]
    network: NetworkChoice,
    /// Lease duration in milliseconds. A shorter lease fits more faults into a run
    #[arg(long, default_value_t = 3_000)]
    lease_ms: u64,
    /// Directory in which to keep records and logs [default: a temporary directory, kept only on
    /// failure]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// The directory with the rmd and rmctl to test [default: the directory of this program]
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

impl RunArgs {
    fn layout(&self) -> Result<Layout, String> {
        let servers = self.servers.unwrap_or(match self.coordinator {
            Coordinator::Standalone => 1,
            Coordinator::Etcd => 3,
        });
        if self.coordinator == Coordinator::Standalone && servers != 1 {
            return Err(
                "standalone servers cannot form a cluster; pass --servers 1 or --coordinator etcd"
                    .into(),
            );
        }
        if self.member_promises && servers < 2 {
            return Err("--member-promises needs a cluster of at least two servers".into());
        }
        if self.clients == 0 || servers == 0 || self.clients + servers > PROCESSES_MAX {
            return Err(format!(
                "a run needs at least one client and one server, and at most {PROCESSES_MAX} \
                 in total"
            ));
        }
        Ok(Layout {
            servers,
            clients: self.clients,
            coordinator: self.coordinator,
        })
    }

    fn lease(&self) -> Duration {
        Duration::from_millis(self.lease_ms)
    }

    /// Returns the total length of the two fault phases.
    fn faulty(&self) -> Result<Duration, String> {
        let all = Duration::try_from_secs_f64(self.minutes * 60.0);
        let all = all.map_err(|error| format!("--minutes {}: {error}", self.minutes))?;
        let rest = all.checked_sub(self.lease() * (HEALED_LEASES + 1));
        rest.filter(|rest| *rest >= self.lease()).ok_or_else(|| {
            let least = self.lease() * (HEALED_LEASES + 2);
            format!(
                "--minutes {} is too short; a run with this lease needs at least {least:?}",
                self.minutes
            )
        })
    }

    /// Returns the command that repeats the schedule.
    fn again(&self, seed: u64, layout: &Layout, network: &str) -> String {
        let coordinator = match layout.coordinator {
            Coordinator::Standalone => "standalone",
            Coordinator::Etcd => "etcd",
        };
        let promises = if self.member_promises {
            " --member-promises"
        } else {
            ""
        };
        format!(
            "cargo xtask chaos --minutes {} --seed {seed} --coordinator {coordinator} --servers {} --clients {} --lease-ms {} --network {network}{promises}",
            self.minutes, layout.servers, layout.clients, self.lease_ms
        )
    }
}

/// The directory in which a run keeps its files.
pub(crate) enum Keep {
    Given(PathBuf),
    Fresh(tempfile::TempDir),
}

/// Executes a run and prints the report. The exit code indicates whether it passed.
pub(crate) async fn run(args: RunArgs) -> Result<ExitCode, String> {
    let layout = args.layout()?;
    let duration = args.faulty()?;
    let seed = args.seed.unwrap_or_else(|| fastrand::u64(..1 << 32));
    let programs = args.programs.as_deref();
    let (rmd, rmctl) = (program(programs, "rmd")?, program(programs, "rmctl")?);
    let keep = Keep::new(args.dir.as_deref())?;
    let network = Network::new(args.network, layout).await?;
    let name = network.name();
    let single = SingleFaults::plan(seed, &layout, network.abilities(), args.lease(), duration);
    let duration = duration - single.length;
    let schedule = Schedule::plan(seed, &layout, network.abilities(), args.lease(), duration);
    let again = args.again(seed, &layout, name);
    println!("$ {again}");
    let dir = keep.path().canonicalize();
    let settings = Settings {
        rmd,
        rmctl,
        dir: dir.map_err(|error| format!("cannot resolve {}: {error}", keep.path().display()))?,
        layout,
        lease: args.lease(),
        seed,
        member_promises: args.member_promises,
    };
    let done = tokio::select! {
        done = run_and_check(settings, network, &single, &schedule.faults, duration) => done,
        _ = ctrl_c() => Err("interrupted".into()),
    };
    let is_good = done.map(|(turns, phases, judgment)| {
        let report = Report::new(name, seed, &schedule, &turns, phases, judgment);
        println!("\n{report}");
        report.is_good()
    });
    if is_good == Ok(true) {
        return Ok(ExitCode::SUCCESS);
    }
    let dir = keep.stay();
    println!("records and logs: {}", dir.display());
    println!("to repeat this schedule: {again}");
    is_good.map(|_| ExitCode::FAILURE)
}

/// Runs the cluster. Returns the clients' requests, the start times of the phases, and the check
/// results.
async fn run_and_check(
    settings: Settings,
    network: Network,
    single: &SingleFaults,
    faults: &[Fault],
    duration: Duration,
) -> Result<(Vec<Turn>, Phases, Judgment), String> {
    let Settings { layout, lease, .. } = settings;
    let dir = settings.dir.clone();
    let mut cluster = Cluster::start(settings, network).await?;
    watch(&mut cluster, Instant::now() + lease).await?;

    let broken = now();
    println!("single faults:");
    let mut injected = inject(&mut cluster, &single.faults, single.length).await?;
    println!("overlapping faults:");
    cluster.start_load()?;
    injected.extend(inject(&mut cluster, faults, duration).await?);

    let healed = now();
    println!("healed after {:.2?}", Duration::from_nanos(healed - broken));
    watch(&mut cluster, Instant::now() + lease * HEALED_LEASES).await?;
    let ended = now();
    let phases = Phases {
        broken,
        healed,
        ended,
    };
    let (of_processes, samples) = cluster.stop().await;

    let (turns, heartbeats) = read_records(&dir)?;
    let mut judgment = judge(&turns, &heartbeats, &layout, phases, lease, &dir)?;
    judgment.violations.splice(..0, of_processes);
    let survival = Survival {
        layout,
        lease,
        faults: &injected,
        samples: &samples,
        ended,
        has_single_fault_phase: !single.faults.is_empty(),
    };
    survival.judge(&turns, &mut judgment);
    Ok((turns, phases, judgment))
}

/// Runs a fault phase of the given `duration`. Returns the faults with their real times.
async fn inject(
    cluster: &mut Cluster,
    faults: &[Fault],
    duration: Duration,
) -> Result<Vec<Injected>, String> {
    let began = Instant::now();
    let mut delay = Duration::ZERO;
    let mut steps: Vec<(Duration, bool, usize)> = Vec::new();
    for (index, fault) in faults.iter().enumerate() {
        steps.push((fault.at, false, index));
        // Faults that are still active end with the phase.
        let end = fault.end().min(duration);
        steps.push((end, true, index));
    }
    steps.sort_by_key(|(at, is_end, _)| (*at, *is_end));

    let (mut start_times, mut injected) = (vec![0; faults.len()], Vec::new());
    for (at, is_end, index) in steps {
        let fault = &faults[index];
        watch(cluster, began + delay + at).await?;
        // A slow step postpones the later ones. Otherwise their faults would end immediately.
        delay = delay.max(began.elapsed().saturating_sub(at + LATENESS_MAX));
        if is_end {
            cluster.end(fault).await?;
            injected.push(Injected {
                fault: *fault,
                began: start_times[index],
                ended: now(),
            });
        } else {
            println!("{fault}");
            start_times[index] = now();
            cluster.begin(fault).await?;
        }
    }
    watch(cluster, began + delay + duration).await?;
    Ok(injected)
}

/// Monitors the processes until the deadline.
async fn watch(cluster: &mut Cluster, until: Instant) -> Result<(), String> {
    loop {
        cluster.check()?;
        let next = Instant::now() + POLL_INTERVAL;
        if next >= until {
            sleep_until(until).await;
            return Ok(());
        }
        sleep_until(next).await;
    }
}

/// Finds the program `name` in `dir`, or next to this program.
pub(crate) fn program(dir: Option<&Path>, name: &str) -> Result<PathBuf, String> {
    let this = this_program()?;
    let path = dir.map_or_else(|| this.with_file_name(name), |dir| dir.join(name));
    if path.is_file() {
        return Ok(path);
    }
    let path = path.display();
    Err(format!(
        "{path} does not exist: run `cargo xtask chaos`, which builds it"
    ))
}

/// Reads the recorded requests and the heartbeats of all client processes.
fn read_records(dir: &Path) -> Result<(Vec<Turn>, Heartbeats), String> {
    let mut heartbeats = Heartbeats::default();
    let failed = |error| format!("cannot read {}: {error}", dir.display());
    let mut turns = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == RECORD)
        {
            let process = path.file_stem().unwrap_or_default().to_string_lossy();
            turns.extend(history::turns(&process, record::read(&path)?)?);
            heartbeats.read(&process, &path)?;
        }
    }
    turns.sort_by_key(|turn| turn.asked);
    Ok((turns, heartbeats))
}

/// Checks the records, registers and logs of a run.
fn judge(
    turns: &[Turn],
    heartbeats: &Heartbeats,
    layout: &Layout,
    phases: Phases,
    lease: Duration,
    dir: &Path,
) -> Result<Judgment, String> {
    let mut judgment = judge_records(turns, heartbeats, dir)?;
    let wanted = notifications::judge_wanted(turns, heartbeats, phases, lease);
    judgment.add("holds that required a waiter notification", wanted);
    for server in layout.of(Group::Server) {
        for call in disk::failed_calls(dir, server) {
            *judgment.failed_disk_calls.entry(call).or_default() += 1;
        }
    }
    let violations = &mut judgment.violations;
    let clients = layout.of(Group::Client);
    let clients: Vec<String> = clients.iter().map(ToString::to_string).collect();
    violations.extend(history::judge_healing(turns, &clients, phases, lease));
    for participant in layout.participants() {
        let log = log_path(dir, participant);
        let text = fs::read(&log);
        let text = text.map_err(|error| format!("cannot read {}: {error}", log.display()))?;
        let text = String::from_utf8_lossy(&text);
        if let Some(line) = text.lines().find(|line| line.contains("panicked at")) {
            violations.push(format!("{participant}: {line}"));
        }
    }
    Ok(judgment)
}

/// Checks the record and register files against the rules that do not depend on the phase times.
fn judge_records(turns: &[Turn], heartbeats: &Heartbeats, dir: &Path) -> Result<Judgment, String> {
    let mut judgment = Judgment {
        violations: history::judge(turns),
        ..Judgment::default()
    };
    let locks: BTreeSet<&str> = turns.iter().map(|turn| &*turn.lock).collect();
    for lock in locks {
        let entries = Register::of(dir, lock).history()?;
        let violations = register_checks::judge(lock, &entries, turns);
        judgment.violations.extend(violations);
    }
    let losses = notifications::judge_losses(turns, heartbeats);
    judgment.add("holds that had to end before the next grant", losses);
    judgment.add("exit codes of rmctl", notifications::judge_exits(turns));
    Ok(judgment)
}

/// Checks the records in `dir` again. The exit code indicates whether they passed.
pub(crate) fn check_records_again(dir: &Path) -> Result<ExitCode, String> {
    let (turns, heartbeats) = read_records(dir)?;
    let violations = judge_records(&turns, &heartbeats, dir)?.violations;
    for violation in &violations {
        println!("{violation}");
    }
    println!(
        "requests: {}; violations: {}",
        turns.len(),
        violations.len()
    );
    Ok(if violations.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

impl Keep {
    pub(crate) fn new(given: Option<&Path>) -> Result<Self, String> {
        match given {
            Some(dir) => {
                let made = fs::create_dir_all(dir).and_then(|()| dir.canonicalize());
                let unusable = |error| format!("cannot use {}: {error}", dir.display());
                let dir = made.map_err(unusable)?;
                if fs::read_dir(&dir).map_err(unusable)?.next().is_some() {
                    let dir = dir.display();
                    return Err(format!(
                        "{dir} is not empty; the records of two runs would be mixed"
                    ));
                }
                Ok(Self::Given(dir))
            }
            None => tempfile::Builder::new()
                .prefix("rm-chaos-")
                .tempdir()
                .map(Self::Fresh)
                .map_err(|error| format!("cannot create a directory: {error}")),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Given(dir) => dir,
            Self::Fresh(dir) => dir.path(),
        }
    }

    pub(crate) fn stay(self) -> PathBuf {
        match self {
            Self::Given(dir) => dir,
            Self::Fresh(dir) => dir.keep(),
        }
    }
}
