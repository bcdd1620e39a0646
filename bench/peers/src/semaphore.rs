//! Compares a full semaphore with a Redis list.
//!
//! Tasks in several processes each take one permit, hold it, and ask again, so more than half of them
//! always wait. In Redis, a permit is an element of a list. `BLPOP` takes it and `RPUSH` returns it.
//! The list has no leases, so a client that crashes loses its permits permanently.

use std::time::{Duration, Instant};

use redis::aio::MultiplexedConnection;
use rm_bench::baseline::process_cpu_time;
use rm_bench::stats::median;
use rm_bench::table::{print_header, row};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::helper::{Helper, Role};
use crate::machine::Machine;
use crate::ours;
use crate::peer::failed;
use crate::results::time;
use crate::server::{Data, Product, Server};
use crate::workload::Round;

const PROCESSES: usize = 3;
const TASKS_PER_PROCESS: usize = 80;
const PERMITS: u64 = 100;
const HOLD: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
enum Service {
    Ours,
    Redis,
}

/// The parameters of one process.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Crowd {
    service: Service,
    port: u16,
    name: String,
    duration: Duration,
}

/// One task's connection to the semaphore.
#[derive(Clone, Debug)]
pub(crate) enum Task {
    Ours(rm_net::Semaphore),
    /// `BLPOP` blocks its connection, so each task has its own.
    Redis(MultiplexedConnection),
}

/// The measurements of one process.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Usage {
    /// The holds that ended within the round.
    in_time: u64,
    /// All holds, including those of the requests that were waiting at the end.
    holds: u64,
    cpu: Duration,
}

/// The result of one round.
#[derive(Clone, Copy, Debug)]
struct Sample {
    permits_per_second: f64,
    cpu_nanos_per_permit: f64,
}

impl Crowd {
    pub(crate) async fn connect(&self) -> Result<Vec<Task>, String> {
        let mut tasks = Vec::new();
        match self.service {
            Service::Ours => {
                let client = connect_ours(self.port).await?;
                let semaphore = client.semaphore(&self.name, PERMITS);
                tasks.resize(TASKS_PER_PROCESS, Task::Ours(semaphore));
            }
            Service::Redis => {
                for _ in 0..TASKS_PER_PROCESS {
                    tasks.push(Task::Redis(crate::redis::connect(self.port).await?));
                }
            }
        }
        Ok(tasks)
    }

    /// Runs the tasks for one round. The caller keeps `tasks`, because the other processes may need
    /// the permits that this one has cached.
    pub(crate) async fn run(&self, tasks: &[Task]) -> Result<Usage, String> {
        let cpu_before = process_cpu_time();
        let end = Instant::now() + self.duration;
        let mut running = JoinSet::new();
        for task in tasks {
            running.spawn(task.clone().repeat(self.name.clone(), end));
        }

        let mut usage = Usage::default();
        for holds in running.join_all().await {
            // Each task's last hold ends after the round.
            let holds = holds?;
            usage.holds += holds;
            usage.in_time += holds - 1;
        }
        usage.cpu = process_cpu_time() - cpu_before;
        Ok(usage)
    }
}

impl Task {
    /// Holds one permit after another until `end`, and returns their number.
    async fn repeat(mut self, name: String, end: Instant) -> Result<u64, String> {
        let mut holds = 0;
        while holds == 0 || Instant::now() < end {
            self.hold_once(&name).await?;
            holds += 1;
        }
        Ok(holds)
    }

    async fn hold_once(&mut self, name: &str) -> Result<(), String> {
        match self {
            Self::Ours(semaphore) => {
                let _permit = semaphore.acquire(1).await.map_err(failed("rmd"))?;
                sleep(HOLD).await;
                Ok(())
            }
            Self::Redis(connection) => {
                let mut take = redis::cmd("BLPOP");
                let taken = take.arg(name).arg(0).exec_async(connection).await;
                taken.map_err(failed("redis"))?;
                sleep(HOLD).await;
                add_permits(connection, name, 1).await
            }
        }
    }
}

async fn connect_ours(port: u16) -> Result<rm_net::Client, String> {
    let builder = ours::builder(&format!("127.0.0.1:{port}"));
    builder.await.map_err(failed("rmd"))
}

async fn add_permits(
    list: &mut MultiplexedConnection,
    name: &str,
    count: u64,
) -> Result<(), String> {
    let mut push = redis::cmd("RPUSH");
    let pushed = push.arg(name).arg(vec![1; count as usize]).exec_async(list);
    pushed.await.map_err(failed("redis"))
}

/// Runs `rounds` rounds on both services in turn, after a warm-up round, and prints the medians.
pub(crate) async fn run(rounds: u32, round: impl Fn(u64) -> Round) -> Result<(), String> {
    if !Product::Redis.is_installed() {
        return Err(format!("Redis is missing. {}", Product::Redis.install()));
    }
    let mut machine = Machine::inspect()?;
    let reach_rmd = async |server: &Server| connect_ours(server.port()).await.map(drop);
    let reach_redis = async |server: &Server| crate::redis::connect(server.port()).await;
    let (rmd, ()) = Server::start(Product::Rmd, Data::Disk, &[], reach_rmd).await?;
    let (redis, mut list) = Server::start(Product::Redis, Data::Disk, &[], reach_redis).await?;

    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for round in (0..=rounds.into()).map(round) {
        // The killed processes of an earlier round may still have permits.
        let name = format!("slots-{}", round.number);
        add_permits(&mut list, &name, PERMITS).await?;
        ours.push(measure(Service::Ours, &rmd, &name, round.duration)?);
        theirs.push(measure(Service::Redis, &redis, &name, round.duration)?);
    }

    machine.recheck()?;
    println!("{machine}\n");
    print_results(&ours[1..], &theirs[1..]);
    Ok(())
}

fn measure(
    service: Service,
    server: &Server,
    name: &str,
    duration: Duration,
) -> Result<Sample, String> {
    let role = Role::Crowd(Crowd {
        service,
        port: server.port(),
        name: name.into(),
        duration,
    });
    let started = (0..PROCESSES).map(|_| Helper::start(&role).map(|(helper, ())| helper));
    let mut helpers = started.collect::<Result<Vec<_>, _>>()?;

    let cpu_before = server.cpu_time();
    helpers.iter_mut().try_for_each(Helper::resume)?;
    let usages = helpers.iter_mut().map(Helper::receive);
    let usages = usages.collect::<Result<Vec<Usage>, _>>()?;
    let server_cpu = server.cpu_time() - cpu_before;

    let cpu = server_cpu + usages.iter().map(|usage| usage.cpu).sum::<Duration>();
    let holds: u64 = usages.iter().map(|usage| usage.holds).sum();
    let in_time: u64 = usages.iter().map(|usage| usage.in_time).sum();
    Ok(Sample {
        permits_per_second: in_time as f64 / duration.as_secs_f64(),
        cpu_nanos_per_permit: cpu.as_nanos() as f64 / holds as f64,
    })
}

fn print_results(ours: &[Sample], theirs: &[Sample]) {
    let cells = |figure: fn(&Sample) -> f64, format: fn(f64) -> String| {
        let pairs = ours.iter().zip(theirs);
        let ratios = pairs.map(|(ours, theirs)| figure(ours) / figure(theirs));
        [
            format(median(ours.iter().map(figure).collect())),
            format(median(theirs.iter().map(figure).collect())),
            format!("{:.2}", median(ratios.collect())),
        ]
    };

    print_header("| | ours | Redis `BLPOP` | Ratio |");
    let rates = cells(|it| it.permits_per_second, |rate| format!("{rate:.0}"));
    println!("{}", row("Permits per second", rates));
    let cpu_times = cells(|it| it.cpu_nanos_per_permit, time);
    println!("{}", row("CPU time per permit", cpu_times));
}
