//! The network between the processes of a run, and its faults.
//!
//! A link is a directed connection from one participant to another. A fault temporarily drops or
//! delays traffic on some links. If faults overlap on a link, the link recovers when the last one
//! ends.
//!
//! There are two implementations. [`Namespaces`] puts each process in its own network namespace and
//! connects them with a bridge. It can cut any link, but needs the privilege to create namespaces.
//! [`proxies`] needs no privileges and runs TCP proxies in this process in front of each server.

mod proxies;

use std::collections::BTreeMap;
use std::path::Path;

use rm_test_support::namespaces::Namespaces;
use tokio::process::Command;

use self::proxies::Proxies;
use crate::faults::{Abilities, Fault, Kind};
use crate::participant::{Group, Layout, Participant};
use crate::process::this_program;

/// The port of every server in a namespace, where each server has its own IP address.
pub(crate) const SERVER_PORT: u16 = 7_600;
pub(crate) const ETCD_PORT: u16 = 2_379;

/// The requested network implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum NetworkChoice {
    /// Network namespaces if permitted, otherwise proxies
    Auto,
    /// Network namespaces, which require root and the `ip` tool
    Netns,
    /// TCP proxies, which require no privileges
    Proxy,
}

/// The link from one participant to another.
pub(crate) type Link = (Participant, Participant);

/// The condition of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Condition {
    #[default]
    Good,
    Slow,
    Cut,
}

/// The network of a run. It is removed on drop.
#[derive(Debug)]
pub(crate) struct Network {
    backend: Backend,
    layout: Layout,
    /// For each link, the number of active faults that cut it and the number that slow it down.
    faults: BTreeMap<Link, (u32, u32)>,
}

#[derive(Debug)]
enum Backend {
    Namespaces(Namespaces<Participant>),
    Proxies(Proxies),
}

impl Network {
    /// Creates the network. Prints a notice if automatic selection falls back to proxies.
    pub(crate) async fn new(wish: NetworkChoice, layout: Layout) -> Result<Self, String> {
        let backend = match wish {
            NetworkChoice::Netns => {
                Backend::Namespaces(Namespaces::new(layout.participants()).await?)
            }
            NetworkChoice::Proxy => Backend::Proxies(Proxies::new(&layout).await?),
            NetworkChoice::Auto => match Namespaces::new(layout.participants()).await {
                Ok(namespaces) => Backend::Namespaces(namespaces),
                Err(why) => {
                    println!("using proxies, because network namespaces are unavailable: {why}");
                    Backend::Proxies(Proxies::new(&layout).await?)
                }
            },
        };
        Ok(Self {
            backend,
            layout,
            faults: BTreeMap::new(),
        })
    }

    /// Returns the implementation's name for the report.
    pub(crate) const fn name(&self) -> &'static str {
        match self.backend {
            Backend::Namespaces(_) => "netns",
            Backend::Proxies(_) => "proxy",
        }
    }

    /// Returns the namespaces, unless the network consists of proxies.
    pub(crate) const fn namespaces(&self) -> Option<&Namespaces<Participant>> {
        match &self.backend {
            Backend::Namespaces(namespaces) => Some(namespaces),
            Backend::Proxies(_) => None,
        }
    }

    /// Returns the kinds of fault that the network supports.
    pub(crate) const fn abilities(&self) -> Abilities {
        match &self.backend {
            Backend::Namespaces(_) => Abilities {
                any_link: true,
                slow: false,
            },
            Backend::Proxies(proxies) => Abilities {
                any_link: proxies.any_link(),
                slow: true,
            },
        }
    }

    /// Builds a command that runs `program` as `participant`. The new process is killed when the
    /// current process dies.
    pub(crate) fn command(
        &self,
        participant: Participant,
        program: &Path,
    ) -> Result<Command, String> {
        let this = this_program()?;
        let mut command = match &self.backend {
            Backend::Namespaces(namespaces) => namespaces.enter(participant, &this),
            Backend::Proxies(_) => Command::new(this),
        };
        command.arg("tied").arg(program);
        Ok(command)
    }

    /// Returns the address on which a server or etcd should listen. Port 0 lets the system choose.
    pub(crate) fn listen_address(&self, participant: Participant) -> Result<String, String> {
        match &self.backend {
            Backend::Namespaces(namespaces) => Ok(address_in(namespaces, participant)),
            Backend::Proxies(proxies) => proxies.listen_address(participant),
        }
    }

    /// Returns the address at which `from` reaches `to`.
    pub(crate) fn address(&self, from: Participant, to: Participant) -> String {
        match &self.backend {
            Backend::Namespaces(namespaces) => address_in(namespaces, to),
            Backend::Proxies(proxies) => proxies.address(from, to),
        }
    }

    /// Returns the address that `server` should advertise, if it differs from its listen address.
    pub(crate) fn advertised(&self, server: Participant) -> Option<String> {
        match &self.backend {
            Backend::Namespaces(_) => None,
            Backend::Proxies(proxies) => proxies.advertised(server),
        }
    }

    /// Records that `participant` is listening on `address`.
    pub(crate) fn on_listening(&self, participant: Participant, address: &str) {
        match &self.backend {
            Backend::Namespaces(_) => {}
            Backend::Proxies(proxies) => proxies.on_listening(participant, address),
        }
    }

    /// Injects a network fault.
    pub(crate) async fn begin(&mut self, fault: &Fault) -> Result<(), String> {
        for link in fault.links(&self.layout) {
            let (cuts, slows) = self.faults.entry(link).or_default();
            match fault.kind {
                Kind::Slow(_) => *slows += 1,
                _ => *cuts += 1,
            }
        }
        self.apply(&fault.links(&self.layout)).await
    }

    /// Ends a previously injected network fault.
    pub(crate) async fn end(&mut self, fault: &Fault) -> Result<(), String> {
        for link in fault.links(&self.layout) {
            let (cuts, slows) = self.faults.entry(link).or_default();
            let count = match fault.kind {
                Kind::Slow(_) => slows,
                _ => cuts,
            };
            *count = count.checked_sub(1).expect("the fault is active");
        }
        self.apply(&fault.links(&self.layout)).await
    }

    async fn apply(&mut self, links: &[Link]) -> Result<(), String> {
        let condition = |link: Link| match self.faults.get(&link) {
            Some((1.., _)) => Condition::Cut,
            Some((0, 1..)) => Condition::Slow,
            Some((0, 0)) | None => Condition::Good,
        };
        match &mut self.backend {
            Backend::Namespaces(namespaces) => {
                // Namespaces cannot delay packets, so a slow link counts as good.
                let used = links.iter().copied().filter(|&link| carries_traffic(link));
                namespaces
                    .set(used, |link| condition(link) == Condition::Cut)
                    .await
            }
            Backend::Proxies(proxies) => {
                proxies.set(condition);
                Ok(())
            }
        }
    }
}

fn address_in(namespaces: &Namespaces<Participant>, participant: Participant) -> String {
    let port = match participant.group() {
        Group::Etcd => ETCD_PORT,
        Group::Server | Group::Agent | Group::Client => SERVER_PORT,
    };
    format!("{}:{port}", namespaces.ip_address(participant))
}

/// Returns `true` if packets use `link`. Cutting the other links would only cost time.
fn carries_traffic((from, to): Link) -> bool {
    let has_server = from.group() == Group::Server || to.group() == Group::Server;
    has_server && !from.uses_agent() && !to.uses_agent()
}
