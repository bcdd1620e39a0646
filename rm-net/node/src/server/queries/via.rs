//! The path of relays in an entry's `via` field, such as `rack > agent`.
//!
//! If two debtors of a resource have the same name, each appears as `NAME#INCARNATION`.

use rm_core::id::{Boot, Incarnation, NAME_BYTES_MAX};
use rm_core::inspect::{Entry, EntryKind, NodeRef};

const SEPARATOR: &str = " > ";
/// The number of hexadecimal digits in an incarnation.
const DIGITS: usize = 16;

/// A debtor that has answered a query.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reporter<'a> {
    pub(super) name: &'a str,
    pub(super) incarnation: Incarnation,
    /// Whether another debtor of the resource has the same name.
    pub(super) has_namesake: bool,
}

impl Reporter<'_> {
    /// Returns the path of an entry that this debtor reported.
    pub(super) fn path_of(self, entry: &Entry) -> String {
        let boot = self.incarnation.boot;
        if entry.owner().is(NodeRef::new(self.name, Some(boot))) {
            return String::new();
        }

        let own = match self.has_namesake {
            true => format!("{}#{:0DIGITS$x}", self.name, boot.0),
            false => self.name.into(),
        };
        let whole = [&*own, &entry.via].join(SEPARATOR);
        if entry.via.is_empty() || whole.len() > NAME_BYTES_MAX {
            own
        } else {
            whole
        }
    }
}

/// Returns the name of each relay in the path `via`, and its incarnation if the path has it.
pub fn relays(via: &str) -> impl Iterator<Item = (&str, Option<Boot>)> {
    via.split(SEPARATOR)
        .filter(|relay| !relay.is_empty())
        .map(|relay| {
            let tagged = relay
                .rsplit_once('#')
                .filter(|(_, tag)| tag.len() == DIGITS);
            let parsed =
                tagged.and_then(|(name, tag)| Some((name, u64::from_str_radix(tag, 16).ok()?)));
            parsed.map_or((relay, None), |(name, boot)| (name, Some(Boot(boot))))
        })
}

/// Returns `true` if `entry` was reported through the relay that `debtor` describes.
#[must_use]
pub fn is_behind(entry: &Entry, debtor: &Entry) -> bool {
    // Comparing the text first is cheaper than parsing the path.
    let first = || relays(&entry.via).next();
    entry.via.starts_with(&debtor.node)
        && first().is_some_and(|(name, boot)| NodeRef::new(name, boot).is(debtor.owner()))
}

/// Returns `true` if `entry` only shows that a node has credit, and another entry gives details on
/// how that credit is used.
#[must_use]
pub fn is_redundant(entry: &Entry, all: &[Entry]) -> bool {
    let is_better = |other: &Entry| {
        let is_same = other.kind != EntryKind::Caches && other.owner().is(entry.owner());
        other.kind != EntryKind::Waits && (is_same || is_behind(other, entry))
    };
    entry.kind == EntryKind::Caches && all.iter().any(is_better)
}
