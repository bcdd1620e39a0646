//! An example resource type: the seats of a train. Each passenger holds some seats exclusively.

use rm_net::framework::credit::{Credit, Malformed};
use rm_net::framework::id::{ResourceKey, TypeId};
use rm_net::framework::resource::ResourceType;

/// A set of seats, one bit per seat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Seats(pub(crate) u64);

impl Credit for Seats {
    fn empty() -> Self {
        Self(0)
    }

    fn join(&self, other: &Self) -> Option<Self> {
        (self.0 & other.0 == 0).then_some(Self(self.0 | other.0))
    }

    fn less(&self, other: &Self) -> Self {
        Self(self.0 & !other.0)
    }

    fn restrict(&self, to: &Self) -> Self {
        self.meet(to)
    }

    fn slice(&self, parts: u32) -> Self {
        let count = self.0.count_ones() / parts.max(1);
        let rest = (0..count).fold(self.0, |rest, _| rest & (rest - 1));
        Self(self.0 & !rest)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.0.to_be_bytes());
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let bytes = bytes.try_into().map_err(|_| Malformed)?;
        Ok(Self(u64::from_be_bytes(bytes)))
    }
}

/// A resource type for trains with a given number of seats.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Train {
    pub(crate) seats: u32,
}

impl ResourceType for Train {
    type Credit = Seats;
    type Level = Seats;
    const ID: TypeId = TypeId(5_000);
    const NAME: &'static str = "train";

    fn capital(&self, _train: &ResourceKey) -> Seats {
        Seats(u64::MAX >> (64 - self.seats.clamp(1, 64)))
    }
}
