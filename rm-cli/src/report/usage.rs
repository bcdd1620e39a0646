//! The phrases that describe how a node uses a resource. All reports and the web page share them.

use rm_core::id::TypeId;
use rm_core::resource::ResourceType as _;
use rm_rwlock::RwLockType;
use rm_types::{PathType, SemaphoreType};

use crate::io::output::escape_text;

/// The mode and the amount of a hold or request. Either is empty if it is unknown.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage<'a> {
    pub(crate) type_id: TypeId,
    pub(crate) mode: &'a str,
    pub(crate) amount: &'a str,
}

impl Usage<'_> {
    /// Describes a hold, as in "holds it to read" or "holds 3 permits".
    pub(crate) fn holds(self) -> String {
        match self.permits() {
            Some(permits) => format!("holds {permits}"),
            None if self.mode.is_empty() => "holds it".into(),
            None => format!("holds it {}", self.purpose()),
        }
    }

    /// Describes a request, as in "waits to read" or "waits for 3 permits".
    pub(crate) fn waits(self) -> String {
        match self.permits() {
            Some(permits) => format!("waits for {permits}"),
            None if self.mode.is_empty() => "waits for it".into(),
            None => format!("waits {}", self.purpose()),
        }
    }

    /// Describes a conversion, as in "waits to convert to write".
    pub(crate) fn converts(self) -> String {
        match (self.type_id, self.mode) {
            (_, "") => "waits to convert its hold".into(),
            (PathType::ID, "IntentWrite") => "waits to upgrade a path below it".into(),
            _ => format!("waits to convert to {}", self.brief()),
        }
    }

    /// Returns only the mode and the amount, as in "write bytes 0..10".
    pub(crate) fn brief(self) -> String {
        let with_amount = || escape_text(self.mode) + &self.amount_suffix();
        self.permits().unwrap_or_else(with_amount)
    }

    fn permits(self) -> Option<String> {
        (self.type_id == SemaphoreType::ID).then(|| match self.amount {
            "" => "permits".into(),
            amount => escape_text(amount),
        })
    }

    /// Returns a phrase that can follow "holds it" or "waits".
    fn purpose(self) -> String {
        let mode = self.mode;
        match (self.type_id, mode) {
            (PathType::ID, "IntentRead") => "to read a path below it".into(),
            (PathType::ID, "IntentWrite") => "to write a path below it".into(),
            (RwLockType::ID, "upgradable") => "to read with the right to upgrade".into(),
            (PathType::ID, "Read" | "Write") => format!("to {}", mode.to_lowercase()),
            _ if mode.starts_with(char::is_uppercase) => format!("in {}", self.brief()),
            _ if self.has_amount_in_mode() => format!("for {}", self.brief()),
            _ => format!("to {}", self.brief()),
        }
    }

    /// Returns `true` for a custom type without named modes, whose mode is its name and the amount.
    fn has_amount_in_mode(self) -> bool {
        let Some((_, rest)) = self.mode.split_once(' ') else {
            return false;
        };
        match self.amount {
            "" => rest.contains(|it: char| it.is_ascii_digit()),
            amount => rest.starts_with(amount.trim_end_matches("...")),
        }
    }

    fn amount_suffix(self) -> String {
        match self.amount.is_empty() || self.has_amount_in_mode() {
            true => String::new(),
            false => format!(" {}", escape_text(self.amount)),
        }
    }
}

/// Describes a node that has not reported its holds. A connected node has only missed the deadline
/// of one query, which also happens to a live node on a busy machine.
pub(crate) const fn describe_silence(is_connected: bool) -> &'static str {
    match is_connected {
        true => "did not answer in time",
        false => "is disconnected",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_has_a_readable_phrase() {
        for (type_id, mode, amount, expected) in [
            (1, "read", "", "holds it to read"),
            (
                1,
                "upgradable",
                "",
                "holds it to read with the right to upgrade",
            ),
            (2, "use", "3 permits", "holds 3 permits"),
            (2, "use", "", "holds permits"),
            (3, "write", "bytes 0..10", "holds it to write bytes 0..10"),
            (9, "IntentWrite", "", "holds it to write a path below it"),
            (2_000, "Edit", "", "holds it in Edit"),
            (2_000, "quota (2, 7)", "(2, 7)", "holds it for quota (2, 7)"),
            (2_000, "reserve", "(2, 7)", "holds it to reserve (2, 7)"),
            (2_000, "reserve", "\n", r"holds it to reserve \n"),
        ] {
            let usage = Usage {
                type_id: TypeId(type_id),
                mode,
                amount,
            };
            assert_eq!(usage.holds(), expected);
        }
    }
}
