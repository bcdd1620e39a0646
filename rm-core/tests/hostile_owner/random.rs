//! A generator of random inputs, drawn from small pools.

use std::sync::Arc;
use std::time::Duration;

use rm_core::credit::Credit;
use rm_core::id::{Class, Order, Stamp, Version};
use rm_core::testing::random::Random;
use rm_core::value::{VALUE_BYTES_MAX, Value, ValueState};
use rm_rwlock::RwCredit;

use super::{SHARES, capital, incarnation};

/// Random inputs for an owner.
pub(crate) trait Inputs {
    /// Returns a random amount of credit, which sometimes exceeds the resource's total credit.
    fn credit(&mut self) -> RwCredit;

    /// Returns a credit that a correct caller may request.
    fn ask(&mut self) -> RwCredit;

    /// Returns a credit that a correct caller may convert to.
    fn to(&mut self) -> RwCredit;

    /// Returns one of a few request sort keys, so that peers and local callers often use the same
    /// one.
    fn order(&mut self) -> Order;

    /// Returns a small version or the largest one.
    fn version(&mut self) -> Version;

    /// Returns a fencing token, often at the edge of a range.
    fn fence(&mut self) -> u64;

    /// Returns no value, or a value that sometimes exceeds the size limit.
    fn value(&mut self) -> Option<Arc<Value>>;

    /// Returns a duration, often an extreme one.
    fn duration(&mut self) -> Duration;
}

impl Inputs for Random {
    fn credit(&mut self) -> RwCredit {
        let shares = match self.below(8) {
            0 => u64::MAX,
            1 => SHARES + 1,
            _ => self.below(SHARES + 1),
        };
        RwCredit {
            shares,
            intent: self.pick(&[0, 0, 1, 1, 1, u64::MAX]),
        }
    }

    fn ask(&mut self) -> RwCredit {
        self.pick(&[RwCredit::READ, RwCredit::UPGRADABLE, capital()])
    }

    fn to(&mut self) -> RwCredit {
        self.pick(&[
            RwCredit::empty(),
            RwCredit::READ,
            RwCredit::UPGRADABLE,
            capital(),
        ])
    }

    fn order(&mut self) -> Order {
        Order {
            class: self.pick(&[Class::Convert, Class::New, Class::New]),
            stamp: Stamp(self.below(6)),
            party: incarnation(self.below(3)),
            seq: self.below(3),
        }
    }

    fn version(&mut self) -> Version {
        Version(self.pick(&[0, 1, 2, 3, 4, 5, u64::MAX]))
    }

    fn fence(&mut self) -> u64 {
        let near = (1 << 32) + self.below(20_000);
        self.pick(&[0, 1, near, near, (1 << 33) + 7, u64::MAX - 1, u64::MAX])
    }

    fn value(&mut self) -> Option<Arc<Value>> {
        let len = self.pick(&[0, 1, 1024, 1025, VALUE_BYTES_MAX, VALUE_BYTES_MAX + 1]);
        let value = Value {
            version: self.fence(),
            state: self.pick(&[ValueState::Sure, ValueState::Doubtful]),
            bytes: vec![0; len].into(),
        };
        (self.below(4) == 0).then(|| Arc::new(value))
    }

    fn duration(&mut self) -> Duration {
        self.pick(&[
            Duration::ZERO,
            Duration::from_nanos(1),
            Duration::from_secs(1),
            Duration::MAX,
        ])
    }
}
