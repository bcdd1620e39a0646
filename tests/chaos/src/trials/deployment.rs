//! The hosts and servers of a trial.
//!
//! The servers have the settings of the recommended deployment, except for TLS, access rules and
//! the wait on an empty directory. Each host is a network namespace, so a dead machine sends no TCP
//! reset.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rm_net::{Client, ClientBuilder};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::rows::Topology;
use super::{etcd, failed};
use crate::cluster::{CLUSTER, RMD_READY, TIMEOUT};
use crate::faults::{Fault, Kind, Way};
use crate::network::{ETCD_PORT, Network, NetworkChoice, SERVER_PORT};
use crate::participant::{Coordinator, Layout, Participant};
use crate::process::Process;

/// The hosts of the members and the etcd servers.
pub(super) const MACHINES: [Participant; 3] = [
    Participant::Server(1),
    Participant::Server(2),
    Participant::Server(3),
];
/// The host of the healthy jobs and their agents.
pub(super) const JOBS: Participant = Participant::Agent;
/// The host of the trial's own process, which measures the stall.
pub(super) const OBSERVER: Participant = Participant::Client(1);
/// The host of a client that fails before a server does.
pub(super) const CASUALTY: Participant = Participant::Client(2);

const LAYOUT: Layout = Layout {
    servers: MACHINES.len(),
    clients: 2,
    coordinator: Coordinator::Etcd,
};
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The network and the servers. All processes are killed on drop.
#[derive(Debug)]
pub(super) struct Deployment {
    /// The long-lived processes, by host and name.
    processes: BTreeMap<(Participant, String), Process>,
    /// The process IDs of the etcd servers.
    pub(super) etcd_ids: Vec<u32>,
    pub(super) topology: Topology,
    pub(super) network: Network,
    programs: PathBuf,
    logs: PathBuf,
    data: tempfile::TempDir,
}

impl Deployment {
    /// Starts the servers, and moves the calling thread to [`OBSERVER`]. `etcd_leader` is the index
    /// of a machine.
    pub(super) async fn start(
        programs: PathBuf,
        logs: PathBuf,
        topology: Topology,
        etcd_leader: usize,
    ) -> Result<Self, String> {
        let data = tempfile::tempdir().map_err(failed("create a directory"))?;
        fs::create_dir_all(&logs).map_err(failed("create the log directory"))?;

        let network = Network::new(NetworkChoice::Netns, LAYOUT).await?;
        let observer = File::open(network.namespaces().expect("requested").path(OBSERVER));
        let observer = observer.map_err(failed("open a network namespace"))?;
        move_into_link_name_space(observer.as_fd(), Some(LinkNameSpaceType::Network))
            .map_err(failed("enter a network namespace"))?;

        let mut this = Self {
            processes: BTreeMap::new(),
            etcd_ids: Vec::new(),
            topology,
            network,
            programs,
            logs,
            data,
        };
        if topology == Topology::Cluster {
            etcd::start(&mut this).await?;
            // A later move could make a member switch to another etcd address.
            etcd::move_leader(&this, etcd_leader).await?;
        }
        for machine in 0..this.server_count() {
            this.start_server(machine)?;
        }
        Ok(this)
    }

    pub(super) const fn server_count(&self) -> usize {
        match self.topology {
            Topology::Cluster => MACHINES.len(),
            Topology::TwoAddresses => 1,
        }
    }

    /// Returns the comma-separated addresses that clients and agents are given.
    pub(super) fn endpoints(&self) -> String {
        match self.topology {
            Topology::Cluster => self.addresses(SERVER_PORT),
            Topology::TwoAddresses => [SERVER_PORT, SERVER_PORT + 1]
                .map(|port| self.address(0, port))
                .join(","),
        }
    }

    /// Returns the comma-separated addresses of `port` on all machines.
    pub(super) fn addresses(&self, port: u16) -> String {
        let addresses = (0..MACHINES.len()).map(|machine| self.address(machine, port));
        addresses.collect::<Vec<_>>().join(",")
    }

    pub(super) fn address(&self, machine: usize, port: u16) -> String {
        let namespaces = self.network.namespaces().expect("requested at the start");
        format!("{}:{port}", namespaces.ip_address(MACHINES[machine]))
    }

    /// Returns the path of a temporary file or directory.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.data.path().join(name)
    }

    /// Builds a command that runs on `host`, and appends its standard error to the named `log`.
    pub(super) fn command(
        &self,
        host: Participant,
        program: impl AsRef<Path>,
        log: &str,
    ) -> Result<Command, String> {
        let log = self.logs.join(format!("{log}.log"));
        let log = File::options().create(true).append(true).open(log);
        let mut command = self.network.command(host, program.as_ref())?;
        // Variables such as RM_LEASE or HTTP_PROXY would change the deployment.
        command.env_clear();
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.stderr(log.map_err(failed("open a log"))?);
        command.kill_on_drop(true);
        Ok(command)
    }

    /// Builds an `rmctl lock` command for the locks `names`, up to and including `--`.
    pub(super) fn rmctl_lock(
        &self,
        host: Participant,
        endpoints: &str,
        names: &[String],
        log: &str,
    ) -> Result<Command, String> {
        let mut command = self.command(host, self.programs.join("rmctl"), log)?;
        command.args([
            "--insecure",
            "--endpoints",
            endpoints,
            "lock",
            "--wait",
            "120",
        ]);
        command.args(names.iter().map(|name| format!("--name={name}")));
        command.arg("--");
        Ok(command)
    }

    /// Starts a process that runs until `host` dies. It prints `ready` when it is ready.
    pub(super) fn spawn(
        &mut self,
        host: Participant,
        name: &str,
        command: Command,
        ready: &'static str,
    ) -> Result<&Process, String> {
        let process = Process::start(command, &self.logs.join(format!("{name}.log")), ready)?;
        Ok(self.processes.entry((host, name.into())).or_insert(process))
    }

    /// Starts the `rmd` of a machine, without waiting for it.
    pub(super) fn start_server(&mut self, machine: usize) -> Result<(), String> {
        let name = &MACHINES[machine].to_string();
        let mut command = self.rmd(MACHINES[machine], name)?;
        command.arg("--data-dir").arg(self.path(name));
        match self.topology {
            Topology::Cluster => {
                let coordinator = format!("etcd={}", self.addresses(ETCD_PORT));
                command.args(["--coordinator", &coordinator, "--cluster", CLUSTER]);
                command.args(["--listen", &self.address(machine, SERVER_PORT)])
            }
            Topology::TwoAddresses => command.args(["--listen", &self.endpoints()]),
        };
        self.spawn(MACHINES[machine], name, command, RMD_READY)
            .map(drop)
    }

    /// Starts an agent. Returns its endpoint once it listens.
    pub(super) async fn start_agent(
        &mut self,
        host: Participant,
        name: &str,
    ) -> Result<String, String> {
        let endpoint = format!("unix:{}.sock", self.path(name).display());
        let mut command = self.rmd(host, name)?;
        command.args([
            "--agent",
            "--listen",
            &endpoint,
            "--creditor",
            &self.endpoints(),
        ]);
        let agent = self.spawn(host, name, command, RMD_READY)?;
        agent
            .ready(TIMEOUT)
            .await
            .map_err(failed("start an agent"))?;
        Ok(endpoint)
    }

    fn rmd(&self, host: Participant, name: &str) -> Result<Command, String> {
        let mut command = self.command(host, self.programs.join("rmd"), name)?;
        command.args(["--json", "--insecure", "--name", name]);
        command.env("RM_WAIT_IF_EMPTY", "false");
        Ok(command)
    }

    /// Kills the `rmd` of a machine, and waits for it to exit.
    pub(super) async fn kill_server(&mut self, machine: usize) {
        let host = MACHINES[machine];
        if let Some(server) = self.processes.remove(&(host, host.to_string())) {
            server.kill().await;
        }
    }

    pub(super) fn kill_processes(&mut self, host: Participant) {
        self.processes.retain(|(location, _), _| *location != host);
    }

    /// Drops all further packets from `host`, and then kills its processes.
    pub(super) async fn power_off(&mut self, host: Participant) -> Result<(), String> {
        self.network.begin(&cut_off(host, Way::Out)).await?;
        self.kill_processes(host);
        Ok(())
    }

    /// Makes all TCP connections of `host` fail with an error.
    pub(super) async fn abort_connections(&self, host: Participant) -> Result<(), String> {
        let mut command = self.command(host, "ss", "ss")?;
        let output = command
            .args(["--kill", "--tcp", "--numeric", "--no-header"])
            .output();
        // `ss` lists the connections that it has aborted.
        if output.await.map_err(failed("run ss"))?.stdout.is_empty() {
            return Err(
                "cannot abort connections; `ss --kill` needs CONFIG_INET_DIAG_DESTROY".into(),
            );
        }
        Ok(())
    }
}

/// Connects a client to comma-separated `endpoints`. A direct client then waits until its view has
/// this number of `members`.
pub(super) async fn connect(endpoints: &str, name: &str, members: usize) -> Result<Client, String> {
    let deadline = Instant::now() + TIMEOUT;
    let client = loop {
        let builder = Client::from_env().name(name).insecure();
        match endpoints
            .split(',')
            .fold(builder, ClientBuilder::endpoint)
            .await
        {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            connected => break connected.map_err(failed("connect"))?,
        }
    };

    let known_members = || client.domain().view().map(|view| view.members().len());
    while !endpoints.starts_with("unix:") && known_members() != Some(members) {
        if Instant::now() >= deadline {
            return Err("the members did not form a cluster".into());
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(client)
}

/// Returns the fault that drops the packets of `host`. The caller chooses its times.
pub(super) const fn cut_off(host: Participant, way: Way) -> Fault {
    Fault {
        at: Duration::ZERO,
        lasts: Duration::ZERO,
        kind: Kind::CutOff(host.group(), way),
        participant: host,
        other: None,
    }
}
