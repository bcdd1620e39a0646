//! A network in which each host is a network namespace. A bridge in a separate namespace connects
//! them. Creating the network needs root and the `ip` tool.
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
use std::ffi::OsStr;
use std::fmt::{Display, Write as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::task::JoinSet;

/// A locally administered MAC address that no interface here uses.
const UNUSED_MAC: &str = "02:00:00:00:00:ff";

/// The namespaces of hosts that are identified by values of type `H`. They are removed on drop.
#[derive(Debug)]
pub struct Namespaces<H: Copy + Display + Ord> {
    prefix: String,
    /// The last byte of each host's IP address.
    hosts: BTreeMap<H, usize>,
    /// Links that are cut at the moment, as pairs of source and destination.
    cut: Vec<(H, H)>,
}

impl<H: Copy + Display + Ord> Namespaces<H> {
    /// Creates all namespaces. Fails if that is not permitted. A process can have one network.
    pub async fn new(hosts: impl IntoIterator<Item = H>) -> Result<Self, String> {
        remove_leftovers().await;
        let hosts: BTreeMap<H, usize> = hosts.into_iter().zip(1..).collect();
        if hosts.len() > 250 {
            return Err("more than 250 hosts do not fit into one network".into());
        }
        let this = Self {
            prefix: format!("rmc{}", std::process::id()),
            hosts,
            cut: Vec::new(),
        };
        let switch = this.switch();
        ip(None, &format!("netns add {switch}\n")).await?;
        ip(Some(&switch), "link add br0 type bridge\nlink set br0 up\n").await?;
        for (&host, &port) in &this.hosts {
            let name = this.name(host);
            let cable = format!(
                "netns add {name}\n\
                 link add port{port} netns {switch} type veth peer name eth0 netns {name}\n"
            );
            ip(None, &cable).await?;
            let address = this.ip_address(host);
            let up = format!("link set lo up\naddr add {address}/24 dev eth0\nlink set eth0 up\n");
            ip(Some(&name), &up).await?;
        }
        let mut ports = String::new();
        for port in this.hosts.values() {
            let _ = writeln!(ports, "link set port{port} master br0 up");
        }
        ip(Some(&switch), &ports).await?;
        Ok(this)
    }

    /// Builds a command that runs `program` on `host`, without an intermediate process.
    pub fn enter(&self, host: H, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &self.name(host)])
            .arg(program);
        command
    }

    /// Returns the file through which a thread can enter the namespace of `host`.
    pub fn path(&self, host: H) -> PathBuf {
        Path::new("/var/run/netns").join(self.name(host))
    }

    /// Returns the IP address of `host`.
    pub fn ip_address(&self, host: H) -> String {
        format!("10.77.0.{}", self.hosts[&host])
    }

    /// Cuts or restores each of `links`, which are pairs of source and destination.
    pub async fn set(
        &mut self,
        links: impl IntoIterator<Item = (H, H)>,
        must_be_cut: impl Fn((H, H)) -> bool,
    ) -> Result<(), String> {
        let mut changes: BTreeMap<H, String> = BTreeMap::new();
        for (from, to) in links {
            let address = self.ip_address(to);
            let is_cut = self.cut.contains(&(from, to));
            let lines = changes.entry(from).or_default();
            match (must_be_cut((from, to)), is_cut) {
                (true, false) => {
                    let _ = writeln!(
                        lines,
                        "neigh replace {address} lladdr {UNUSED_MAC} dev eth0 nud permanent"
                    );
                    self.cut.push((from, to));
                }
                (false, true) => {
                    let _ = writeln!(lines, "neigh del {address} dev eth0");
                    self.cut.retain(|&link| link != (from, to));
                }
                (true, true) | (false, false) => {}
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

    fn name(&self, host: H) -> String {
        format!("{}-{host}", self.prefix)
    }
}

impl<H: Copy + Display + Ord> Drop for Namespaces<H> {
    fn drop(&mut self) {
        let names = self.hosts.keys().map(|&host| self.name(host));
        for name in names.chain([self.switch()]) {
            // Ignore errors, because removal fails only for a namespace that was never created.
            let mut remove = std::process::Command::new("ip");
            remove.args(["netns", "del", &name]).stderr(Stdio::null());
            drop(remove.status());
        }
    }
}

/// Runs a batch of `ip` commands in one process, inside `namespace` if given.
async fn ip(namespace: Option<&str>, lines: &str) -> Result<(), String> {
    if lines.is_empty() {
        return Ok(());
    }
    let failed = |what: &dyn Display| format!("`ip` failed at `{}`: {what}", lines.trim());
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
