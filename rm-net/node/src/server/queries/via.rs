//! The path of relays in an entry's `via` field, such as `rack > agent`.
//!
//! If two debtors of a resource have the same name, each appears as `NAME#INCARNATION`.

use rm_core::id::{Boot, Incarnation, NAME_BYTES_MAX};
use rm_core::inspect::{Entry, NodeRef};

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
