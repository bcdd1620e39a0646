//! Starts the processes of a run and applies faults to them.
//!
//! A process that exits on its own counts as a violation. The only exception is a server that exits
//! because its disk has failed. Such a server is restarted once the disk works again.
//!
//! Clients take turns at connecting by IP address, by host name and through a proxy. The agent and
//! the servers with even numbers use host names.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use rustix::process::Signal;

use self::hosts::Hosts;
pub(crate) use self::hosts::by_name;
use crate::disk::{self, Disks};
use crate::etcd;
use crate::faults::{Fault, Kind};
use crate::locks::watched_by;
use crate::network::Network;
use crate::participant::{Coordinator, Group, Layout, Participant};
use crate::process::{Process, this_program};
use crate::starvation::{Sample, Sampler};

mod hosts;

/// Timeout for a process to become ready or to exit. It allows for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);
/// Extra time that a process gets to exit at the end of a restart fault.
const EXIT_GRACE: Duration = Duration::from_secs(2);
/// A substring of the line that `rmd` prints once it is listening, whether standalone or as a
/// member.
pub(crate) const RMD_READY: &str = "\"address\"";
/// The exit code of a server that cannot use its data directory.
const EXIT_DATA_DIR: i32 = 73;
/// The cluster name.
pub(crate) const CLUSTER: &str = "chaos";

/// The settings with which the processes are started.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) rmd: PathBuf,
    pub(crate) rmctl: PathBuf,
    /// The directory for records, registers, logs and data.
    pub(crate) dir: PathBuf,
    pub(crate) layout: Layout,
    pub(crate) lease: Duration,
    pub(crate) seed: u64,
    pub(crate) member_promises: bool,
}

/// All processes, and the network between them.
#[derive(Debug)]
pub(crate) struct Cluster {
    settings: Settings,
    /// Declared before `network`, so that the processes stop before the network is removed.
    processes: BTreeMap<Participant, Process>,
    network: Network,
    disks: Disks,
    hosts: Hosts,
    sampler: Sampler,
    /// Servers whose disk has had a fault since their current process started.
    had_disk_fault: BTreeSet<Participant>,
    /// Servers that exited because of a disk fault and have not been started again.
    awaiting_disk: BTreeSet<Participant>,
    /// Number of times that each participant has been started.
    runs: BTreeMap<Participant, u32>,
    /// Participants that were asked to stop or are known to have exited.
    ending: BTreeSet<Participant>,
    /// Servers that were started and have not yet reported their address.
    starting: BTreeSet<Participant>,
    /// The member at whose address another lock service is running.
    reused: Option<Participant>,
    violations: Vec<String>,
}

impl Cluster {
    /// Starts everything except the workers and shells, and waits until the servers are ready.
    pub(crate) async fn start(settings: Settings, network: Network) -> Result<Self, String> {
        let mut participants = settings.layout.participants();
        participants.retain(|participant| !participant.causes_load());
        let mut cluster = Self {
            disks: Disks::new(&settings.dir).await?,
            hosts: Hosts::new(&settings.dir).await?,
            sampler: Sampler::start(&settings.dir)?,
            had_disk_fault: BTreeSet::new(),
            awaiting_disk: BTreeSet::new(),
            settings,
            network,
            processes: BTreeMap::new(),
            runs: BTreeMap::new(),
            ending: BTreeSet::new(),
            starting: BTreeSet::new(),
            reused: None,
            violations: Vec::new(),
        };
        let mut needs_confirmation = cluster.settings.member_promises;
        for participant in participants {
            if participant.group() == Group::Server && std::mem::take(&mut needs_confirmation) {
                cluster.confirm_stopped(participant).await?;
            }
            cluster.start_one(participant)?;
            if participant.group() != Group::Client {
                let ready = cluster.processes[&participant].ready(TIMEOUT).await;
                let log = cluster.log(participant);
                ready.map_err(|what| format!("{participant}: {what}; see {}", log.display()))?;
                cluster.check()?;
            }
        }
        Ok(cluster)
    }

    /// Starts the workers and shells.
    pub(crate) fn start_load(&mut self) -> Result<(), String> {
        for client in self.settings.layout.of(Group::Client) {
            if client.causes_load() {
                self.start_one(client)?;
            }
        }
        Ok(())
    }

    /// Allows servers that use member promises to create the cluster.
    async fn confirm_stopped(&self, server: Participant) -> Result<(), String> {
        let mut command = self.network.command(server, &self.settings.rmd)?;
        command.args(self.server(server)?).arg("--confirm-stopped");
        self.hosts.attach(server, &mut command)?;
        match command.output().await {
            Ok(output) if output.status.success() => Ok(()),
            failed => Err(format!("rmd --confirm-stopped failed: {failed:?}")),
        }
    }

    /// Injects a fault.
    pub(crate) async fn begin(&mut self, fault: &Fault) -> Result<(), String> {
        match fault.kind {
            Kind::Kill(_) => self.kill(fault.participant).await,
            Kind::ReuseAddress => {
                self.kill(fault.participant).await;
                self.reused = Some(fault.participant);
                self.start_one(fault.participant)?;
            }
            Kind::Restart(_) => self.request_stop(fault.participant),
            Kind::Pause(_) => self.processes[&fault.participant].signal(Signal::STOP),
            Kind::WallClock(_, hours) => self.hosts.set_clock(fault.participant, hours)?,
            Kind::Disk(how) => {
                self.had_disk_fault.insert(fault.participant);
                self.disks.fail(fault.participant, how)?;
            }
            Kind::CutOff(..) | Kind::CutApart(..) | Kind::Slow(_) => {
                self.network.begin(fault).await?;
            }
        }
        Ok(())
    }

    /// Ends a previously injected fault.
    pub(crate) async fn end(&mut self, fault: &Fault) -> Result<(), String> {
        match fault.kind {
            Kind::Kill(_) => self.start_one(fault.participant)?,
            Kind::ReuseAddress => {
                self.kill(fault.participant).await;
                self.reused = None;
                self.start_one(fault.participant)?;
            }
            Kind::Restart(_) => {
                self.wait_for_end(fault.participant, EXIT_GRACE).await;
                self.start_one(fault.participant)?;
            }
            Kind::Pause(_) => self.processes[&fault.participant].signal(Signal::CONT),
            Kind::WallClock(..) => self.hosts.set_clock(fault.participant, 0)?,
            Kind::Disk(_) => self.disks.repair(fault.participant)?,
            Kind::CutOff(..) | Kind::CutApart(..) | Kind::Slow(_) => {
                self.network.end(fault).await?;
            }
        }
        Ok(())
    }

    /// Handles processes that have exited or become ready since the last call.
    pub(crate) fn check(&mut self) -> Result<(), String> {
        let running = self.processes.iter_mut();
        let running = running.filter(|(participant, _)| !self.ending.contains(participant));
        let ended =
            running.filter_map(|(&participant, process)| Some((participant, process.has_ended()?)));
        for (participant, status) in ended.collect::<Vec<_>>() {
            self.ending.insert(participant);
            if self.is_due_to_disk(participant, status) {
                self.awaiting_disk.insert(participant);
            } else {
                self.violations
                    .push(format!("{participant} exited unexpectedly: {status}"));
            }
        }
        for participant in self.awaiting_disk.clone() {
            if !self.disks.is_failing(participant) {
                self.remove(participant);
                self.start_one(participant)?;
            }
        }
        let ready = |participant: &Participant| {
            let process = self.processes.get(participant)?;
            process
                .watch_ready()
                .borrow()
                .clone()
                .map(|line| (*participant, line))
        };
        let ready: Vec<_> = self.starting.iter().filter_map(ready).collect();
        for (participant, line) in ready {
            self.starting.remove(&participant);
            if let Some(address) = self.listens(participant, &line) {
                self.network.on_listening(participant, &address);
            }
        }
        Ok(())
    }

    fn is_due_to_disk(&self, participant: Participant, status: ExitStatus) -> bool {
        status.code() == Some(EXIT_DATA_DIR) && self.had_disk_fault.contains(&participant)
    }

    /// Stops the clients and then the servers. Returns all process-related violations, and the
    /// delays that the machine has caused.
    pub(crate) async fn stop(mut self) -> (Vec<String>, Vec<Sample>) {
        for group in [Group::Client, Group::Agent, Group::Server, Group::Etcd] {
            let participants = self.settings.layout.of(group);
            for &participant in &participants {
                self.request_stop(participant);
            }
            for participant in participants {
                self.wait_for_end(participant, TIMEOUT).await;
            }
        }
        (self.violations, self.sampler.finish())
    }

    fn start_one(&mut self, participant: Participant) -> Result<(), String> {
        let run = self.runs.entry(participant).or_default();
        *run += 1;
        let run = *run;
        let (program, arguments, ready) = match participant.group() {
            Group::Server => (
                self.settings.rmd.clone(),
                self.server(participant)?,
                RMD_READY,
            ),
            Group::Agent => (self.settings.rmd.clone(), self.agent(), RMD_READY),
            Group::Client => (this_program()?, self.client(participant, run), "never"),
            Group::Etcd => {
                let address = self.network.listen_address(participant)?;
                let data = self.settings.dir.join("etcd");
                (
                    etcd::program()?,
                    etcd::arguments(&address, &data, &[etcd::NO_PEERS.into()], 0),
                    etcd::READY,
                )
            }
        };
        let mut command = self.network.command(participant, &program)?;
        command.args(arguments);
        if participant != Participant::Etcd {
            // Unlike the flag, this works with every release.
            command.env("RM_WAIT_IF_EMPTY", "false");
            self.hosts.attach(participant, &mut command)?;
        }
        if participant.has_disk() {
            self.disks.attach(participant, &mut command);
            if !self.disks.is_failing(participant) {
                self.had_disk_fault.remove(&participant);
            }
        }
        let process = Process::start(command, &self.log(participant), ready)?;
        if let Some(id) = process.id() {
            self.sampler.follow(participant, id);
        }
        self.processes.insert(participant, process);
        self.ending.remove(&participant);
        if participant.group() != Group::Client {
            self.starting.insert(participant);
        }
        Ok(())
    }

    /// Returns the arguments that servers and the agent have in common.
    fn rmd(&self, participant: Participant, listen: &str) -> Vec<String> {
        let words = [
            "--json",
            "--insecure",
            "--name",
            &participant.to_string(),
            "--listen",
            listen,
            "--lease",
            &format!("{}ms", self.settings.lease.as_millis()),
            "--drain-timeout",
            "1s",
            "--log",
            "info",
        ];
        words.map(Into::into).to_vec()
    }

    fn server(&self, participant: Participant) -> Result<Vec<String>, String> {
        let mut words = self.rmd(participant, &self.network.listen_address(participant)?);
        if self.reused == Some(participant) {
            let data = self.settings.dir.join("other-service");
            words.extend(["--data-dir".into(), data.display().to_string()]);
            return Ok(words);
        }
        if self.settings.member_promises {
            words.push("--member-promises".into());
        }
        if participant.has_disk() || self.settings.member_promises {
            let data = disk::data_dir(&self.settings.dir, participant);
            words.extend(["--data-dir".into(), data.display().to_string()]);
        }
        if self.settings.layout.coordinator == Coordinator::Etcd {
            let mut etcd = self.network.address(participant, Participant::Etcd);
            let mut advertised = self.network.advertised(participant);
            if matches!(participant, Participant::Server(number) if number % 2 == 0) {
                etcd = by_name(&etcd);
                let own = advertised.unwrap_or(self.network.listen_address(participant)?);
                advertised = Some(by_name(&own));
            }
            words.extend(["--coordinator".into(), format!("etcd={etcd}")]);
            words.extend(["--cluster".into(), CLUSTER.into()]);
            if let Some(address) = advertised {
                words.extend(["--advertise".into(), address]);
            }
        }
        Ok(words)
    }

    fn agent(&self) -> Vec<String> {
        let mut words = self.rmd(Participant::Agent, &self.agent_address());
        let servers = self.endpoints(Participant::Agent);
        let creditors = servers
            .iter()
            .map(|it| by_name(it))
            .collect::<Vec<_>>()
            .join(",");
        words.extend(["--agent".into(), "--creditor".into(), creditors]);
        words
    }

    fn agent_address(&self) -> String {
        format!("unix:{}", self.settings.dir.join("agent.sock").display())
    }

    /// Returns the addresses of the servers or the agent that `participant` connects to.
    fn endpoints(&self, participant: Participant) -> Vec<String> {
        if participant.uses_agent() {
            return vec![self.agent_address()];
        }
        let servers = self.settings.layout.of(Group::Server).into_iter();
        servers
            .filter(|&to| Some(to) != self.settings.layout.unlisted_server())
            .map(|to| self.network.address(participant, to))
            .collect()
    }

    fn client(&self, participant: Participant, run: u32) -> Vec<String> {
        let Settings {
            rmctl,
            dir,
            layout,
            lease,
            seed,
            ..
        } = &self.settings;
        let clients = layout.of(Group::Client);
        let number = clients
            .iter()
            .take_while(|&&other| other != participant)
            .count() as u64
            + 1;
        let role = match participant {
            Participant::Listener(_) => "listener",
            Participant::Shell(_) => "shell",
            Participant::Client(_)
            | Participant::Server(_)
            | Participant::Agent
            | Participant::Etcd => "worker",
        };
        let mut words: Vec<String> = vec!["client".into()];
        for (name, value) in [
            ("--name", participant.to_string()),
            ("--role", role.to_owned()),
            ("--rmctl", rmctl.display().to_string()),
            ("--run", run.to_string()),
            ("--dir", dir.display().to_string()),
            ("--lease-ms", lease.as_millis().to_string()),
            ("--seed", seed.wrapping_add(number << 48).to_string()),
        ] {
            words.extend([name.into(), value]);
        }
        for address in self.endpoints(participant) {
            words.extend(["--endpoint".into(), address]);
        }
        if !participant.uses_agent() {
            let route = ["address", "name", "proxy"][(number + u64::from(run)) as usize % 3];
            words.extend(["--route".into(), route.into()]);
        }
        // Half of the clients use the default read path, and each restart switches the path.
        if (number + u64::from(run)).is_multiple_of(2) {
            words.push("--read-on-runtime".into());
        }
        for lock in watched_by(participant, layout) {
            words.extend(["--watched".into(), lock.to_string()]);
        }
        if participant.has_short_lease() {
            words.push("--short-lease".into());
        }
        words
    }

    /// Returns the listen address of a process, given the line that it printed when it became
    /// ready.
    fn listens(&self, participant: Participant, line: &str) -> Option<String> {
        match participant.group() {
            Group::Etcd => self.network.listen_address(participant).ok(),
            Group::Agent | Group::Client => None,
            Group::Server => {
                let event: serde_json::Value = serde_json::from_str(line).ok()?;
                Some(event.get("address")?.as_str()?.to_owned())
            }
        }
    }

    fn request_stop(&mut self, participant: Participant) {
        if let Some(process) = self.processes.get_mut(&participant) {
            self.ending.insert(participant);
            self.awaiting_disk.remove(&participant);
            match participant.group() {
                Group::Client => process.close_stdin(),
                Group::Agent | Group::Server | Group::Etcd => process.signal(Signal::TERM),
            }
        }
    }

    async fn wait_for_end(&mut self, participant: Participant, within: Duration) {
        // A server that is not ready yet may not have installed its signal handlers.
        let early_signal = self
            .starting
            .contains(&participant)
            .then_some(Signal::TERM.as_raw());
        let Some(process) = self.remove(participant) else {
            return;
        };
        match process.ended(within).await {
            Some(status) if status.success() || participant == Participant::Etcd => {}
            Some(status) if self.is_due_to_disk(participant, status) => {}
            Some(status) if early_signal.is_some() && status.signal() == early_signal => {}
            Some(status) => self.violations.push(format!(
                "{participant} was asked to stop and exited with {status}"
            )),
            None if within == TIMEOUT => self
                .violations
                .push(format!("{participant} did not stop within {within:?}")),
            // The process was killed because it did not exit within the short timeout of a restart
            // fault. That is just another injected fault, not a violation.
            None => {}
        }
    }

    async fn kill(&mut self, participant: Participant) {
        if let Some(process) = self.remove(participant) {
            process.kill().await;
        }
    }

    fn remove(&mut self, participant: Participant) -> Option<Process> {
        self.starting.remove(&participant);
        self.awaiting_disk.remove(&participant);
        self.processes.remove(&participant)
    }

    fn log(&self, participant: Participant) -> PathBuf {
        log_path(&self.settings.dir, participant)
    }
}

/// Returns the path of the log shared by all incarnations of a participant.
pub(crate) fn log_path(dir: &Path, participant: Participant) -> PathBuf {
    dir.join(format!("{participant}.log"))
}
