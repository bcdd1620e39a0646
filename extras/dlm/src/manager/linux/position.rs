//! The kernel's conversion queue and wait queue, as ranges of request timestamps.
//!
//! In this table, *R* is [`RANGE`]. *t* is the service time in units of 1,024 ns, limited to the
//! range from 1 to *R* − 2.
//!
//! | Timestamp | Requests | Order |
//! |---|---|---|
//! | 0 | tries that ignore both queues | |
//! | *R* − *t* | conversions with `HEADQUE` | newest first |
//! | *R* + *t* | other conversions | oldest first |
//! | 3*R* − *t* | new requests with `HEADQUE` | newest first |
//! | the service time, plus 3*R* if it is below 3*R* | other new requests | oldest first |
//!
//! A timestamp below 3*R*, which lies in the first half of 1970, is therefore a position and not a
//! time. All these requests have the class of a new request.
//!
//! The ranges are part of the protocol between hosts, so they must never change. Hosts compare
//! positions for equality, so no node may correct a request's timestamp.

use rm_core::id::{Class, Order, Stamp};

use crate::label::LabelKind;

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
    let is_linux = LabelKind::of(label).follows_linux_rules();
    order.class == Class::Convert || (is_linux && (1..2 * RANGE).contains(&order.stamp.0))
}

#[cfg(test)]
mod tests {
    use rm_core::id::Incarnation;
    use rm_core::timestamp::STAMP_MAX;

    use super::*;

    const ENDS: [QueueEnd; 4] = [
        QueueEnd::FirstConversion,
        QueueEnd::LastConversion,
        QueueEnd::FirstRequest,
        QueueEnd::LastRequest,
    ];

    fn positions(now: u64) -> [u64; 4] {
        ENDS.map(|end| end.at(Stamp(now)).0)
    }

    #[test]
    fn ranges_are_those_of_released_agents() {
        const R: u64 = 4_503_599_627_370_496;
        assert_eq!(FRONT, Stamp(0));
        assert_eq!(positions(0), [R - 1, R + 1, 3 * R - 1, 3 * R]);
        assert_eq!(positions(3 * R - 1)[3], 6 * R - 1);
        let time = 3 * R / 1024;
        assert_eq!(positions(3 * R), [R - time, R + time, 3 * R - time, 3 * R]);
        assert_eq!(positions(u64::MAX), [2, 2 * R - 2, 2 * R + 2, u64::MAX]);
    }

    #[test]
    fn positions_still_differ_at_the_latest_service_time() {
        let (earlier, latest) = (positions(STAMP_MAX.0 - 1024), positions(STAMP_MAX.0));
        assert!(earlier.iter().zip(latest).all(|(one, other)| *one != other));
    }

    #[test]
    fn conversion_needs_both_the_label_and_a_position_in_the_first_two_ranges() {
        let order = |stamp| Order {
            class: Class::New,
            stamp: Stamp(stamp),
            party: Incarnation::default(),
            seq: 0,
        };
        let is_linux_conversion = |stamp| is_conversion(order(stamp), "process 7 (libdlm)");
        let limits = [0, 1, 2 * RANGE - 1, 2 * RANGE];
        assert_eq!(limits.map(is_linux_conversion), [false, true, true, false]);
        assert!(!is_conversion(order(1), "process 7"));
    }
}
