//! The kernel's conversion queue and wait queue, as ranges of request timestamps.
//!
//! | Timestamps | Requests | Order |
//! |---|---|---|
//! | 0 | tries that ignore both queues | |
//! | first range | conversions with `HEADQUE` | newest first |
//! | second range | other conversions | oldest first |
//! | third range | new requests with `HEADQUE` | newest first |
//! | the real time | other new requests | oldest first |
//!
//! The three ranges lie in the first half of 1970. They count roughly in microseconds.

use rm_core::id::{Class, Order, Stamp};

use crate::manager::rules::LINUX_LABEL_SUFFIX;

const RANGE: u64 = 1 << 52;

/// The position ahead of both queues.
pub(super) const FRONT: Stamp = Stamp(0);

/// One end of one of the kernel's queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QueueEnd {
    FirstConversion,
    LastConversion,
    FirstRequest,
    LastRequest,
}

impl QueueEnd {
    /// Returns the position of a request that is added to this end at the time `now`.
    pub(super) fn at(self, now: Stamp) -> Stamp {
        let time = (now.0 >> 10).clamp(1, RANGE - 2);
        Stamp(match self {
            Self::FirstConversion => RANGE - time,
            Self::LastConversion => RANGE + time,
            Self::FirstRequest => 3 * RANGE - time,
            // The clock has not been set.
            Self::LastRequest if now.0 < 3 * RANGE => 3 * RANGE + now.0,
            Self::LastRequest => now.0,
        })
    }
}

/// Returns `true` if the request with this order and label is a queued conversion.
#[must_use]
pub fn is_conversion(order: Order, label: &str) -> bool {
    let is_linux = label.ends_with(LINUX_LABEL_SUFFIX);
    order.class == Class::Convert || (is_linux && (1..2 * RANGE).contains(&order.stamp.0))
}
