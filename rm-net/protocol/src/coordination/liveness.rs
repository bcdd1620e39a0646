//! A failure detector that tracks the time since each registered node's last heartbeat.
//!
//! # Invariants
//!
//! * The time is measured on the local clock, from when a modification revision was *received*. The
//!   heartbeat was sent before that, so its sender stops relying on its membership before one
//!   membership lease (plus a margin for clock drift) has elapsed here.
//! * A member whose record is gone is timed in the same way. The cluster coordinator's garbage
//!   collection deleted the record, and the member may not know that.
//! * No heartbeat can be observed during an outage, so every node gets time to send one afterward.
//!   A timer only ever moves to a later time.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use rm_core::time::{Time, saturating_nanos};
use rm_core::view::View;

use super::store::{Record, RecordKey, Snapshot};

/// The last heartbeat observed from one registered node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LastHeartbeat {
    pub(super) key: RecordKey,
    pub(super) record: Record,
    /// The store revision that last modified the node's registration record.
    pub(super) modified: u64,
    /// Whether the node has rewritten its registration record at least once, which proves that the
    /// node knows its registration number.
    pub(super) is_confirmed: bool,
    /// Whether this node has seen the record change, so that it cannot come from a backup.
    pub(super) has_changed: bool,
    /// The time at which the last heartbeat was observed, or a later time after an outage.
    pub(super) since: Time,
    /// The time at which the registration was first observed.
    first_seen: Time,
    /// The time from `first_seen` until the last heartbeat was observed.
    pub(super) alive_for: Duration,
}

/// The liveness of all registered nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct Liveness {
    /// The registrations, keyed by `reg`.
    entries: BTreeMap<u64, LastHeartbeat>,
    /// The members of the view whose registration records have been deleted, with the time at which
    /// each deletion was observed.
    gone: BTreeMap<u64, Time>,
}

impl Liveness {
    /// Updates the state from a snapshot of the cluster coordinator.
    pub(super) fn update(&mut self, now: Time, snapshot: &Snapshot, view: Option<&View>) {
        self.entries.retain(|reg, entry| {
            let stored = snapshot.records.get(&entry.key);
            stored.is_some_and(|stored| stored.created == *reg)
        });

        for (key, stored) in &snapshot.records {
            let known = self.entries.get(&stored.created);
            if known.is_some_and(|entry| entry.modified == stored.modified) {
                continue;
            }
            let first_seen = known.map_or(now, |entry| entry.first_seen);
            let entry = LastHeartbeat {
                key: key.clone(),
                record: stored.value.clone(),
                modified: stored.modified,
                is_confirmed: stored.modified > stored.created,
                has_changed: known.is_some(),
                since: now,
                first_seen,
                alive_for: now.since(first_seen),
            };
            self.entries.insert(stored.created, entry);
        }

        let members = view.map_or(&[][..], View::members);
        let is_gone = |reg: &u64| !self.entries.contains_key(reg);
        let gone: Vec<u64> = members.iter().map(|member| member.reg).collect();
        self.gone
            .retain(|reg, _| gone.contains(reg) && is_gone(reg));
        for reg in gone.into_iter().filter(is_gone) {
            self.gone.entry(reg).or_insert(now);
        }
    }

    /// Sets back all timers, so that no node has been unresponsive for more than `silence`.
    pub(super) fn limit_silence(&mut self, now: Time, silence: Duration) {
        let earliest = Time::from_nanos(now.as_nanos().saturating_sub(saturating_nanos(silence)));
        let timers = self.entries.values_mut().map(|entry| &mut entry.since);
        for since in timers.chain(self.gone.values_mut()) {
            *since = earliest.max(*since);
        }
    }

    /// Returns the registrations whose process a successor has proved dead.
    pub(super) fn succeeded(&self) -> Vec<u64> {
        let proofs: BTreeSet<_> = (self.entries.values())
            .filter_map(|entry| Some((&entry.key.name, entry.record.succeeds?)))
            .collect();
        self.iter()
            .filter(|(_, entry)| proofs.contains(&(&entry.key.name, entry.key.run)))
            .map(|(reg, _)| reg)
            .collect()
    }

    /// Returns the registrations, ordered by `reg`.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &LastHeartbeat)> {
        self.entries.iter().map(|(&reg, entry)| (reg, entry))
    }

    pub(super) fn entry(&self, reg: u64) -> Option<&LastHeartbeat> {
        self.entries.get(&reg)
    }

    /// Returns the time since which registration `reg` has been unresponsive, or `None` if it is
    /// unknown.
    pub(super) fn unresponsive_since(&self, reg: u64) -> Option<Time> {
        let entry = self.entries.get(&reg).map(|entry| entry.since);
        entry.or_else(|| self.gone.get(&reg).copied())
    }

    /// Returns `true` if no heartbeat from `reg` has been observed for at least `duration`.
    pub(super) fn is_unresponsive(&self, reg: u64, now: Time, duration: Duration) -> bool {
        self.unresponsive_since(reg)
            .is_some_and(|since| now >= since.after(duration))
    }
}
