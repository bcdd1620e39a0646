//! The report of a run: the injected faults, lock statistics and violations.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use crate::history::{End, Outcome, Phases, Turn};
use crate::notifications::Findings;
use crate::record::{Event, Interface, Mode};
use crate::schedule::{Scenario, Schedule};

/// Maximum number of violations to print. The rest are only counted.
const SHOWN_MAX: usize = 20;

/// The results of all checks of a run.
#[derive(Debug, Default)]
pub(crate) struct Judgment {
    pub(crate) violations: Vec<String>,
    /// The number of cases to which each notification rule applied.
    pub(crate) checked: BTreeMap<&'static str, u64>,
    /// The number of failures that disk faults caused, by system call.
    pub(crate) failed_disk_calls: BTreeMap<String, u64>,
}

impl Judgment {
    /// Adds the findings of one rule. `cases` describes the cases that the rule applies to.
    pub(crate) fn add(&mut self, cases: &'static str, findings: Findings) {
        self.checked.insert(cases, findings.checked as u64);
        self.violations.extend(findings.violations);
    }
}

/// The report that is printed at the end of a run.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) network: &'static str,
    pub(crate) seed: u64,
    pub(crate) lasted: Duration,
    faults: BTreeMap<Scenario, u64>,
    counts: Counts,
    judgment: Judgment,
}

#[derive(Debug, Default)]
struct Counts {
    turns: u64,
    reads: u64,
    writes: u64,
    /// Number of requests that started a new `rmctl` process.
    short_lived: u64,
    register_writes: u64,
    /// Register accesses that were rejected for a stale token.
    refused: u64,
    /// Number of locks whose holder was killed while holding them.
    killed: u64,
    failed: BTreeMap<String, u64>,
    lost: BTreeMap<String, u64>,
    /// The longest wait before, during and after the faults.
    longest_wait: [Duration; 3],
}

impl Report {
    pub(crate) fn new(
        network: &'static str,
        seed: u64,
        schedule: &Schedule,
        turns: &[Turn],
        phases: Phases,
        judgment: Judgment,
    ) -> Self {
        let mut counts = Counts::default();
        for turn in turns {
            counts.add(turn, phases);
        }
        let first = turns.iter().map(|turn| turn.asked).min();
        let began = first.unwrap_or(phases.broken).min(phases.broken);
        Self {
            network,
            seed,
            lasted: Duration::from_nanos(phases.ended.saturating_sub(began)),
            faults: schedule.counts.clone(),
            counts,
            judgment,
        }
    }

    /// Returns `true` if there were no violations.
    pub(crate) const fn is_good(&self) -> bool {
        self.judgment.violations.is_empty()
    }
}

impl Counts {
    fn add(&mut self, turn: &Turn, phases: Phases) {
        self.turns += 1;
        if matches!(turn.interface, Interface::RmctlHold | Interface::RmctlLock) {
            self.short_lived += 1;
        }
        let waited = Duration::from_nanos(turn.waited(phases.ended));
        let phase =
            usize::from(turn.asked >= phases.broken) + usize::from(turn.asked >= phases.healed);
        match &turn.outcome {
            Outcome::Open => {}
            Outcome::Failed { cause, .. } => *self.failed.entry(cause.clone()).or_default() += 1,
            Outcome::Granted(hold) => {
                self.longest_wait[phase] = self.longest_wait[phase].max(waited);
                match turn.mode {
                    Mode::Read => self.reads += 1,
                    Mode::Write => self.writes += 1,
                }
                match &hold.end {
                    End::Open => self.killed += 1,
                    End::Lost { cause, .. } => *self.lost.entry(cause.clone()).or_default() += 1,
                    End::Released(_) => {}
                }
                for (_, event) in &hold.register {
                    match event {
                        Event::Wrote { .. } => self.register_writes += 1,
                        Event::Refused { .. } => self.refused += 1,
                        _ => {}
                    }
                }
            }
        }
    }
}

/// Formats counts as a comma-separated list, or as `none`.
fn listed<K: Display>(counts: &BTreeMap<K, u64>) -> String {
    if counts.is_empty() {
        return "none".into();
    }
    let each: Vec<_> = counts
        .iter()
        .map(|(name, count)| format!("{count} {name}"))
        .collect();
    each.join(", ")
}

impl Display for Report {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Counts {
            turns,
            reads,
            writes,
            short_lived,
            register_writes,
            refused,
            killed,
            failed,
            lost,
            longest_wait: [before, during, after],
        } = &self.counts;
        let faults: u64 = self.faults.values().sum();
        writeln!(
            f,
            "{:.1} min on network {}, seed {}",
            self.lasted.as_secs_f64() / 60.0,
            self.network,
            self.seed
        )?;
        writeln!(f, "faults: {faults}")?;
        for (kind, count) in &self.faults {
            writeln!(f, "  {count:>4} {kind}")?;
        }
        let Judgment {
            violations,
            checked,
            failed_disk_calls,
        } = &self.judgment;
        writeln!(f, "failed disk calls: {}", listed(failed_disk_calls))?;
        writeln!(f, "short-lived clients: {short_lived}")?;
        writeln!(
            f,
            "requests: {turns}; granted to read {reads}, to write {writes}; not granted: {}",
            listed(failed)
        )?;
        writeln!(
            f,
            "locks lost: {}; held by a process that was killed: {killed}",
            listed(lost)
        )?;
        writeln!(
            f,
            "registers: {register_writes} writes, {refused} uses refused for an old token"
        )?;
        writeln!(
            f,
            "longest wait: {before:.1?} before the faults, {during:.1?} during them, \
             {after:.1?} after them"
        )?;
        writeln!(f, "checked: {}", listed(checked))?;
        writeln!(f, "violations: {}", violations.len())?;
        for violation in violations.iter().take(SHOWN_MAX) {
            writeln!(f, "  {violation}")?;
        }
        Ok(())
    }
}
