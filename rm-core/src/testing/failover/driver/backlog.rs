//! The delays that millions of other locks would cause in a change of root.

use core::time::Duration;
use std::collections::BTreeMap;

use super::super::plan::LEASE;
use crate::cluster::Report;
use crate::testing::random::Random;
use crate::time::Time;

/// The backlog of one process. The default has no delays.
#[derive(Debug, Default)]
pub(in crate::testing::failover) struct Backlog {
    random: Option<Random>,
    /// When the report of each epoch and registration is complete.
    complete_at: BTreeMap<(u32, u64), Time>,
}

impl Backlog {
    pub(in crate::testing::failover) fn new(seed: u64) -> Self {
        Self {
            random: Some(Random::new(seed)),
            complete_at: BTreeMap::new(),
        }
    }

    /// Adds no further delays.
    pub(in crate::testing::failover) fn end(&mut self) {
        self.random = None;
    }

    /// Returns the duration of the next transfer.
    pub(super) fn delay(&mut self) -> Duration {
        let quarters = (self.random.as_mut()).map_or(0, |random| random.pick(&[0, 0, 0, 2, 5, 7]));
        LEASE * quarters / 4
    }

    /// Adds a late, empty part to a report. The sender's retransmissions stand for that part.
    pub(super) fn stretch(&mut self, now: Time, report: &mut Report) -> Option<Report> {
        let key = (report.epoch, report.reg);
        if !report.is_last || self.random.is_none() && !self.complete_at.contains_key(&key) {
            return None;
        }

        let delay = self.delay();
        let complete_at = *self.complete_at.entry(key).or_insert(now.after(delay));
        report.is_last = false;
        (now >= complete_at).then(|| Report {
            epoch: report.epoch,
            reg: report.reg,
            part: report.part + 1,
            is_last: true,
            ..Report::default()
        })
    }
}
