//! The parameters of a simulation run, generated from its seed.

use core::time::Duration;

use super::Kind;
use super::driver::Windows;
use super::extras::Release;
use super::network::Delays;
use crate::policy::Policy;
use crate::resource::ResourceType;
use crate::session::Window;
use crate::testing::random::Random;

/// The lease duration in all simulation runs.
pub(super) const LEASE: Duration = Duration::from_secs(15);

/// A distribution of random durations.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeRange {
    pub(super) usual: Duration,
    pub(super) rare: Duration,
    pub(super) rare_percent: u32,
}

impl TimeRange {
    pub(super) fn draw(self, random: &mut Random) -> Duration {
        let most = if random.percent(self.rare_percent) {
            self.rare
        } else {
            self.usual
        };
        Duration::from_nanos(1 + random.below(most.as_nanos() as u64))
    }
}

/// The parameters of one simulation run.
#[derive(Clone, Debug)]
pub(super) struct Plan<T: ResourceType> {
    pub(super) kind: Kind,
    pub(super) resource_type: T,
    pub(super) ask: fn(&mut Random) -> T::Level,
    pub(super) members: usize,
    /// Number of members that start late.
    pub(super) late: usize,
    pub(super) clients: usize,
    pub(super) resources: usize,
    pub(super) callers: usize,
    pub(super) windows: Windows,
    pub(super) delays: Delays,
    pub(super) policy: Policy,
    pub(super) think: TimeRange,
    pub(super) hold: TimeRange,
    pub(super) look: TimeRange,
    /// The duration of the fault injection phase.
    pub(super) span: Duration,
    /// Maximum time between two faults.
    pub(super) gap: Duration,
    /// Whether all clocks have the maximum permitted drift.
    pub(super) extreme: bool,
    /// Whether the run fails if any client loses a hold.
    pub(super) keeps_holds: bool,
    /// Whether a standalone server may use a different lease duration after a restart.
    pub(super) changes_lease: bool,
    /// Number of resources processed per batch. With a batch size of one, other work can run
    /// between any two resources.
    pub(super) batch: usize,
    /// Whether servers and whole clusters may shut down gracefully and save their records of lent
    /// credit.
    pub(super) stops_cleanly: bool,
    /// Whether links between members break, and the coordinator carries their messages.
    pub(super) breaks_links: bool,
    /// Whether clients close and restart.
    pub(super) closes_clients: bool,
    /// Whether another lock service answers at the addresses of stopped members.
    pub(super) reuses_addresses: bool,
    /// Whether the only faults are failovers in quick succession while a client is unreachable.
    pub(super) repeats_failovers: bool,
    /// The release of the second member.
    pub(super) older_release: Release,
    /// Whether clients prefetch, and defer most of their sessions.
    pub(super) has_short_lived_clients: bool,
    /// Whether the only faults are orderly changes of members.
    pub(super) is_orderly: bool,
    /// Whether leases are seen to expire while they are renewed.
    pub(super) has_late_renewals: bool,
    /// Whether reports and claims are delayed.
    pub(super) has_slow_handovers: bool,
    /// Whether the first client is a relay.
    pub(super) has_relay: bool,
    /// Whether members may start without the resource type.
    pub(super) mixes_types: bool,
    /// Whether requests may be refused, even shortly after the faults have ended.
    pub(super) expects_refusals: bool,
}

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const POLICIES: [Policy; 4] = [
    Policy::Exact,
    Policy::slice(2),
    Policy::adaptive(2),
    Policy::Max,
];
/// A send window that fills quickly.
const SMALL: Window = Window {
    items: 6,
    bytes: 1 << 12,
};

impl<T: ResourceType> Plan<T> {
    pub(super) fn new(
        kind: Kind,
        resource_type: T,
        ask: fn(&mut Random) -> T::Level,
        random: &mut Random,
    ) -> Self {
        let is_alone = matches!(kind, Kind::Standalone | Kind::Restarts);
        let is_calm = matches!(kind, Kind::Deaths | Kind::Heirs | Kind::Restarts);
        let members = match is_alone {
            true => 1,
            false => 3 + random.below(2) as usize,
        };
        let has_small = random.one_in(4) && !is_calm;
        let windows = Windows {
            window: if has_small { SMALL } else { Window::default() },
            batch: Window {
                items: 1 + random.below(8) as usize,
                bytes: 1 << 16,
            },
        };
        let delays = Delays {
            usual: MS * (1 + random.below(40) as u32),
            rare: if is_calm { 100 * MS } else { 3 * SECOND },
            rare_percent: random.below(4) as u32,
        };
        let spans = |usual, rare, rare_percent| TimeRange {
            usual,
            rare,
            rare_percent,
        };
        Self {
            kind,
            resource_type,
            ask,
            members,
            late: if is_alone || matches!(kind, Kind::Deaths | Kind::Heirs) {
                0
            } else if kind == Kind::Visits {
                1
            } else {
                random.below(2) as usize
            },
            clients: 2,
            resources: 2 + random.below(2) as usize,
            callers: 1 + random.below(2) as usize,
            windows,
            delays,
            policy: POLICIES[random.below(4) as usize],
            think: spans(LEASE / 4, LEASE, 20),
            hold: spans(2 * SECOND, 2 * LEASE, if is_calm { 40 } else { 15 }),
            look: spans(SECOND, LEASE, 20),
            span: LEASE * (2 + random.below(4) as u32) * if kind == Kind::Heirs { 2 } else { 1 },
            gap: LEASE / (1 + random.below(4) as u32),
            extreme: random.percent(50),
            keeps_holds: is_calm,
            stops_cleanly: false,
            breaks_links: false,
            closes_clients: false,
            reuses_addresses: false,
            repeats_failovers: false,
            older_release: Release::Current,
            has_short_lived_clients: false,
            is_orderly: false,
            has_late_renewals: false,
            has_slow_handovers: false,
            has_relay: false,
            mixes_types: false,
            expects_refusals: false,
            changes_lease: kind == Kind::Standalone && random.percent(50),
            // Draw the batch size from a clone of the generator, so that later random values are
            // unaffected.
            batch: match random.clone().percent(50) {
                true => 1,
                false => 1 << 12,
            },
        }
    }

    /// Adapts the workload to failovers that an unreachable client's summary must survive.
    pub(super) fn with_repeated_failovers(self) -> Self {
        Self {
            repeats_failovers: true,
            // A client uses only some of the resources, and often holds one throughout a failover.
            resources: 3 * self.resources,
            hold: TimeRange {
                rare_percent: 50,
                ..self.hold
            },
            ..self
        }
    }
}
