//! The processes of a run: what each is started with, and what faults do to them.
//!
//! A process that exits on its own is a violation. The only exception is a server that
//! exits because its disk has failed. The run starts such a server again once the disk works.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use rustix::process::Signal;

use crate::disk::{self, Disks};
use crate::etcd;
use crate::faults::{Fault, Kind};
use crate::locks::watched_by;
use crate::network::Network;
use crate::place::{Coordinator, Group, Layout, Place};
use crate::process::Process;

/// A process is ready, or has ended, within so long; the machine may be busy.
const PATIENCE: Duration = Duration::from_secs(20);
/// What a process that was told to stop gets beyond the length of its fault.
const LAST_MOMENT: Duration = Duration::from_secs(2);
/// In the line that an `rmd` prints when it listens, alone or as a member.
const RMD_READY: &str = "\"address\"";
/// The exit code of a server that cannot use its data directory.
const EXIT_DATA_DIR: i32 = 73;
/// How servers call their cluster.
const CLUSTER: &str = "chaos";

/// The settings with which the processes are started.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) rmd: PathBuf,
    pub(crate) rmctl: PathBuf,
    /// Where records, registers, logs and data are.
    pub(crate) dir: PathBuf,
    pub(crate) layout: Layout,
    pub(crate) lease: Duration,
    pub(crate) seed: u64,
    /// Clients go on after a loss: the run must find them out.
    pub(crate) ignore_loss: bool,
}

/// All processes, and the network between them.
#[derive(Debug)]
pub(crate) struct Cluster {
    settings: Settings,
    /// Before the network, so that they are gone when it goes.
    processes: BTreeMap<Place, Process>,
    network: Network,
    disks: Disks,
    /// Servers whose disk has had a fault since their current process started.
    had_disk_fault: BTreeSet<Place>,
    /// Servers that exited because of a disk fault and have not been started again.
    awaiting_disk: BTreeSet<Place>,
    /// How often each was started.
    runs: BTreeMap<Place, u32>,
    /// Those that were told to end.
    ending: BTreeSet<Place>,
    /// Servers that were started and have not yet said where they listen.
    starting: BTreeSet<Place>,
    violations: Vec<String>,
}

impl Cluster {
    /// Starts everything, and waits until the servers are ready.
    pub(crate) async fn start(settings: Settings, network: Network) -> Result<Self, String> {
        let places = settings.layout.places();
        let mut cluster = Self {
            disks: Disks::new(&settings.dir).await?,
            had_disk_fault: BTreeSet::new(),
            awaiting_disk: BTreeSet::new(),
            settings,
            network,
            processes: BTreeMap::new(),
            runs: BTreeMap::new(),
            ending: BTreeSet::new(),
            starting: BTreeSet::new(),
            violations: Vec::new(),
        };
        for place in places {
            cluster.start_one(place)?;
            if place.group() != Group::Client {
                let ready = cluster.processes[&place].ready(PATIENCE).await;
                let log = cluster.log(place);
                ready.map_err(|what| format!("{place}: {what}; see {}", log.display()))?;
                cluster.look()?;
            }
        }
        Ok(cluster)
    }

    /// A fault begins.
    pub(crate) async fn begin(&mut self, fault: &Fault) -> Result<(), String> {
        match fault.kind {
            Kind::Kill(_) => {
                if let Some(process) = self.remove(fault.place) {
                    process.kill().await;
                }
            }
            Kind::Restart(_) => self.tell_to_stop(fault.place),
            Kind::Pause(_) => self.processes[&fault.place].signal(Signal::STOP),
            Kind::Disk(how) => {
                self.had_disk_fault.insert(fault.place);
                self.disks.fail(fault.place, how)?;
            }
            Kind::CutOff(..) | Kind::CutApart(..) | Kind::Slow(_) => {
                self.network.begin(fault).await?;
            }
        }
        Ok(())
    }

    /// A fault that began is over.
    pub(crate) async fn end(&mut self, fault: &Fault) -> Result<(), String> {
        match fault.kind {
            Kind::Kill(_) => self.start_one(fault.place)?,
            Kind::Restart(_) => {
                self.wait_for_end(fault.place, LAST_MOMENT).await;
                self.start_one(fault.place)?;
            }
            Kind::Pause(_) => self.processes[&fault.place].signal(Signal::CONT),
            Kind::Disk(_) => self.disks.repair(fault.place)?,
            Kind::CutOff(..) | Kind::CutApart(..) | Kind::Slow(_) => {
                self.network.end(fault).await?;
            }
        }
        Ok(())
    }

    /// Notices what has become of the processes since the last look.
    pub(crate) fn look(&mut self) -> Result<(), String> {
        let running = self.processes.iter_mut();
        let running = running.filter(|(place, _)| !self.ending.contains(place));
        let ended = running.filter_map(|(&place, process)| Some((place, process.has_ended()?)));
        for (place, status) in ended.collect::<Vec<_>>() {
            self.ending.insert(place);
            if self.is_due_to_disk(place, status) {
                self.awaiting_disk.insert(place);
            } else {
                self.violations
                    .push(format!("{place} ended by itself: {status}"));
            }
        }
        for place in self.awaiting_disk.clone() {
            if !self.disks.is_failing(place) {
                self.remove(place);
                self.start_one(place)?;
            }
        }
        let ready = |place: &Place| {
            let process = self.processes.get(place)?;
            process
                .watch_ready()
                .borrow()
                .clone()
                .map(|line| (*place, line))
        };
        let ready: Vec<_> = self.starting.iter().filter_map(ready).collect();
        for (place, line) in ready {
            self.starting.remove(&place);
            if let Some(address) = self.listens(place, &line) {
                self.network.on_listening(place, &address);
            }
        }
        Ok(())
    }

    fn is_due_to_disk(&self, place: Place, status: ExitStatus) -> bool {
        status.code() == Some(EXIT_DATA_DIR) && self.had_disk_fault.contains(&place)
    }

    /// Stops the clients, then the servers, and returns what went wrong with processes.
    pub(crate) async fn stop(mut self) -> Vec<String> {
        for group in [Group::Client, Group::Agent, Group::Server, Group::Etcd] {
            let places = self.settings.layout.of(group);
            for &place in &places {
                self.tell_to_stop(place);
            }
            for place in places {
                self.wait_for_end(place, PATIENCE).await;
            }
        }
        self.violations
    }

    fn start_one(&mut self, place: Place) -> Result<(), String> {
        let run = self.runs.entry(place).or_default();
        *run += 1;
        let run = *run;
        let (program, arguments, ready) = match place.group() {
            Group::Server => (self.settings.rmd.clone(), self.server(place)?, RMD_READY),
            Group::Agent => (self.settings.rmd.clone(), self.agent(), RMD_READY),
            Group::Client => {
                let this = std::env::current_exe();
                let this = this.map_err(|error| format!("cannot find this program: {error}"))?;
                (this, self.client(place, run), "never")
            }
            Group::Etcd => {
                let address = self.network.listen_address(place)?;
                let data = self.settings.dir.join("etcd");
                (
                    etcd::program()?,
                    etcd::arguments(&address, &data),
                    etcd::READY,
                )
            }
        };
        let mut command = self.network.command(place, &program)?;
        command.args(arguments);
        if place.has_disk() {
            self.disks.attach(place, &mut command);
            if !self.disks.is_failing(place) {
                self.had_disk_fault.remove(&place);
            }
        }
        let process = Process::start(command, &self.log(place), ready)?;
        self.processes.insert(place, process);
        self.ending.remove(&place);
        if place.group() != Group::Client {
            self.starting.insert(place);
        }
        Ok(())
    }

    /// Returns the arguments that servers and the agent have in common.
    fn rmd(&self, place: Place, listen: &str) -> Vec<String> {
        let words = [
            "--json",
            "--insecure",
            "--name",
            &place.to_string(),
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

    fn server(&self, place: Place) -> Result<Vec<String>, String> {
        let mut words = self.rmd(place, &self.network.listen_address(place)?);
        if place.has_disk() {
            let data = disk::data_dir(&self.settings.dir, place);
            words.extend(["--data-dir".into(), data.display().to_string()]);
        }
        if self.settings.layout.coordinator == Coordinator::Etcd {
            let etcd = self.network.address(place, Place::Etcd);
            words.extend(["--coordinator".into(), format!("etcd={etcd}")]);
            words.extend(["--cluster".into(), CLUSTER.into()]);
            if let Some(address) = self.network.advertised(place) {
                words.extend(["--advertise".into(), address]);
            }
        }
        Ok(words)
    }

    fn agent(&self) -> Vec<String> {
        let mut words = self.rmd(Place::Agent, &self.agent_address());
        let creditors = self.endpoints(Place::Agent).join(",");
        words.extend(["--agent".into(), "--creditor".into(), creditors]);
        words
    }

    fn agent_address(&self) -> String {
        format!("unix:{}", self.settings.dir.join("agent.sock").display())
    }

    /// Returns the addresses from which the process at `place` borrows.
    fn endpoints(&self, place: Place) -> Vec<String> {
        if place.uses_agent() {
            return vec![self.agent_address()];
        }
        let servers = self.settings.layout.of(Group::Server).into_iter();
        servers.map(|to| self.network.address(place, to)).collect()
    }

    fn client(&self, place: Place, run: u32) -> Vec<String> {
        let Settings {
            rmctl,
            dir,
            layout,
            lease,
            seed,
            ignore_loss,
            ..
        } = &self.settings;
        let clients = layout.of(Group::Client);
        let number = clients.iter().take_while(|&&other| other != place).count() as u64 + 1;
        let role = match place {
            Place::Listener(_) => "listener",
            Place::Shell(_) => "shell",
            Place::Client(_) | Place::Server(_) | Place::Agent | Place::Etcd => "worker",
        };
        let mut words: Vec<String> = vec!["client".into()];
        for (name, value) in [
            ("--name", place.to_string()),
            ("--role", role.to_owned()),
            ("--rmctl", rmctl.display().to_string()),
            ("--run", run.to_string()),
            ("--dir", dir.display().to_string()),
            ("--lease-ms", lease.as_millis().to_string()),
            ("--seed", seed.wrapping_add(number << 48).to_string()),
        ] {
            words.extend([name.into(), value]);
        }
        for address in self.endpoints(place) {
            words.extend(["--endpoint".into(), address]);
        }
        for lock in watched_by(place, layout) {
            words.extend(["--watched".into(), lock.to_string()]);
        }
        if *ignore_loss {
            words.push("--ignore-loss".into());
        }
        words
    }

    /// Returns where the process listens, by the line that said it is ready.
    fn listens(&self, place: Place, line: &str) -> Option<String> {
        match place.group() {
            Group::Etcd => self.network.listen_address(place).ok(),
            Group::Agent | Group::Client => None,
            Group::Server => {
                let event: serde_json::Value = serde_json::from_str(line).ok()?;
                Some(event.get("address")?.as_str()?.to_owned())
            }
        }
    }

    fn tell_to_stop(&mut self, place: Place) {
        if let Some(process) = self.processes.get_mut(&place) {
            self.ending.insert(place);
            self.awaiting_disk.remove(&place);
            match place.group() {
                Group::Client => process.close_stdin(),
                Group::Agent | Group::Server | Group::Etcd => process.signal(Signal::TERM),
            }
        }
    }

    async fn wait_for_end(&mut self, place: Place, within: Duration) {
        // A server that is not ready yet may not have installed its signal handlers.
        let early_signal = self
            .starting
            .contains(&place)
            .then_some(Signal::TERM.as_raw());
        let Some(process) = self.remove(place) else {
            return;
        };
        match process.ended(within).await {
            Some(status) if status.success() || place == Place::Etcd => {}
            Some(status) if self.is_due_to_disk(place, status) => {}
            Some(status) if early_signal.is_some() && status.signal() == early_signal => {}
            Some(status) => self
                .violations
                .push(format!("{place} was told to stop, and ended with {status}")),
            None if within == PATIENCE => self
                .violations
                .push(format!("{place} did not stop within {within:?}")),
            // There was little time for it: that is a kill, and a kill is nothing special here.
            None => {}
        }
    }

    fn remove(&mut self, place: Place) -> Option<Process> {
        self.starting.remove(&place);
        self.awaiting_disk.remove(&place);
        self.processes.remove(&place)
    }

    fn log(&self, place: Place) -> PathBuf {
        log_path(&self.settings.dir, place)
    }
}

/// The log of all processes that were started at a place.
pub(crate) fn log_path(dir: &Path, place: Place) -> PathBuf {
    dir.join(format!("{place}.log"))
}
