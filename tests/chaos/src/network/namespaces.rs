//! A network in which each process has its own namespace, as if it ran on its own machine. A bridge
//! in a separate namespace connects them.
//!
//! ```text
//! rmc<pid>-sw         the switch: a bridge with one end of each veth pair
//! rmc<pid>-server-1   eth0, 10.77.0.n/24
//! rmc<pid>-client-1   ..
//! ```
//!
//! **Dropping packets** from A to B needs only a change to A's neighbor table, which maps B's IP
//! address to an unused MAC address. A's packets are then silently lost, even on established
//! connections, while B's packets still arrive. This needs no kernel packet filter and no tool
//! other than `ip`.
//!
//! The host's own network is untouched, so several runs can execute concurrently. The namespace
//! names include the creator's PID, so that the next run can remove the leftovers of a killed run.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Stdio;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::{Condition, Link};
use crate::participant::{Group, Layout, Participant};

/// A locally administered MAC address that no interface here uses.
const UNUSED_MAC: &str = "02:00:00:00:00:ff";
/// The port of every server. Each has its own IP address, so they can share the port number.
const SERVER_PORT: u16 = 7_600;
const ETCD_PORT: u16 = 2_379;

#[derive(Debug)]
pub(super) struct Namespaces {
    prefix: String,
    /// The last byte of each participant's IP address.
    hosts: BTreeMap<Participant, usize>,
    /// Links that are cut at the moment.
    cut: Vec<Link>,
}

impl Namespaces {
    /// Creates all namespaces. Fails if that is not permitted.
    pub(super) async fn new(layout: &Layout) -> Result<Self, String> {
        remove_leftovers().await;
        let hosts: BTreeMap<Participant, usize> =
            layout.participants().into_iter().zip(1..).collect();
        if hosts.len() > 250 {
            return Err("more than 250 processes do not fit into one network".into());
        }
        let this = Self {
            prefix: format!("rmc{}", std::process::id()),
            hosts,
            cut: Vec::new(),
        };
        let switch = this.switch();
        ip(None, &format!("netns add {switch}\n")).await?;
        ip(Some(&switch), "link add br0 type bridge\nlink set br0 up\n").await?;
        for (&participant, &host) in &this.hosts {
            let name = this.name(participant);
            let cable = format!(
                "netns add {name}\n\
                 link add port{host} netns {switch} type veth peer name eth0 netns {name}\n"
            );
            ip(None, &cable).await?;
            let address = this.host_address(participant);
            let up = format!("link set lo up\naddr add {address}/24 dev eth0\nlink set eth0 up\n");
            ip(Some(&name), &up).await?;
        }
        let mut ports = String::new();
        for host in this.hosts.values() {
            let _ = writeln!(ports, "link set port{host} master br0 up");
        }
        ip(Some(&switch), &ports).await?;
        Ok(this)
    }

    /// Builds a command that runs `program` in the namespace of `participant`, without an
    /// intermediate process.
    pub(super) fn enter(&self, participant: Participant, program: &Path) -> Command {
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &self.name(participant)])
            .arg(program);
        command
    }

    pub(super) fn address(&self, participant: Participant) -> String {
        let port = match participant.group() {
            Group::Etcd => ETCD_PORT,
            Group::Server | Group::Agent | Group::Client => SERVER_PORT,
        };
        format!("{}:{port}", self.host_address(participant))
    }

    /// Applies `condition` to each of `links`. Slow links are not supported and count as good.
    pub(super) async fn set(
        &mut self,
        links: &[Link],
        condition: impl Fn(Link) -> Condition,
    ) -> Result<(), String> {
        let mut changes: BTreeMap<Participant, String> = BTreeMap::new();
        for &(from, to) in links.iter().filter(|&&link| carries_traffic(link)) {
            let address = self.host_address(to);
            let is_cut = self.cut.contains(&(from, to));
            let lines = changes.entry(from).or_default();
            match (condition((from, to)), is_cut) {
                (Condition::Cut, false) => {
                    let _ = writeln!(
                        lines,
                        "neigh replace {address} lladdr {UNUSED_MAC} dev eth0 nud permanent"
                    );
                    self.cut.push((from, to));
                }
                (Condition::Good | Condition::Slow, true) => {
                    let _ = writeln!(lines, "neigh del {address} dev eth0");
                    self.cut.retain(|&link| link != (from, to));
                }
                (Condition::Cut, true) | (Condition::Good | Condition::Slow, false) => {}
            }
        }
        let mut commands = JoinSet::new();
        for (from, lines) in changes {
            let namespace = self.name(from);
            commands.spawn(async move { ip(Some(&namespace), &lines).await });
        }
        commands.join_all().await.into_iter().collect()
    }

    fn switch(&self) -> String {
        format!("{}-sw", self.prefix)
    }

    fn name(&self, participant: Participant) -> String {
        format!("{}-{participant}", self.prefix)
    }

    fn host_address(&self, participant: Participant) -> String {
        format!("10.77.0.{}", self.hosts[&participant])
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        let names = self.hosts.keys().map(|&participant| self.name(participant));
        for name in names.chain([self.switch()]) {
            // Ignore errors, because removal fails only for a namespace that was never created.
            let mut remove = std::process::Command::new("ip");
            remove.args(["netns", "del", &name]).stderr(Stdio::null());
            drop(remove.status());
        }
    }
}

/// Returns `true` if packets use `link`. Cutting the other links would only cost time.
fn carries_traffic((from, to): Link) -> bool {
    let has_server = from.group() == Group::Server || to.group() == Group::Server;
    has_server && !from.uses_agent() && !to.uses_agent()
}

/// Runs a batch of `ip` commands in one process, inside `namespace` if given.
async fn ip(namespace: Option<&str>, lines: &str) -> Result<(), String> {
    if lines.is_empty() {
        return Ok(());
    }
    let failed =
        |what: &dyn std::fmt::Display| format!("`ip` failed at `{}`: {what}", lines.trim());
    let mut command = Command::new("ip");
    if let Some(namespace) = namespace {
        command.args(["-netns", namespace]);
    }
    let mut child = command
        .args(["-batch", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| failed(&error))?;
    let mut stdin = child.stdin.take().expect("piped just above");
    // If `ip` exits early, its error message is more useful than the broken pipe.
    let _ = stdin.write_all(lines.as_bytes()).await;
    drop(stdin);
    let output = child.wait_with_output().await.map_err(|e| failed(&e))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(failed(&String::from_utf8_lossy(&output.stderr).trim()))
    }
}

/// Removes the namespaces left behind by runs that were killed.
async fn remove_leftovers() {
    let Ok(listed) = Command::new("ip").args(["netns", "list"]).output().await else {
        return;
    };
    for line in String::from_utf8_lossy(&listed.stdout).lines() {
        let name = line.split(' ').next().unwrap_or_default();
        if let Some((process, _)) = name
            .strip_prefix("rmc")
            .and_then(|rest| rest.split_once('-'))
            && process.parse::<u32>().is_ok()
            && !Path::new("/proc").join(process).exists()
        {
            // Ignore errors, because another run may remove the namespace first.
            drop(ip(None, &format!("netns del {name}\n")).await);
        }
    }
}
