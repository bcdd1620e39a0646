//! The check that a semaphore's name is held under one limit at a time.
//!
//! Two limits may overlap only if a running member has answered an announcement late. Such an
//! overlap must end: after [`RESOLUTION`], new holds must again have one limit.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::Extra;
use super::callers::HoldRecord;
use super::driver::{Fault, Out};
use super::network::Side;
use super::plan::{LEASE, Plan};
use super::world::World;
use crate::cluster::MemberNote;
use crate::id::ResourceKey;
use crate::resource::ResourceType;
use crate::semaphore_limits::split_limit;
use crate::session::packet::Body;
use crate::time::Time;
use crate::view::{RootId, View};

/// The time after which a root may skip a member that has not answered.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);

/// Maximum time from the last late answer to the last grant of an overlap. A root that has failed
/// must be replaced, and an unreachable debtor grants from its cache until its lease ends.
const RESOLUTION: Duration = Duration::from_secs(2 * LEASE.as_secs());

/// Maximum number of limits of one name.
const LIMITS_MAX: usize = 3;

/// The delays of the answers to one member's announcements, as its driver observes them.
#[derive(Debug, Default)]
pub(super) struct Answers {
    /// The number of the newest announcement to each member, and since when an answer is due.
    awaited: BTreeMap<RootId, (u64, Time)>,
    late: BTreeSet<RootId>,
}

impl Answers {
    pub(super) fn on_sent(&mut self, now: Time, to: RootId, body: &Body) {
        if let Body::Report(report) = body
            && let Some(MemberNote::Limits(announcement)) = &report.note
        {
            self.awaited.entry(to).or_insert((0, now)).0 = announcement.number;
        }
    }

    pub(super) fn on_received(&mut self, now: Time, from: RootId, body: &Body) {
        if let Body::Report(report) = body
            && let Some(MemberNote::LimitsAck(ack)) = &report.note
            && let Some(&(number, since)) = self.awaited.get(&from)
            && number == ack.number
        {
            self.awaited.remove(&from);
            if now.since(since) >= ANSWER_TIMEOUT {
                self.late.insert(from);
            }
        }
    }

    /// Returns the members of `view` whose answer is overdue, or was late since the last call.
    fn take_late(&mut self, now: Time, view: &View) -> BTreeSet<RootId> {
        self.awaited.retain(|&member, _| view.has(member));
        let awaited = self.awaited.iter();
        let overdue = awaited.filter(|(_, (_, since))| now.since(*since) >= ANSWER_TIMEOUT);

        let mut late = core::mem::take(&mut self.late);
        late.extend(overdue.map(|(&member, _)| member));
        late
    }
}

/// Turns `keys` into a few names with several limits each.
pub(super) fn add_limits<T: ResourceType>(plan: &Plan<T>, keys: &mut [ResourceKey]) {
    let with_limit = |name: &ResourceKey, limit: usize| {
        ResourceKey::new(format!("{name}#{limit}").as_bytes()).expect("a short name")
    };

    // Every request must fit within the lowest limit.
    let names = keys[..keys.len().div_ceil(LIMITS_MAX)].to_vec();
    let capital = |key: &ResourceKey| plan.resource_type.capital(key);
    let lowest = (1..100).find(|&it| capital(&with_limit(&names[0], it)) == capital(&names[0]));
    let lowest = lowest.expect("a semaphore with few units");

    for (index, key) in keys.iter_mut().enumerate() {
        *key = with_limit(&names[index % names.len()], lowest + index / names.len());
    }
}

/// Returns the time at which the callers of a process that starts `now` make their first requests.
pub(super) fn first_request_time<T: ResourceType>(plan: &Plan<T>, now: Time) -> Time {
    // A cluster that starts with requests lends no semaphore until its members have answered.
    match plan.has(Extra::LostAnnouncements) {
        true => now.max(Time::ZERO.after(LEASE / 3)),
        false => now,
    }
}

impl<T: ResourceType> World<T> {
    pub(super) fn is_lost_announcement(&self, out: &Out) -> bool {
        let body = match out {
            Out::Detour(_, _, body) => body,
            Out::Packet(_, _, packet) => &packet.body,
            Out::Close(..) | Out::Connect(..) => return false,
        };
        matches!(body, Body::Report(it) if matches!(it.note, Some(MemberNote::Limits(_))))
            && self.plan.has(Extra::LostAnnouncements)
    }

    /// Excuses overlaps for a while if a member may have skipped a running member.
    pub(super) fn note_late_answers(&mut self) {
        if !self.plan.has(Extra::TwoLimits) {
            return;
        }

        let (mut running, mut late) = (BTreeSet::new(), BTreeSet::new());
        for process in &mut self.processes {
            let lending = process.live.as_mut().and_then(|it| it.lending.as_mut());
            let Some(lending) = lending else {
                continue;
            };
            running.insert(lending.lender.id());
            if let Some(view) = lending.lender.view() {
                let local = process.clock.read(self.now);
                late.append(&mut lending.answers.take_late(local, view));
            }
        }

        // Members of an older release do not follow the rule.
        if !running.is_disjoint(&late) || self.plan.unlimited == Some(Side::Creditor) {
            self.overlaps_until = self.now.after(RESOLUTION);
        }
    }

    /// Checks that two valid holds do not have different limits of one name. Returns `true` if they
    /// do, but are excused.
    pub(super) fn check_one_limit(
        &self,
        one: &HoldRecord<T>,
        other: &HoldRecord<T>,
    ) -> Result<bool, Fault> {
        let keys = [one, other].map(|hold| &self.keys[hold.resource]);
        let [name, other_name] = keys.map(|key| split_limit(key).map(|(name, _)| name));
        if one.resource == other.resource || name.is_none() || name != other_name {
            return Ok(false);
        }
        if one.since.min(other.since) <= self.overlaps_until {
            return Ok(true);
        }

        let [key, other_key] = keys;
        Err(Fault(format!(
            "{key} is held since {}, and {other_key} since {}",
            one.since, other.since
        )))
    }

    /// Lets the callers continue after the faults, until an overlap is no longer excused.
    pub(super) fn outlast_overlaps(&mut self) -> Result<(), Fault> {
        if !self.plan.has(Extra::TwoLimits) || self.overlaps_until == Time::ZERO {
            return Ok(());
        }
        self.go_on(self.now.after(RESOLUTION + 2 * LEASE), |_| false)
    }
}
