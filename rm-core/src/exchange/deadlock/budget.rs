//! A fair rate limit on deadlock probes, which prevents one sender from starving the others.
//!
//! The budget is a pool of deadlock probes that is refilled every second. Senders draw from it on a
//! first-come, first-served basis. Once the pool is empty, a sender may continue until it has used
//! its *share*: the pool size divided by the number of active senders, and at least [`SHARE_MIN`].
//! A single sender can therefore use the whole pool, and the total stays near twice the pool size
//! unless there are very many senders.

use std::collections::BTreeMap;

use crate::id::PeerId;
use crate::time::Time;

/// Number of probes per second that every sender is guaranteed.
pub(super) const SHARE_MIN: u32 = 8;

/// A budget with a pool of `POOL` probes per second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ProbeBudget<const POOL: u32> {
    /// The current second.
    second: u64,
    /// The number of probes taken from the pool in the current second.
    taken: u32,
    /// The second during which the counts in `used` were recorded.
    used_in: u64,
    /// The number of admitted probes by session. `None` stands for this node's own requests.
    used: BTreeMap<Option<PeerId>, u32>,
    /// The number of senders in the previous second.
    former_senders: usize,
}

impl<const POOL: u32> ProbeBudget<POOL> {
    /// Takes one probe from the pool. Returns `false` if the pool is empty.
    pub(super) const fn take_from_pool(&mut self, now: Time) -> bool {
        // Threads may pass slightly different values of `now`. An earlier value must not refill the
        // probe budget.
        let second = now.as_nanos() / 1_000_000_000;
        if second > self.second {
            self.second = second;
            self.taken = 0;
        }
        let has_room = self.taken < POOL;
        self.taken += has_room as u32;
        has_room
    }

    /// Charges one probe to `sender`. Returns `false` if the probe must be dropped.
    pub(super) fn admit(&mut self, now: Time, sender: Option<PeerId>) -> bool {
        let is_pooled = self.take_from_pool(now);
        if self.used_in != self.second {
            let senders = std::mem::take(&mut self.used).len();
            let is_consecutive = self.used_in + 1 == self.second;
            self.former_senders = if is_consecutive { senders } else { 0 };
            self.used_in = self.second;
        }
        let used = *self.used.entry(sender).or_default();
        let senders = self.used.len().max(self.former_senders);
        let share = (POOL as usize / senders) as u32;
        let is_admitted = is_pooled || used < share.max(SHARE_MIN);
        self.used.insert(sender, used + u32::from(is_admitted));
        is_admitted
    }
}
