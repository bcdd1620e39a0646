//! The faults that a run can inject into processes, links, disks and wall clocks.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use crate::disk::DiskFault;
use crate::participant::{Group, Layout, Participant};

/// One fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    /// The start time, relative to the start of the fault phase.
    pub(crate) at: Duration,
    pub(crate) lasts: Duration,
    pub(crate) kind: Kind,
    pub(crate) participant: Participant,
    /// The other end of the affected link. `None` means that the links to all other participants
    /// are affected.
    pub(crate) other: Option<Participant>,
}

/// The kind of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A process is killed, and started again at the end of the fault.
    Kill(Group),
    /// A member is killed, and a standalone server runs at its address until the fault ends.
    ReuseAddress,
    /// A process is shut down gracefully and then restarted.
    Restart(Group),
    /// A process is suspended and later resumed.
    Pause(Group),
    /// Packets between a process and all others are dropped.
    CutOff(Group, Way),
    /// Packets between two processes are dropped.
    CutApart(Group, Group, Way),
    /// Packets to and from a process are delayed.
    Slow(Group),
    /// The disk of a server fails.
    Disk(DiskFault),
    /// The wall clock of a process jumps by this number of hours, and is corrected at the end.
    WallClock(Group, i8),
}

/// The direction of the affected packets, relative to the first participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Way {
    Both,
    In,
    Out,
}

/// The kinds of fault that the network supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Abilities {
    /// Whether the network can isolate a client or partition any two participants.
    pub(crate) any_link: bool,
    /// Whether the network can delay packets.
    pub(crate) slow: bool,
}

impl Fault {
    /// Returns the time at which the fault ends.
    pub(crate) fn end(&self) -> Duration {
        self.at + self.lasts
    }

    /// Returns `true` if the fault stops or pauses a process.
    pub(crate) const fn acts_on_process(&self) -> bool {
        match self.kind {
            Kind::Kill(_) | Kind::ReuseAddress | Kind::Restart(_) | Kind::Pause(_) => true,
            Kind::CutOff(..)
            | Kind::CutApart(..)
            | Kind::Slow(_)
            | Kind::Disk(_)
            | Kind::WallClock(..) => false,
        }
    }

    /// Returns `true` if both faults act on the same process or disk and are less than `gap` apart.
    pub(crate) fn excludes(&self, other: &Self, gap: Duration) -> bool {
        let on_process = self.acts_on_process() && other.acts_on_process();
        let on_disk = matches!((self.kind, other.kind), (Kind::Disk(_), Kind::Disk(_)));
        let are_close = other.at < self.end() + gap && self.at < other.end() + gap;
        (on_process || on_disk) && self.participant == other.participant && are_close
    }

    /// Returns the affected directed links as (source, destination) pairs.
    pub(crate) fn links(&self, layout: &Layout) -> Vec<(Participant, Participant)> {
        let way = match self.kind {
            Kind::Kill(_)
            | Kind::ReuseAddress
            | Kind::Restart(_)
            | Kind::Pause(_)
            | Kind::Disk(_)
            | Kind::WallClock(..) => return Vec::new(),
            Kind::CutOff(_, way) | Kind::CutApart(_, _, way) => way,
            Kind::Slow(_) => Way::Both,
        };
        let others = match self.other {
            Some(other) => vec![other],
            None => layout.participants(),
        };
        let mut links = Vec::new();
        for other in others
            .into_iter()
            .filter(|&other| other != self.participant)
        {
            if way != Way::In {
                links.push((self.participant, other));
            }
            if way != Way::Out {
                links.push((other, self.participant));
            }
        }
        links
    }
}

impl Display for Way {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Both => "both ways",
            Self::In => "inward",
            Self::Out => "outward",
        })
    }
}

impl Display for Kind {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(group) => write!(f, "{group} killed"),
            Self::ReuseAddress => f.write_str("server replaced by another service"),
            Self::Restart(group) => write!(f, "{group} restarted"),
            Self::Pause(group) => write!(f, "{group} paused"),
            Self::CutOff(group, way) => write!(f, "{group} cut off, {way}"),
            Self::CutApart(one, other, way) => write!(f, "{one} cut from {other}, {way}"),
            Self::Slow(group) => write!(f, "{group} slow"),
            Self::Disk(fault) => fault.fmt(f),
            Self::WallClock(group, hours) => write!(f, "{group} wall clock {hours:+} h"),
        }
    }
}

impl Display for Fault {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (at, lasts) = (self.at.as_secs_f64(), self.lasts.as_secs_f64());
        write!(
            f,
            "{at:>8.2} s  for {lasts:>5.2} s  {}: {}",
            self.kind, self.participant
        )?;
        match self.other {
            Some(other) => write!(f, " and {other}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::participant::Coordinator;

    const LEASE: Duration = Duration::from_secs(3);
    const CLUSTER: Layout = Layout {
        servers: 3,
        clients: 10,
        coordinator: Coordinator::Etcd,
    };

    #[test]
    fn direction_selects_the_links_to_cut() {
        let fault = |kind, other| Fault {
            at: Duration::ZERO,
            lasts: LEASE,
            kind,
            participant: Participant::Server(1),
            other,
        };
        let apart = |way| Kind::CutApart(Group::Server, Group::Etcd, way);
        let (server, etcd) = (Participant::Server(1), Participant::Etcd);
        let links = |way| fault(apart(way), Some(etcd)).links(&CLUSTER);
        assert_eq!(links(Way::Out), [(server, etcd)]);
        assert_eq!(links(Way::In), [(etcd, server)]);
        assert_eq!(links(Way::Both), [(server, etcd), (etcd, server)]);
        let off = fault(Kind::CutOff(Group::Server, Way::Both), None).links(&CLUSTER);
        assert_eq!(off.len(), 2 * (CLUSTER.participants().len() - 1));
    }
}
