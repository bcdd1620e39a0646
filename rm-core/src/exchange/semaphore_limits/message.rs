//! The names of semaphores, and the messages in which members agree on their limits.

use core::num::NonZeroU64;
use core::ops::RangeInclusive;

use crate::id::{ResourceKey, Stamp};

/// Maximum number of semaphores that one [`Announcement`] adds, and that it withdraws.
pub const ANNOUNCED_MAX: usize = 1_024;
/// Maximum number of close requests in one [`Announcement`].
pub const REQUESTS_MAX: usize = 128;
/// Maximum number of siblings in one [`AnnouncementAck`], and thus for one name.
pub const RIVALS_MAX: usize = 4_096;

/// Splits the resource name `name#limit`. Returns `None` if it contains no valid limit.
#[must_use]
pub fn split_limit(key: &ResourceKey) -> Option<(&[u8], NonZeroU64)> {
    let key = key.as_bytes();
    let mark = key.iter().rposition(|&byte| byte == b'#')?;
    let digits = core::str::from_utf8(&key[mark + 1..]).ok()?;
    let is_plain = digits.starts_with(|first: char| matches!(first, '1'..='9'));
    Some((&key[..mark], digits.parse().ok().filter(|_| is_plain)?))
}

/// Returns the resource name `name#limit`, or `None` if it is too long.
#[must_use]
pub fn join_limit(name: &[u8], limit: NonZeroU64) -> Option<ResourceKey> {
    ResourceKey::new(&[name, b"#", limit.to_string().as_bytes()].concat()).ok()
}

/// A semaphore in 16 bytes. If two names have the same hash, a root sends a needless request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::exhaustive_structs, reason = "the wire format encodes it")]
pub struct LimitId {
    /// The XXH3 hash of the name without its limit.
    pub name: u64,
    /// The limit.
    pub limit: NonZeroU64,
}

impl LimitId {
    pub(super) fn of(key: &ResourceKey) -> Option<Self> {
        let (name, limit) = split_limit(key)?;
        let name = xxhash_rust::xxh3::xxh3_64(name);
        Some(Self { name, limit })
    }

    pub(super) fn all_of(name: u64) -> RangeInclusive<Self> {
        let with = |limit| Self { name, limit };
        with(NonZeroU64::MIN)..=with(NonZeroU64::MAX)
    }
}

/// The changes to a root's semaphores, and its requests to the receiver. The sender repeats the
/// message until it is acknowledged, and has only one in flight to each member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "the wire format encodes it")]
pub struct Announcement {
    /// A number that increases with each new message of the sender.
    pub number: u64,
    /// The epoch of the sender's view.
    pub epoch: u32,
    /// The semaphores that have nothing lent and are closed. They apply before `added`.
    pub withdrawn: Vec<LimitId>,
    /// The semaphores that the sender lends or wants to lend.
    pub added: Vec<LimitId>,
    /// Whether the sender has now announced every semaphore that may have a loan in `epoch`.
    pub is_complete: bool,
    /// The requests to close semaphores of the receiver.
    pub requests: Vec<CloseRequest>,
}

/// Asks a root to close a semaphore, so that a sibling can open.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "the wire format encodes it")]
pub struct CloseRequest {
    /// The semaphore to close.
    pub key: ResourceKey,
    /// The requester's limit.
    pub limit: NonZeroU64,
    /// The timestamp of the requester's oldest request. It is 0 if the requester is open, and 1 if
    /// an overlap has stopped the requester while it has loans.
    pub since: Stamp,
    /// Whether to recall idle loans again. Otherwise the root reports the latest recall's outcome.
    pub recalls: bool,
}

/// The answer to an [`Announcement`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "the wire format encodes it")]
pub struct AnnouncementAck {
    /// The number of the announcement.
    pub number: u64,
    /// The number of added semaphores that `siblings` covers. The rest must be announced again.
    pub answered: u32,
    /// The known siblings of those semaphores.
    pub siblings: Vec<LimitId>,
    /// Whether the sender also knows the semaphores of members that have failed.
    pub is_informed: bool,
    /// Whether the sender has had no room for the record of a semaphore in this view.
    pub is_out_of_room: bool,
    /// The answer to each close request.
    pub verdicts: Vec<Verdict>,
}

/// The answer to a [`CloseRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "the wire format encodes it")]
pub enum Verdict {
    /// The root does not know its loans yet, or its semaphore has waited longer.
    Undecided,
    /// Nothing is lent, and the semaphore will not open without the requester's consent.
    Closed,
    /// The root is recalling idle loans.
    Recalling,
    /// Units are in use.
    InUse,
}
