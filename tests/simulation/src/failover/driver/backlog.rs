//! The delays that millions of other locks would cause in a change of root.

use core::time::Duration;
use std::collections::BTreeMap;

use rm_core::credit::{Classes, Opaque};
use rm_core::handover::report::Report;
use rm_core::id::{LoanId, ResourceKey, TypeId};
use rm_core::item::Item;
use rm_core::message::{Claim, Message, Unclaimed};
use rm_core::testing::random::Random;
use rm_core::time::Time;
use rm_protocol::session::packet::Body;

use super::super::plan::LEASE;

/// The type of the *ballast*: messages that each stand for thousands of other locks.
pub(super) const BALLAST: TypeId = TypeId(u32::MAX);

/// The time for which a packet with ballast occupies a link.
const BALLAST_TIME: Duration = Duration::from_millis(600);

/// The capacity of one direction of a connection. Only ballast uses a noticeable part of it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Capacity {
    /// The time at which the link takes the next packet, while it takes none.
    pub(super) writable_at: Option<Time>,
    /// The time until which a creditor has ballast to answer.
    answers_until: Time,
}

impl Capacity {
    pub(super) fn is_writable(&mut self, now: Time) -> bool {
        self.writable_at.take_if(|at| *at <= now);
        self.writable_at.is_none()
    }

    pub(super) fn on_write(&mut self, now: Time, body: &Body) {
        if let Body::Data { items, .. } = body
            && items.iter().any(|item| item.type_id == BALLAST)
        {
            self.writable_at = Some(now.after(BALLAST_TIME));
        }
    }

    /// Makes a creditor answer for longer than the debtor's next ballast takes to arrive.
    pub(super) fn on_ballast(&mut self, now: Time) {
        self.answers_until = now.after(BALLAST_TIME * 3);
    }

    /// Returns the creditor's next ballast, if it has any to answer.
    pub(super) fn next_answer(&self, now: Time) -> Option<Item> {
        let (epoch, old, why) = (0, LoanId::default(), Unclaimed::Refused);
        (now < self.answers_until).then(|| ballast(Message::Unclaimed { epoch, old, why }))
    }
}

/// Returns a debtor's ballast in the view `epoch`.
pub(super) fn other_claims(epoch: u32) -> Item {
    ballast(Message::Claim(Claim {
        epoch,
        loan: LoanId::default(),
        amount: Opaque::default(),
        fence: 0,
        value: None,
        classes: Classes::default(),
    }))
}

fn ballast(message: Message<Opaque>) -> Item {
    Item {
        type_id: BALLAST,
        key: ResourceKey::new(b"others").expect("a short name"),
        message,
        let_go: None,
        capital: None,
    }
}

/// The backlog of one process. The default has no delays.
#[derive(Debug, Default)]
pub(in crate::failover) struct Backlog {
    random: Option<Random>,
    /// When the report of each epoch and registration is complete.
    complete_at: BTreeMap<(u32, u64), Time>,
    /// The time by which the deadline of an orphaned loan may lag behind the lease of its session.
    orphan_lag: Duration,
    /// Whether the process has narrow links, on which ballast takes the time of its delays.
    pub(crate) is_narrow: bool,
}

impl Backlog {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            random: Some(Random::new(seed)),
            orphan_lag: LEASE / 12,
            ..Self::default()
        }
    }

    /// Adds no further delays.
    pub(crate) fn end(&mut self) {
        self.random = None;
    }

    /// Returns how much later than usual a loan may be renewed.
    pub(crate) fn renewal_delay(&self) -> Duration {
        // A renewal can wait to be sent, to be answered, and behind the previous renewal.
        let on_link = if self.is_narrow {
            3 * BALLAST_TIME
        } else {
            Duration::ZERO
        };
        self.orphan_lag + on_link
    }

    /// Returns `true` if a report has yet to arrive completely.
    pub(crate) fn is_delaying(&self, now: Time) -> bool {
        self.complete_at.values().any(|&at| now < at)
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
