//! The participants of a run: servers, the coordinator's store, an agent, and clients.

use std::fmt::{self, Display, Formatter};

/// The listener client that connects directly to the servers, without the agent.
pub(crate) const DIRECT_LISTENER: Participant = Participant::Listener(1);
/// The shell client whose `rmctl` commands connect directly to the servers, without the agent.
pub(crate) const DIRECT_SHELL: Participant = Participant::Shell(1);
/// The listener and shell clients of every run. The second listener and the second shell connect
/// through the agent.
const LISTENERS_AND_SHELLS: [Participant; 4] = [
    DIRECT_LISTENER,
    Participant::Listener(2),
    DIRECT_SHELL,
    Participant::Shell(2),
];
/// Every fifth worker uses the agent.
const WORKERS_PER_AGENT_USER: usize = 5;
/// Every seventh worker asks for a short lease, starting with the third.
const WORKERS_PER_SHORT_LEASE: usize = 7;

/// One process of the run, and its position in the network. Numbers start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Participant {
    /// An `rmd` server.
    Server(usize),
    /// A worker, which is a client that takes locks and accesses the register files that they
    /// guard.
    Client(usize),
    /// A client that holds locks for a long time and only awaits notifications.
    Listener(usize),
    /// A client that runs `rmctl hold` and `rmctl lock`.
    Shell(usize),
    /// An `rmd --agent` process.
    Agent,
    /// The `etcd` that coordinates the servers.
    Etcd,
}

impl Participant {
    /// Returns the kind of process.
    pub(crate) const fn group(self) -> Group {
        match self {
            Self::Server(_) => Group::Server,
            Self::Client(_) | Self::Listener(_) | Self::Shell(_) => Group::Client,
            Self::Agent => Group::Agent,
            Self::Etcd => Group::Etcd,
        }
    }

    /// Returns `true` for a client that connects to the agent's socket and has no network links.
    pub(crate) const fn uses_agent(self) -> bool {
        match self {
            Self::Client(number) => number.is_multiple_of(WORKERS_PER_AGENT_USER),
            Self::Listener(number) | Self::Shell(number) => number > 1,
            Self::Server(_) | Self::Agent | Self::Etcd => false,
        }
    }

    /// Returns `true` for the workers and shells, which keep the CPUs busy.
    pub(crate) const fn causes_load(self) -> bool {
        matches!(self, Self::Client(_) | Self::Shell(_))
    }

    /// Returns `true` for a worker that asks for a shorter lease than the servers offer.
    pub(crate) const fn has_short_lease(self) -> bool {
        matches!(self, Self::Client(number) if number % WORKERS_PER_SHORT_LEASE == 3)
    }

    /// Returns `true` for a server with a data directory.
    ///
    /// Every other server has no data directory. After a restart, such a server must wait until its
    /// previous process has been evicted from the cluster.
    pub(crate) const fn has_disk(self) -> bool {
        matches!(self, Self::Server(number) if number % 2 == 1)
    }
}

impl Display for Participant {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(number) => write!(f, "server-{number}"),
            Self::Client(number) => write!(f, "client-{number}"),
            Self::Listener(number) => write!(f, "listener-{number}"),
            Self::Shell(number) => write!(f, "shell-{number}"),
            Self::Agent => f.write_str("agent"),
            Self::Etcd => f.write_str("etcd"),
        }
    }
}

/// A kind of process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Group {
    Agent,
    Client,
    Etcd,
    Server,
}

impl Display for Group {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Agent => "agent",
            Self::Client => "client",
            Self::Etcd => "etcd",
            Self::Server => "server",
        })
    }
}

/// The mechanism by which servers agree on cluster membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Coordinator {
    /// One server, whose epoch is on disk
    Standalone,
    /// A real etcd, which the run starts
    Etcd,
}

/// The numbers of servers and clients in a run, and the servers' coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) servers: usize,
    /// The number of worker clients. This does not include the listeners and shells.
    pub(crate) clients: usize,
    pub(crate) coordinator: Coordinator,
}

impl Layout {
    /// Returns the member that clients know only from the view, if there are more than two. Only
    /// its address can be reused, because a new client cannot tell which of two endpoints is wrong.
    pub(crate) fn unlisted_server(&self) -> Option<Participant> {
        self.of(Group::Server).get(2..)?.last().copied()
    }

    /// Returns all processes of one kind.
    pub(crate) fn of(&self, group: Group) -> Vec<Participant> {
        match group {
            Group::Agent => vec![Participant::Agent],
            Group::Client => {
                let workers = (1..=self.clients).map(Participant::Client);
                workers.chain(LISTENERS_AND_SHELLS).collect()
            }
            Group::Server => (1..=self.servers).map(Participant::Server).collect(),
            Group::Etcd => match self.coordinator {
                Coordinator::Etcd => vec![Participant::Etcd],
                Coordinator::Standalone => Vec::new(),
            },
        }
    }

    /// Returns the processes of one kind that have network links.
    pub(crate) fn networked(&self, group: Group) -> Vec<Participant> {
        let mut participants = self.of(group);
        participants.retain(|participant| !participant.uses_agent());
        participants
    }

    /// Returns all processes in start order.
    pub(crate) fn participants(&self) -> Vec<Participant> {
        let groups = [Group::Etcd, Group::Server, Group::Agent, Group::Client];
        groups.iter().flat_map(|&group| self.of(group)).collect()
    }
}
