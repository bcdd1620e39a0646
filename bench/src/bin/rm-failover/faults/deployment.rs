//! The hosts and servers of a trial.
//!
//! The servers have the settings of the recommended deployment, except for TLS, access rules and
//! `--wait-if-empty`. Each host is a network namespace, so a dead machine sends no TCP reset.

use std::ffi::OsStr;
use std::fmt::{self, Display, Formatter};
use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rm_bench::servers::{CLUSTER, NAMES, connect_to_all};
use rm_net::{Client, ClientBuilder};
use rm_test_support::namespaces::Namespaces;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::rows::Topology;
use super::{etcd, failed, lines_of, next_line};

const PORT: u16 = 7_600;
const HOSTS: [Host; 6] = [
    Host::Machine(0),
    Host::Machine(1),
    Host::Machine(2),
    Host::Jobs,
    Host::Observer,
    Host::Casualty,
];

/// A network namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Host {
    /// The machine of the server with this index in [`NAMES`].
    Machine(usize),
    /// The host of the healthy jobs and their agents.
    Jobs,
    /// The host of the trial's own process, which measures the stall.
    Observer,
    /// The host of a client that fails before a server does.
    Casualty,
}

/// The network and the servers. All processes are killed on drop.
#[derive(Debug)]
pub(super) struct Deployment {
    /// The processes that run until their host dies.
    processes: Vec<(Host, Child)>,
    /// The running `rmd` of each machine.
    servers: [Option<Child>; NAMES.len()],
    /// The process IDs of the etcd servers.
    pub(super) etcd_ids: Vec<u32>,
    pub(super) topology: Topology,
    network: Namespaces<Host>,
    programs: PathBuf,
    logs: PathBuf,
    data: TempDir,
}

impl Deployment {
    /// Starts the servers, and moves the calling thread to [`Host::Observer`]. `etcd_leader` is
    /// the index of a machine.
    pub(super) async fn start(
        programs: &Path,
        logs: Option<PathBuf>,
        topology: Topology,
        etcd_leader: usize,
    ) -> Result<Self, String> {
        let data = tempfile::tempdir().map_err(failed("create a directory"))?;
        let logs = logs.unwrap_or_else(|| data.path().to_owned());
        fs::create_dir_all(&logs).map_err(failed("create the log directory"))?;

        let network = Namespaces::new(HOSTS).await?;
        let observer = File::open(network.path(Host::Observer));
        let observer = observer.map_err(failed("open a network namespace"))?;
        move_into_link_name_space(observer.as_fd(), Some(LinkNameSpaceType::Network))
            .map_err(failed("enter a network namespace"))?;

        let mut this = Self {
            processes: Vec::new(),
            servers: [const { None }; NAMES.len()],
            etcd_ids: Vec::new(),
            topology,
            network,
            programs: programs.to_owned(),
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
            Topology::Cluster => NAMES.len(),
            Topology::TwoAddresses => 1,
        }
    }

    /// Returns the comma-separated addresses that clients and agents are given.
    pub(super) fn endpoints(&self) -> String {
        match self.topology {
            Topology::Cluster => self.addresses(PORT),
            Topology::TwoAddresses => [PORT, PORT + 1].map(|port| self.address(0, port)).join(","),
        }
    }

    /// Returns the comma-separated addresses of `port` on all machines.
    pub(super) fn addresses(&self, port: u16) -> String {
        let addresses = (0..NAMES.len()).map(|machine| self.address(machine, port));
        addresses.collect::<Vec<_>>().join(",")
    }

    pub(super) fn address(&self, machine: usize, port: u16) -> String {
        format!("{}:{port}", self.network.ip_address(Host::Machine(machine)))
    }

    /// Returns the path of a temporary file or directory.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.data.path().join(name)
    }

    /// Builds a command that runs on `host`, and appends its standard error to the named `log`.
    pub(super) fn command(
        &self,
        host: Host,
        program: impl AsRef<OsStr>,
        log: &str,
    ) -> Result<Command, String> {
        let log = self.logs.join(format!("{log}.log"));
        let log = File::options().create(true).append(true).open(log);
        let mut command = self.network.enter(host, program);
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
        host: Host,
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
        command.args(names).arg("--");
        Ok(command)
    }

    /// Keeps a process running until `host` dies.
    pub(super) fn keep(&mut self, host: Host, process: Child) {
        self.processes.push((host, process));
    }

    /// Starts the `rmd` of a machine, without waiting for it.
    pub(super) fn start_server(&mut self, machine: usize) -> Result<(), String> {
        let name = NAMES[machine];
        let mut command = self.rmd(Host::Machine(machine), name)?;
        command.arg("--data-dir").arg(self.path(name));
        match self.topology {
            Topology::Cluster => {
                let coordinator = format!("etcd={}", self.addresses(etcd::CLIENT_PORT));
                command.args(["--coordinator", &coordinator, "--cluster", CLUSTER]);
                command.args(["--listen", &self.address(machine, PORT)])
            }
            Topology::TwoAddresses => command.args(["--listen", &self.endpoints()]),
        };
        self.servers[machine] = Some(command.spawn().map_err(failed("start rmd"))?);
        Ok(())
    }

    /// Starts an agent. Returns its process and its endpoint once it listens.
    pub(super) async fn start_agent(
        &self,
        host: Host,
        name: &str,
    ) -> Result<(Child, String), String> {
        let endpoint = format!("unix:{}.sock", self.path(name).display());
        let mut command = self.rmd(host, name)?;
        command.args([
            "--agent",
            "--listen",
            &endpoint,
            "--creditor",
            &self.endpoints(),
        ]);
        let mut agent = command.spawn().map_err(failed("start an agent"))?;
        let ready = next_line(&mut lines_of(&mut agent)).await;
        ready.ok_or("an agent exited at its start; pass --logs to see the cause")?;
        Ok((agent, endpoint))
    }

    fn rmd(&self, host: Host, name: &str) -> Result<Command, String> {
        let mut command = self.command(host, self.programs.join("rmd"), name)?;
        command.args(["--insecure", "--name", name]);
        Ok(command)
    }

    /// Kills the `rmd` of a machine, and waits for it to exit.
    pub(super) async fn kill_server(&mut self, machine: usize) -> Result<(), String> {
        match self.servers[machine].take() {
            Some(mut server) => server.kill().await.map_err(failed("kill rmd")),
            None => Ok(()),
        }
    }

    /// Kills the processes of `host`, except for a machine's `rmd`.
    pub(super) fn kill_processes(&mut self, host: Host) {
        self.processes.retain(|(location, _)| *location != host);
    }

    /// Drops all further packets from `host`, and then kills its processes.
    pub(super) async fn power_off(&mut self, host: Host) -> Result<(), String> {
        self.network.set(links_from(host), |_| true).await?;
        self.kill_processes(host);
        if let Host::Machine(machine) = host {
            self.servers[machine] = None;
        }
        Ok(())
    }

    /// Drops all packets to and from `host`, until [`reconnect`](Self::reconnect) is called.
    pub(super) async fn disconnect(&mut self, host: Host) -> Result<(), String> {
        self.network.set(links_of(host), |_| true).await
    }

    pub(super) async fn reconnect(&mut self, host: Host) -> Result<(), String> {
        self.network.set(links_of(host), |_| false).await
    }

    /// Makes all TCP connections of `host` fail with an error.
    pub(super) async fn abort_connections(&self, host: Host) -> Result<(), String> {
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
    let builder = || {
        let builder = Client::from_env().name(name).insecure();
        endpoints.split(',').fold(builder, ClientBuilder::endpoint)
    };
    if endpoints.starts_with("unix:") {
        return builder()
            .connect()
            .await
            .map_err(failed("connect to an agent"));
    }
    connect_to_all(builder, members).await
}

fn links_from(host: Host) -> impl Iterator<Item = (Host, Host)> {
    let others = HOSTS.into_iter().filter(move |&other| other != host);
    others.map(move |other| (host, other))
}

fn links_of(host: Host) -> impl Iterator<Item = (Host, Host)> {
    links_from(host).flat_map(|(from, to)| [(from, to), (to, from)])
}

impl Display for Host {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Machine(machine) => NAMES[*machine],
            Self::Jobs => "jobs",
            Self::Observer => "observer",
            Self::Casualty => "casualty",
        })
    }
}
