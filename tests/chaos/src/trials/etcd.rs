//! The three etcd servers of a deployment, which run with etcd's default timeouts.
//!
//! The program is `$RM_ETCD`, or `etcd` on the `PATH`. `etcdctl` must be in the same directory.

use std::time::Duration;

use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use super::deployment::{Deployment, MACHINES, OBSERVER};
use super::{Output, failed, lines_of, next_line};
use crate::cluster::CLUSTER;
use crate::etcd::{READY, arguments, program};
use crate::network::ETCD_PORT;

const PEER_PORT: u16 = 2_380;
/// A timeout that no operation should reach.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two timed writes. It is no multiple of the interval between heartbeats.
const WRITE_PAUSE: Duration = Duration::from_millis(1_300);

/// Starts the servers, and waits until they confirm a write.
pub(super) async fn start(deployment: &mut Deployment) -> Result<(), String> {
    let peers = deployment.addresses(PEER_PORT);
    let peers: Vec<_> = peers.split(',').map(String::from).collect();
    for (machine, host) in MACHINES.into_iter().enumerate() {
        let name = format!("etcd-{host}");
        let address = deployment.address(machine, ETCD_PORT);
        let mut command = deployment.command(host, program()?, &name)?;
        command.args(arguments(
            &address,
            &deployment.path(&name),
            &peers,
            machine,
        ));
        let id = deployment.spawn(host, &name, command, READY)?.id();
        deployment.etcd_ids.extend(id);
    }
    time_write(deployment).await.map(drop)
}

/// Makes the server on `machine` the leader.
pub(super) async fn move_leader(deployment: &Deployment, machine: usize) -> Result<(), String> {
    let endpoint = deployment.address(machine, ETCD_PORT);
    let status = ask(deployment, &endpoint, &["endpoint", "status"]).await?;
    // The columns are the endpoint, the member ID, and more.
    let id = status.split(", ").nth(1);
    let id = id.ok_or_else(|| format!("cannot find etcd's member ID in {status:?}"))?;
    let all = deployment.addresses(ETCD_PORT);
    ask(deployment, &all, &["move-leader", id]).await.map(drop)
}

/// Delays each sync of each server by `delay`, until the returned processes are dropped.
pub(super) fn delay_syncs(deployment: &Deployment, delay: Duration) -> Result<Vec<Child>, String> {
    let inject = format!("inject=fsync,fdatasync:delay_enter={}", delay.as_micros());
    let attach = |id: &u32| {
        let mut command = deployment.command(OBSERVER, "strace", "strace")?;
        command.args(["-fqq", "-o", "/dev/null", "-p", &id.to_string()]);
        command.args(["-e", "trace=fsync,fdatasync", "-e", &inject]);
        command.spawn().map_err(failed("start strace"))
    };
    deployment.etcd_ids.iter().map(attach).collect()
}

/// Writes a key repeatedly until `end`, and returns the duration of the slowest write.
pub(super) async fn slowest_write(
    deployment: &Deployment,
    end: Instant,
) -> Result<Duration, String> {
    let mut slowest = Duration::ZERO;
    while Instant::now() + slowest < end {
        slowest = slowest.max(time_write(deployment).await?);
        sleep(WRITE_PAUSE).await;
    }
    Ok(slowest)
}

/// Times a write through the server that the members try first.
async fn time_write(deployment: &Deployment) -> Result<Duration, String> {
    let began = Instant::now();
    ask(
        deployment,
        &deployment.address(0, ETCD_PORT),
        &["put", "/probe", "1"],
    )
    .await?;
    Ok(began.elapsed())
}

/// A watch of one member's heartbeats.
#[derive(Debug)]
pub(super) struct Heartbeats {
    _watch: Child,
    events: Output,
}

impl Heartbeats {
    pub(super) fn watch(deployment: &Deployment, machine: usize) -> Result<Self, String> {
        let records = format!("/rm/{CLUSTER}/members/{}/", MACHINES[machine]);
        let mut command = etcdctl(deployment, &deployment.address(machine, ETCD_PORT))?;
        let watch = command.args(["watch", "--prefix", &records]).spawn();
        let mut watch = watch.map_err(failed("start etcdctl"))?;
        let events = lines_of(&mut watch);
        Ok(Self {
            _watch: watch,
            events,
        })
    }

    /// Waits for the first heartbeat after `earliest`, and returns its time.
    pub(super) async fn first_after(&mut self, earliest: Instant) -> Result<Instant, String> {
        loop {
            let line = timeout(TIMEOUT, next_line(&mut self.events)).await;
            let line = line
                .ok()
                .flatten()
                .ok_or("etcd reported no heartbeat of the member")?;
            let now = Instant::now();
            if line == "PUT" && now >= earliest {
                return Ok(now);
            }
        }
    }
}

/// Runs `etcdctl`, and returns its output.
async fn ask(deployment: &Deployment, endpoints: &str, words: &[&str]) -> Result<String, String> {
    let output = etcdctl(deployment, endpoints)?.args(words).output().await;
    let output = output.map_err(failed("run etcdctl"))?;
    if !output.status.success() {
        let cause = String::from_utf8_lossy(&output.stderr);
        return Err(format!(
            "etcdctl {} failed: {}",
            words.join(" "),
            cause.trim()
        ));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn etcdctl(deployment: &Deployment, endpoints: &str) -> Result<Command, String> {
    let program = program()?.with_file_name("etcdctl");
    let mut command = deployment.command(OBSERVER, program, "etcdctl")?;
    let limit = format!("{}s", TIMEOUT.as_secs());
    command.args(["--endpoints", endpoints]);
    command.args(["--dial-timeout", &limit, "--command-timeout", &limit]);
    Ok(command)
}
