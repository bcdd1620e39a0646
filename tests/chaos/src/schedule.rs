//! The schedule of overlapping faults, which is derived from the seed and the layout.
//!
//! The scenarios that the layout allows are dealt from a shuffled deck. Most are a single fault,
//! which lasts either a fraction of a lease period or more than a whole one. The others combine
//! faults in a way that a short run would rarely produce at random. Scenarios overlap, but two
//! faults never act on the same process or disk at the same time.
//!
//! If a run is too short for the whole deck, the gaps between scenarios shrink until it fits.
//!
//! Wall-clock jumps must not affect any guarantee, so they occur alongside the scenarios and take
//! no time of their own.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::ops::Range;
use std::time::Duration;

use crate::disk::DiskFault;
use crate::faults::{Abilities, Fault, Kind, Way};
use crate::participant::{Coordinator, DIRECT_LISTENER, DIRECT_SHELL, Group, Layout, Participant};

// All durations in this file are in thousandths of a lease.

/// The time from the start of one scenario to the start of the next.
const GAP: Range<u32> = 300..1_100;
/// The length of a short fault.
const SHORT: Range<u32> = 150..600;
/// The length of a long fault.
const LONG: Range<u32> = 1_100..2_000;
/// The minimum time between two faults on the same process or disk.
const RECOVERY: u32 = 100;
/// The time from one wall-clock jump to the next.
const JUMP_EVERY: u32 = 3_000;
/// The time until a wall clock is corrected.
const JUMP: Range<u32> = 100..JUMP_EVERY - RECOVERY;
/// Scale factors for [`GAP`], in percent. They are tried in this order until every scenario fits
/// into the run.
const PACES: [u32; 10] = [100, 90, 80, 70, 60, 50, 40, 30, 20, 10];

/// A single fault, or a fixed combination of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scenario {
    Single(Kind),
    /// A server restarts while its disk has a fault.
    RestartOnBadDisk(DiskFault),
    /// The link between two members is cut, and then a third member is killed.
    MemberCutThenKill,
    /// Lock holders lose their sessions with one member, and then a second member is killed. Some
    /// of its locks move to the first member, where the holders cannot claim them. No message
    /// notifies the holders of the loss.
    ClientCutThenKill,
    /// A client arrives while the disk of a standalone server is read-only, and is cut off. The
    /// server then crashes and restarts on the repaired disk, which has no record of that client.
    UnrecordedClient,
}

/// All faults of a run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Schedule {
    /// The faults, in the order in which they begin. Some end after the fault phase.
    pub(crate) faults: Vec<Fault>,
    /// The number of occurrences of each scenario that the layout allows, which may be zero.
    pub(crate) counts: BTreeMap<Scenario, u64>,
}

impl Schedule {
    /// Plans a fault phase of the given `length`.
    pub(crate) fn plan(
        seed: u64,
        layout: &Layout,
        abilities: Abilities,
        lease: Duration,
        length: Duration,
    ) -> Self {
        let deck = deck(layout, abilities);
        let plan = |pace| {
            let planner = Planner {
                random: fastrand::Rng::with_seed(seed),
                layout: *layout,
                lease,
                at: Duration::ZERO,
                faults: Vec::new(),
            };
            planner.deal(&deck, pace, length)
        };
        let complete = PACES.into_iter().map(plan).find(Self::is_complete);
        complete.unwrap_or_else(|| plan(PACES[0]))
    }

    /// Returns `true` if every scenario that the layout allows occurs.
    pub(crate) fn is_complete(&self) -> bool {
        self.counts.values().all(|&count| count > 0)
    }
}

/// Returns the deck of scenarios to shuffle. A scenario that should occur more often appears
/// several times.
fn deck(layout: &Layout, abilities: Abilities) -> Vec<Scenario> {
    use DiskFault::{DirectorySync, IoError, ReadOnly, Sync};
    use Group::{Agent, Client, Etcd, Server};
    let ways = [Way::Both, Way::In, Way::Out];
    let mut kinds = vec![
        Kind::Kill(Server),
        (layout.unlisted_server()).map_or(Kind::Kill(Server), |_| Kind::ReuseAddress),
        Kind::Restart(Server),
        Kind::Pause(Server),
        Kind::Kill(Client),
        Kind::Kill(Client),
        Kind::Restart(Client),
        Kind::Kill(Agent),
        Kind::Restart(Agent),
        Kind::Pause(Agent),
    ];
    kinds.extend([Kind::Pause(Client); 4]);
    kinds.extend(ways.map(|way| Kind::CutOff(Server, way)));
    let disk_faults = [IoError, ReadOnly, Sync, DirectorySync];
    let mut deck = disk_faults.map(Scenario::RestartOnBadDisk).to_vec();
    if abilities.any_link {
        kinds.extend(ways.map(|way| Kind::CutOff(Client, way)));
        kinds.push(Kind::CutOff(Agent, Way::Both));
    }
    if abilities.slow {
        kinds.push(Kind::Slow(Server));
    }
    match layout.coordinator {
        Coordinator::Etcd => {
            kinds.extend([Kind::Kill(Etcd), Kind::Pause(Etcd)]);
            kinds.push(Kind::CutApart(Server, Etcd, Way::Both));
            kinds.push(Kind::CutApart(Server, Etcd, Way::Out));
        }
        // A cluster member writes to its disk only when it registers, whereas a standalone server
        // writes for every client.
        Coordinator::Standalone => {
            kinds.extend([Kind::Disk(IoError), Kind::Disk(ReadOnly)]);
            deck.extend(abilities.any_link.then_some(Scenario::UnrecordedClient));
        }
    }
    if layout.servers > 1 && abilities.any_link {
        kinds.push(Kind::CutApart(Server, Server, Way::Both));
        kinds.push(Kind::CutApart(Server, Server, Way::Out));
        kinds.push(Kind::CutApart(Client, Server, Way::Both));
        kinds.push(Kind::CutApart(Client, Server, Way::In));
        kinds.push(Kind::CutApart(Agent, Server, Way::Both));
        deck.push(Scenario::ClientCutThenKill);
        deck.extend((layout.servers > 2).then_some(Scenario::MemberCutThenKill));
    }
    deck.extend(kinds.into_iter().map(Scenario::Single));
    deck
}

/// A schedule under construction.
struct Planner {
    random: fastrand::Rng,
    layout: Layout,
    lease: Duration,
    /// The start of the next scenario.
    at: Duration,
    faults: Vec<Fault>,
}

impl Planner {
    fn deal(mut self, deck: &[Scenario], pace: u32, length: Duration) -> Schedule {
        let mut counts: BTreeMap<_, _> = deck.iter().map(|&scenario| (scenario, 0)).collect();
        let mut hand = Vec::new();
        let last_start = length.saturating_sub(self.time(SHORT.start));
        while self.at <= last_start {
            if hand.is_empty() {
                hand = deck.to_vec();
                self.random.shuffle(&mut hand);
            }
            let scenario = hand.pop().expect("no deck is empty");
            let faults = self.participant(scenario);
            let end = last_end(&faults);
            // The end of the fault phase may cut a single fault short, but a combination of faults
            // must run to completion.
            let is_single = matches!(scenario, Scenario::Single(_));
            if self.at > last_start || (!is_single && end > length) {
                continue;
            }
            *counts.entry(scenario).or_default() += 1;
            self.faults.extend(faults);
            if scenario.runs_alone() {
                self.at = end;
            }
            let gap = self.random.u32(GAP);
            self.at += self.time(gap * pace / 100);
        }
        self.add_clock_jumps(last_start, &mut counts);
        self.faults.sort_by_key(|fault| fault.at);
        let faults = self.faults;
        Schedule { faults, counts }
    }

    /// Adds one wall-clock jump after another, taking the kinds in turn.
    fn add_clock_jumps(&mut self, last_start: Duration, counts: &mut BTreeMap<Scenario, u64>) {
        let groups = [Group::Client, Group::Agent, Group::Server];
        let mut kinds = groups
            .map(|group| [3, -3].map(|hours| Kind::WallClock(group, hours)))
            .concat();
        self.random.shuffle(&mut kinds);
        counts.extend(kinds.iter().map(|&kind| (Scenario::Single(kind), 0)));
        self.at = Duration::ZERO;
        for kind in kinds.into_iter().cycle() {
            if self.at > last_start {
                break;
            }
            let faults = self.draw_single(kind);
            self.faults.extend(faults);
            *counts.entry(Scenario::Single(kind)).or_default() += 1;
            self.at += self.time(JUMP_EVERY);
        }
    }

    /// Advances to the first time at which `scenario` can begin, and returns its faults.
    fn participant(&mut self, scenario: Scenario) -> Vec<Fault> {
        if scenario.runs_alone() {
            self.at = self.at.max(last_end(&self.faults));
        }
        let recovery = self.time(RECOVERY);
        loop {
            let mut faults = self.draw(scenario);
            let drawn = faults.len();
            faults.retain(|new| !self.faults.iter().any(|old| old.excludes(new, recovery)));
            let is_single = matches!(scenario, Scenario::Single(_));
            if faults.len() == drawn || (is_single && !faults.is_empty()) {
                return faults;
            }
            self.at += recovery;
        }
    }

    fn draw(&mut self, scenario: Scenario) -> Vec<Fault> {
        use Group::{Client, Server};
        let mut servers = self.layout.of(Server);
        self.random.shuffle(&mut servers);
        match scenario {
            Scenario::Single(kind) => self.draw_single(kind),
            Scenario::RestartOnBadDisk(fault) => {
                servers.retain(|server| server.has_disk());
                // A graceful shutdown syncs the directory too.
                let stop = match fault {
                    DiskFault::IoError | DiskFault::ReadOnly => Kind::Kill(Server),
                    DiskFault::Sync | DiskFault::DirectorySync => Kind::Restart(Server),
                };
                vec![
                    self.fault(0..1_100, Kind::Disk(fault), servers[0]),
                    self.fault(150..450, stop, servers[0]),
                ]
            }
            Scenario::MemberCutThenKill => vec![
                self.cut(0..2_500, servers[0], servers[1]),
                self.fault(300..2_500, Kind::Kill(Server), servers[2]),
            ],
            // The sessions expire before the kill. The fault then lasts until the server that takes
            // over the locks has waited for the old leases to expire and has granted the locks
            // again.
            Scenario::ClientCutThenKill => vec![
                self.cut(0..3_700, DIRECT_LISTENER, servers[0]),
                self.cut(0..3_700, DIRECT_SHELL, servers[0]),
                self.cut(0..3_700, Participant::Agent, servers[0]),
                self.fault(1_300..3_700, Kind::Kill(Server), servers[1]),
            ],
            // If a client that is recorded on disk does not return after the restart, the server
            // waits for a whole lease period. That wait would protect the unrecorded client too.
            // The short-lived clients therefore stop first, and the server gets time to forget the
            // clients of earlier faults before the disk fails.
            Scenario::UnrecordedClient => vec![
                self.fault(0..3_600, Kind::Restart(Client), DIRECT_SHELL),
                self.fault(0..2_100, Kind::Restart(Client), DIRECT_LISTENER),
                self.fault(2_000..2_620, Kind::Disk(DiskFault::ReadOnly), servers[0]),
                self.fault(
                    2_600..3_600,
                    Kind::CutOff(Client, Way::Both),
                    DIRECT_LISTENER,
                ),
                self.fault(2_610..2_630, Kind::Kill(Server), servers[0]),
            ],
        }
    }

    fn draw_single(&mut self, kind: Kind) -> Vec<Fault> {
        let lengths = match kind {
            Kind::WallClock(..) => JUMP,
            Kind::ReuseAddress => LONG,
            _ if self.random.bool() => SHORT,
            _ => LONG,
        };
        let during = 0..self.random.u32(lengths);
        let mut participants = match kind {
            Kind::Kill(group)
            | Kind::Restart(group)
            | Kind::Pause(group)
            | Kind::WallClock(group, _) => self.layout.of(group),
            Kind::CutOff(group, _) | Kind::CutApart(group, ..) | Kind::Slow(group) => {
                self.layout.networked(group)
            }
            Kind::ReuseAddress => Vec::from_iter(self.layout.unlisted_server()),
            Kind::Disk(_) => {
                let servers = self.layout.of(Group::Server).into_iter();
                servers.filter(|server| server.has_disk()).collect()
            }
        };
        self.random.shuffle(&mut participants);
        // A third of the clients fail together, as if they shared a machine. Another client then
        // probably wants a lock that one of them holds.
        let count = match kind {
            Kind::Kill(Group::Client)
            | Kind::Pause(Group::Client)
            | Kind::WallClock(Group::Client, _)
            | Kind::CutOff(Group::Client, _) => participants.len().div_ceil(3),
            _ => 1,
        };
        let draw = |&participant: &Participant| {
            let mut fault = self.fault(during.clone(), kind, participant);
            if let Kind::CutApart(_, group, _) = kind {
                let mut others = self.layout.of(group);
                others.retain(|&other| other != participant);
                fault.other = self.random.choice(others);
            }
            fault
        };
        participants[..count].iter().map(draw).collect()
    }

    /// Returns a fault whose times are relative to the start of the current scenario.
    fn fault(&self, during: Range<u32>, kind: Kind, participant: Participant) -> Fault {
        Fault {
            at: self.at + self.time(during.start),
            lasts: self.time(during.end - during.start),
            kind,
            participant,
            other: None,
        }
    }

    fn cut(&self, during: Range<u32>, participant: Participant, other: Participant) -> Fault {
        let kind = Kind::CutApart(participant.group(), other.group(), Way::Both);
        Fault {
            other: Some(other),
            ..self.fault(during, kind, participant)
        }
    }

    fn time(&self, thousandths: u32) -> Duration {
        self.lease * thousandths / 1_000
    }
}

fn last_end(faults: &[Fault]) -> Duration {
    faults.iter().map(Fault::end).max().unwrap_or_default()
}

impl Scenario {
    /// Returns `true` if this scenario must not overlap with another, because almost any other
    /// fault would hide the defects that this scenario exposes.
    const fn runs_alone(self) -> bool {
        matches!(self, Self::ClientCutThenKill | Self::UnrecordedClient)
    }
}

impl Display for Scenario {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Single(kind) => kind.fmt(f),
            Self::RestartOnBadDisk(fault) => write!(f, "{fault} while the server restarts"),
            Self::MemberCutThenKill => f.write_str("two servers cut apart, then a third killed"),
            Self::ClientCutThenKill => {
                f.write_str("holders cut from one server, then another server killed")
            }
            Self::UnrecordedClient => {
                f.write_str("client arrives while the disk is read-only, then the server killed")
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::single_faults::SingleFaults;

    const LEASE: Duration = Duration::from_secs(3);
    const ALL: Abilities = Abilities {
        any_link: true,
        slow: true,
    };
    pub(crate) const CLUSTER: Layout = Layout {
        servers: 3,
        clients: 10,
        coordinator: Coordinator::Etcd,
    };
    pub(crate) const STANDALONE: Layout = Layout {
        servers: 1,
        clients: 10,
        coordinator: Coordinator::Standalone,
    };

    fn long_plan(seed: u64) -> Schedule {
        Schedule::plan(seed, &CLUSTER, ALL, LEASE, LEASE * 200)
    }

    #[test]
    fn schedule_is_determined_by_the_seed() {
        assert_eq!(long_plan(7), long_plan(7));
        assert_ne!(long_plan(7), long_plan(8));
    }

    #[test]
    fn ci_length_runs_include_every_scenario() {
        for seed in 0..2_000 {
            for (layout, leases) in [(CLUSTER, 32), (STANDALONE, 23)] {
                let single = SingleFaults::plan(seed, &layout, ALL, LEASE, LEASE * leases);
                let rest = LEASE * leases - single.length;
                let schedule = Schedule::plan(seed, &layout, ALL, LEASE, rest);
                assert!(schedule.is_complete(), "seed {seed}: {:?}", schedule.counts);
            }
        }
    }

    #[test]
    fn a_run_that_is_too_short_reports_the_scenarios_that_it_omits() {
        let schedule = Schedule::plan(1, &CLUSTER, ALL, LEASE, LEASE * 2);
        assert!(!schedule.is_complete());
        assert_eq!(schedule.counts[&Scenario::ClientCutThenKill], 0);
    }

    #[test]
    fn faults_on_one_process_or_disk_never_overlap() {
        let is_disk = |fault: &Fault| matches!(fault.kind, Kind::Disk(_));
        for selected in [Fault::acts_on_process, is_disk] {
            let mut faults = long_plan(1).faults;
            faults.retain(selected);
            for (index, fault) in faults.iter().enumerate() {
                let mut later = faults[index + 1..].iter();
                assert!(
                    later
                        .all(|next| next.participant != fault.participant || next.at > fault.end())
                );
            }
        }
    }

    #[test]
    fn standalone_server_without_link_control_still_gets_faults() {
        let none = Abilities {
            any_link: false,
            slow: false,
        };
        let faults = Schedule::plan(1, &STANDALONE, none, LEASE, LEASE * 200).faults;
        let needs_no_link =
            |fault: &Fault| fault.other.is_none() && fault.participant != Participant::Etcd;
        assert!(faults.iter().all(needs_no_link));
        assert!(faults.len() > 100);
    }
}
