//! A member's records of the semaphores that other members have announced.
//!
//! A record lasts until its semaphore is withdrawn, so an idle cluster sends nothing. In each new
//! view, every member announces its semaphores again. Its list is *complete* once it knows all its
//! loans. When all lists are complete, the records of older views are dropped.
//!
//! A member is *informed* after it has had all complete lists of one view. A member that has just
//! started is not, and could miss a semaphore whose root has failed. A semaphore therefore opens
//! only after an informed member has checked it. A member stops being informed when a majority of a
//! view may have left. That majority may have had the only records of a semaphore.
//!
//! A stale record is harmless, because it only causes a close request.

use std::collections::BTreeMap;

use super::{Announcement, AnnouncementAck, LimitId, Limits, RIVALS_MAX};
use crate::view::{RootId, View};

/// Maximum number of records, which take about 40 bytes each. A semaphore without a record is still
/// reported by its own root.
pub(super) const RECORDS_MAX: usize = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct Records {
    /// The newest epoch in which each semaphore was announced.
    epochs: BTreeMap<LimitId, u32>,
    senders: BTreeMap<RootId, Sender>,
    knowledge: Knowledge,
    /// The newest epoch in which a record did not fit.
    overflowed_in: Option<u32>,
}

/// What one member has sent.
#[derive(Clone, Copy, Debug, Default)]
struct Sender {
    /// The number of its newest announcement.
    number: u64,
    /// The newest epoch in which its list was complete.
    complete_in: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Knowledge {
    /// The root has no lender, and thus no predecessor whose semaphores it could miss.
    #[default]
    SoleRoot,
    Uninformed,
    /// The member has had all complete lists of `epoch`.
    Informed {
        epoch: u32,
        /// The size of the smallest view since.
        smallest: usize,
        /// The number of members that have left since.
        departed: usize,
    },
}

impl Records {
    pub(super) fn is_informed(&self) -> bool {
        self.knowledge != Knowledge::Uninformed
    }

    pub(super) fn has_all_lists(&self, current: u32) -> bool {
        matches!(self.knowledge, Knowledge::Informed { epoch, .. } if epoch == current)
    }

    /// Returns `true` if a semaphore that was announced in `epoch` may have no record.
    pub(super) fn is_out_of_room(&self, epoch: u32) -> bool {
        self.overflowed_in >= Some(epoch)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.epochs.len()
    }

    pub(super) fn of_name(&self, name: u64) -> impl Iterator<Item = LimitId> {
        self.epochs.range(LimitId::all_of(name)).map(|(&id, _)| id)
    }

    pub(super) fn insert(&mut self, id: LimitId, epoch: u32) {
        if self.epochs.len() < RECORDS_MAX || self.epochs.contains_key(&id) {
            let newest = self.epochs.entry(id).or_default();
            *newest = epoch.max(*newest);
        } else {
            self.overflowed_in = self.overflowed_in.max(Some(epoch));
        }
    }

    /// Adopts a view that lacks `leavers` members of the previous one.
    pub(super) fn adopt(&mut self, view: &View, leavers: usize) {
        self.senders.retain(|&member, _| view.has(member));

        if let Knowledge::Informed {
            smallest, departed, ..
        } = &mut self.knowledge
        {
            *departed += leavers;
            match leavers > 0 && 2 * *departed > *smallest {
                true => self.knowledge = Knowledge::Uninformed,
                false => *smallest = view.members().len().min(*smallest),
            }
        }
    }

    pub(super) fn has_complete_list(&self, member: RootId, epoch: u32) -> bool {
        let sender = self.senders.get(&member);
        sender.is_some_and(|sender| sender.complete_in == epoch)
    }

    /// Records that the lists of all `members` of `epoch` are complete.
    pub(super) fn on_complete(&mut self, epoch: u32, members: usize) {
        self.knowledge = Knowledge::Informed {
            epoch,
            smallest: members,
            departed: 0,
        };
        self.epochs.retain(|_, announced| *announced >= epoch);
    }
}

impl Limits {
    /// Declares that this root may inherit semaphores. Call this before its first request.
    pub const fn expect_views(&mut self) {
        self.records.knowledge = Knowledge::Uninformed;
    }

    /// Records an announcement. Returns its acknowledgment, to which the caller must add the
    /// verdicts. Returns `None` if a newer announcement has overtaken this one.
    pub fn on_announcement(
        &mut self,
        from: RootId,
        announcement: &Announcement,
    ) -> Option<AnnouncementAck> {
        let (number, epoch) = (announcement.number, announcement.epoch);
        let sender = self.records.senders.entry(from).or_default();
        if number < sender.number {
            return None;
        }
        sender.number = number;
        if announcement.is_complete {
            sender.complete_in = epoch;
        }

        // A former root's withdrawal says nothing about the semaphore at its new root.
        for &id in &announcement.withdrawn {
            if self.records.epochs.get(&id).is_some_and(|&at| at <= epoch) {
                self.records.epochs.remove(&id);
                self.hasten_requests(id, |_| true);
            }
        }

        // A request can overtake the announcement of its semaphore.
        let requesters = announcement.requests.iter().filter_map(|request| {
            let (rival, limit) = (LimitId::of(&request.key)?, request.limit);
            Some(LimitId { limit, ..rival })
        });
        for id in announcement.added.iter().copied().chain(requesters) {
            self.records.insert(id, epoch);
        }

        self.review_lists();
        Some(self.acknowledge(announcement))
    }

    fn acknowledge(&self, announcement: &Announcement) -> AnnouncementAck {
        // A member that lags behind the sender's view does not know who has left.
        let knows_view = announcement.epoch <= self.members.epoch();
        let mut ack = AnnouncementAck {
            number: announcement.number,
            is_informed: self.records.is_informed() && knows_view,
            is_out_of_room: self.records.is_out_of_room(announcement.epoch),
            ..AnnouncementAck::default()
        };
        for &id in &announcement.added {
            let siblings: Vec<_> = self.siblings(id).take(RIVALS_MAX).collect();
            if ack.siblings.len() + siblings.len() > RIVALS_MAX {
                break;
            }
            ack.siblings.extend(siblings);
            ack.answered += 1;
        }
        ack
    }
}
