//! The names of the locks that a role or group consists of. They must stay the same in all versions.

/// The text that separates the name of a role or group from the names of its internal locks.
pub const SEPARATOR: &str = "/@";

/// The limit of a group's semaphore, without the number of shards. It exceeds the number of
/// permits that members and former members can hold.
const BASE_LIMIT: u64 = 1_000_000;

/// A lock that the library takes for a role or group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "only this project's crates use it")]
pub enum InternalLock {
    /// The write lock of the member with this number.
    Seat(usize),
    /// The write lock of the shard with this number.
    Shard(usize),
    /// The semaphore that admits one number of shards at a time.
    ShardCount,
    /// A lock through which a member announces itself.
    SeatAnnouncement,
    /// A lock through which a leader announces itself, or a watcher notices an outage.
    Announcement,
}

impl InternalLock {
    /// Returns the name of the role or group to which the lock `name` belongs, and the lock's
    /// purpose. Returns `None` for any other name, such as `npm/@scope/x`.
    #[must_use]
    pub fn parse(name: &[u8]) -> Option<(&str, Self)> {
        let (owner, suffix) = str::from_utf8(name).ok()?.split_once(SEPARATOR)?;
        let lock = match suffix.split_once(SEPARATOR) {
            Some(("watch", "bell")) => Self::Announcement,
            Some((seat, rest)) if number_after("seat/", seat).is_some() && announces(rest) => {
                Self::SeatAnnouncement
            }
            Some(_) => return None,
            None if announces(suffix) => Self::Announcement,
            None if number_after("shards#", suffix).is_some() => Self::ShardCount,
            None => match number_after("seat/", suffix) {
                Some(seat) => Self::Seat(seat.try_into().ok()?),
                None => Self::Shard(number_after("shard/", suffix)?.try_into().ok()?),
            },
        };
        (!owner.is_empty()).then_some((owner, lock))
    }

    /// Returns `true` if only a group has such a lock.
    #[must_use]
    pub const fn belongs_to_group(self) -> bool {
        !matches!(self, Self::Announcement)
    }
}

/// Returns `true` if `suffix` names the bell or a presence lock of a seat.
fn announces(suffix: &str) -> bool {
    suffix == "bell" || number_after("alive/", suffix).is_some()
}

/// Returns the number that follows `prefix`, if `text` spells it as the library does.
fn number_after(prefix: &str, text: &str) -> Option<u64> {
    let digits = text.strip_prefix(prefix)?;
    let number: u64 = digits.parse().ok()?;
    (number.to_string() == digits).then_some(number)
}

pub(super) fn seat_name(group: &str, seat: usize) -> String {
    format!("{group}{SEPARATOR}seat/{seat}")
}

pub(super) fn shard_name(group: &str, shard: usize) -> String {
    format!("{group}{SEPARATOR}shard/{shard}")
}

/// Returns the name and the limit of the semaphore for a group with this number of `shards`.
pub(super) fn shard_count_semaphore(group: &str, shards: usize) -> (String, u64) {
    let name = format!("{group}{SEPARATOR}shards");
    (name, BASE_LIMIT + shards as u64)
}

/// Returns the name of the seat that is always vacant.
pub(super) fn extra_seat_name(owner: &str) -> String {
    format!("{owner}{SEPARATOR}watch")
}

pub(super) fn presence_name(seat: &str, fence: u64) -> String {
    format!("{seat}{SEPARATOR}alive/{fence}")
}

/// Returns the name of the bell of `seat`.
#[must_use]
pub fn bell_name(seat: &str) -> String {
    format!("{seat}{SEPARATOR}bell")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_of_the_library_is_recognized() {
        let seat = seat_name("a/b", 7);
        let (semaphore, limit) = shard_count_semaphore("a/b", 12);
        for (name, lock) in [
            (seat.clone(), InternalLock::Seat(7)),
            (shard_name("a/b", 0), InternalLock::Shard(0)),
            (format!("{semaphore}#{limit}"), InternalLock::ShardCount),
            (bell_name(&seat), InternalLock::SeatAnnouncement),
            (presence_name(&seat, 9), InternalLock::SeatAnnouncement),
            (bell_name("a/b"), InternalLock::Announcement),
            (presence_name("a/b", u64::MAX), InternalLock::Announcement),
            (
                bell_name(&extra_seat_name("a/b")),
                InternalLock::Announcement,
            ),
        ] {
            assert_eq!(InternalLock::parse(name.as_bytes()), Some(("a/b", lock)));
        }
    }

    #[test]
    fn similar_names_belong_to_the_application() {
        for name in [
            "npm/@scope/x",
            "g/@shard/",
            "g/@shard/+1",
            "g/@shard/01",
            "g/@shard/1/x",
            "g/@shard/1/@bell",
            "g/@bells",
            "/@bell",
        ] {
            assert_eq!(InternalLock::parse(name.as_bytes()), None, "{name}");
        }
    }
}
