//! Statistics of a failover simulation.

use core::fmt;
use core::time::Duration;

use rm_core::credit::Opaque;
use rm_core::message::{Message, Unclaimed};

pub use self::coverage::{Check, Coverage};

mod coverage;

/// Event counters for one or more simulation runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Number of simulation runs.
    pub schedules: u64,
    /// Number of simulated events.
    pub events: u64,
    /// Number of times that a process woke up with no input to read.
    pub wakes: u64,
    /// Number of requests made.
    pub asked: u64,
    /// Number of requests granted.
    pub granted: u64,
    /// Number of requests denied.
    pub denied: u64,
    /// Number of holds lost.
    pub lost: u64,
    /// Number of `lost()` futures that completed.
    pub losses_notified: u64,
    /// Number of `wanted()` futures that reported a waiter.
    pub waiters_notified: u64,
    /// Number of reads that returned a current value.
    pub sure: u64,
    /// Number of reads that returned a possibly stale value.
    pub doubtful: u64,
    /// Number of times that a server saved its ledgers.
    pub saved: u64,
    /// Number of read-only requests that a creditor answered by sending the resource's value.
    pub answered_reads: u64,
    /// Number of claims confirmed.
    pub claimed: u64,
    /// Number of claims refused.
    pub refused: u64,
    /// Number of claims that the debtor was told to retry.
    pub again: u64,
    /// Number of times that a new root stopped waiting for old leases to expire because all
    /// borrowers had claimed their credit.
    pub settled: u64,
    /// Number of events after which a new root withheld only the names in its borrowers' summaries.
    pub summarized: u64,
    /// Number of holds that survived a change of root.
    pub carried: u64,
    /// Number of sessions opened.
    pub sessions: u64,
    /// Number of connections opened to resume a session.
    pub reconnections: u64,
    /// Number of sessions resumed on a new connection.
    pub resumptions: u64,
    /// Number of sessions whose send window overflowed.
    pub overruns: u64,
    /// Number of times that a lease entered jeopardy, meaning that it was close to expiring.
    pub jeopardies: u64,
    /// Number of views.
    pub views: u64,
    /// Number of injected faults, by kind.
    pub faults: std::collections::BTreeMap<&'static str, u64>,
    /// The longest wait of any request without a timeout.
    pub longest_wait: Duration,
    /// The longest recovery time, measured from the end of all faults until the faults excused nothing
    /// and all earlier requests had ended.
    pub longest_healing: Duration,
    /// The checks that have applied.
    pub coverage: Coverage,
}

impl Counts {
    pub(super) fn on_answer(&mut self, message: &Message<Opaque>) {
        match message {
            Message::Claimed(_) => self.claimed += 1,
            Message::Unclaimed { why, .. } => match why {
                Unclaimed::Refused => self.refused += 1,
                Unclaimed::Again => self.again += 1,
            },
            _ => {}
        }
    }

    pub(super) fn on_wait(&mut self, waited: Duration) {
        self.longest_wait = self.longest_wait.max(waited);
    }

    /// Adds the counters of another simulation run to these counters.
    pub fn add(&mut self, other: &Self) {
        let Self {
            schedules,
            events,
            wakes,
            asked,
            granted,
            denied,
            lost,
            losses_notified,
            waiters_notified,
            sure,
            doubtful,
            saved,
            answered_reads,
            claimed,
            refused,
            again,
            settled,
            summarized,
            carried,
            sessions,
            reconnections,
            resumptions,
            overruns,
            jeopardies,
            views,
            faults,
            longest_wait,
            longest_healing,
            coverage,
        } = other;
        self.schedules += schedules;
        self.events += events;
        self.wakes += wakes;
        self.asked += asked;
        self.granted += granted;
        self.denied += denied;
        self.lost += lost;
        self.losses_notified += losses_notified;
        self.waiters_notified += waiters_notified;
        self.sure += sure;
        self.doubtful += doubtful;
        self.saved += saved;
        self.answered_reads += answered_reads;
        self.claimed += claimed;
        self.refused += refused;
        self.again += again;
        self.settled += settled;
        self.summarized += summarized;
        self.carried += carried;
        self.sessions += sessions;
        self.reconnections += reconnections;
        self.resumptions += resumptions;
        self.overruns += overruns;
        self.jeopardies += jeopardies;
        self.views += views;
        for (&name, count) in faults {
            *self.faults.entry(name).or_default() += count;
        }
        self.longest_wait = self.longest_wait.max(*longest_wait);
        self.longest_healing = self.longest_healing.max(*longest_healing);
        self.coverage.add(coverage);
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} schedules, {} events, {} of them wakes; {} requests, {} granted, {} denied; {} holds lost",
            self.schedules,
            self.events,
            self.wakes,
            self.asked,
            self.granted,
            self.denied,
            self.lost
        )?;
        writeln!(
            f,
            "  notifications: {} of losses, {} of waiters",
            self.losses_notified, self.waiters_notified
        )?;
        writeln!(
            f,
            "  {} views; claims: {} confirmed, {} refused, {} retried, {} times complete; {} holds carried over",
            self.views, self.claimed, self.refused, self.again, self.settled, self.carried
        )?;
        writeln!(
            f,
            "  {} sessions, {} reconnections, {} resumed, {} overrun, {} in jeopardy; values: {} current, {} possibly stale, {} read without credit; {} saves",
            self.sessions,
            self.reconnections,
            self.resumptions,
            self.overruns,
            self.jeopardies,
            self.sure,
            self.doubtful,
            self.answered_reads,
            self.saved
        )?;
        writeln!(
            f,
            "  longest wait {:?}, {:?} of it after the faults; faults: {:?}",
            self.longest_wait, self.longest_healing, self.faults
        )?;
        self.coverage.fmt(f)
    }
}
